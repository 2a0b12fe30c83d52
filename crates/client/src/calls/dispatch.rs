//! Passes incoming call frames to the open calls, and enforces their deadlines.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_connection::Body;
use sinew_wire::call::{Answering, CallFrame, Data, DataFlags, Reply, Status, encode_cancel};
use sinew_wire::{Frame, Limit, Refusal, encode_control};
use tokio::time::Instant;

use crate::calls::slots::{CallSlots, STREAMS_PER_CALL};
use crate::calls::table::{CallEnd, CallEntry, CallerPipe};
use crate::calls::transfer::ItemWriter;
use crate::clock::DEADLINE_GRACE;
use crate::state::{LinkPhase, Shared, State};

impl Shared {
    /// Handles a call frame that was decoded from `raw`. The error describes a protocol violation.
    pub(crate) fn on_call_frame(
        self: &Arc<Self>,
        link: u64,
        frame: &CallFrame<'_>,
        raw: &Frame<'_>,
    ) -> Result<(), String> {
        match frame {
            CallFrame::Request(request) => self.on_request(link, request)?,
            CallFrame::Reply(reply) => self.on_reply(*reply),
            CallFrame::Data(data) if data.flags.contains(DataFlags::ACCEPTED) => self.on_accepted(data.call),
            CallFrame::Data(data) if data.flags == DataFlags::AGAIN => self.send_again(link, data.call),
            CallFrame::Data(data) => self.data(data, raw)?,
            CallFrame::Credit { call, caller: true, bytes } => {
                if let Some(pipe) = self.served(*call) {
                    pipe.grant(*bytes);
                }
            }
            CallFrame::Credit { call, caller: false, bytes } => {
                if let Some(pipe) = self.called(*call) {
                    pipe.grant(*bytes);
                }
            }
            CallFrame::Cancel { call } => self.cancelled(*call),
        }
        Ok(())
    }

    /// Notes who answers a stream.
    pub(crate) fn on_answering(&self, frame: Answering<'_>) {
        if let Some(pipe) = self.called(frame.call) {
            pipe.set_answered_by(frame.by.read());
        }
    }

    /// Applies a limit that the connected node has announced.
    pub(crate) fn on_announced_limit(&self, limit: Limit, allowed: u64) {
        match limit {
            // Only an announcement sets this limit, because a refusal may name the limit of another node.
            Limit::CallCredit => self.state.lock().calls.windows.set_node_max(allowed),
            _ => self.on_limit(limit, allowed),
        }
    }

    /// Applies a limit that the node has announced, or has named in a refusal.
    pub(crate) fn on_limit(&self, limit: Limit, allowed: u64) {
        if limit == Limit::CallsPerClient {
            let allowed = allowed.try_into().unwrap_or(usize::MAX);
            self.call_slots.allow(allowed);
            self.stream_slots.allow(allowed.saturating_mul(STREAMS_PER_CALL));
            self.overrides.max_calls(self.config.max_calls, allowed);
        }
    }

    /// The slots that limit a call.
    pub(crate) const fn slots(&self, is_stream_with_deadline: bool) -> &Arc<CallSlots> {
        if is_stream_with_deadline { &self.stream_slots } else { &self.call_slots }
    }

    /// Warns if the node reduces the fixed window of a call.
    pub(crate) fn check_window(&self, window: u32) {
        let allowed = self.state.lock().calls.windows.node_max();
        if allowed > 0 {
            self.overrides.window(window as usize, allowed as usize);
        }
    }

    fn on_reply(&self, reply: Reply<'_>) {
        // A call that was already answered or cancelled is no longer in the table.
        let call = self.state.lock().calls.open.remove(&reply.call);
        if let Some(call) = call {
            // Endless streams have a limit of their own.
            if reply.status == Status::Refused
                && !call.endless
                && let Ok(Refusal::Limit { limit, allowed }) = reply.refusal()
            {
                self.on_limit(limit, allowed);
            }
            call.pipe.end(CallEnd::RawReply(reply.into()));
        }
    }

    fn on_accepted(&self, call: u64) {
        if let Some(call) = self.state.lock().calls.open.get_mut(&call).filter(|call| call.endless) {
            call.until = None;
            call.pipe.accept();
        }
    }

    /// Sends the data frames of a large argument again, because the node has another provider for the call.
    fn send_again(self: &Arc<Self>, link: u64, call: u64) {
        // Data frames are queued under the same lock, so no frame of the previous upload can follow the answer.
        let restarted = self.with(|state| {
            let entry = state.calls.open.get(&call).filter(|_| state.can_write(link))?;
            let rest = entry.rest.clone()?;
            let writer = ItemWriter::restart(Arc::clone(self), Arc::clone(&entry.pipe));

            let answer = Data { call, flags: DataFlags::AGAIN.with(DataFlags::CALLER), body: &[] };
            state.batch.frames(|out| answer.encode(out));
            Some((writer, rest))
        });

        if let Some((writer, rest)) = restarted {
            // The task ends with the call, whose result says why.
            tokio::spawn(async move { writer.last(rest).await });
        }
    }

    fn data(&self, data: &Data<'_>, raw: &Frame<'_>) -> Result<(), String> {
        let body = raw.share(data.body).map_or(Body::Lent(data.body), Body::Shared);
        let received = if data.flags.contains(DataFlags::CALLER) {
            self.served(data.call).map(|pipe| pipe.receive(body, data.flags))
        } else {
            self.called(data.call).map(|pipe| pipe.receive(body, data.flags))
        };
        received.unwrap_or(Ok(())).map_err(|overrun| format!("window of a call exceeded: {overrun}"))
    }

    fn called(&self, call: u64) -> Option<Arc<CallerPipe>> {
        self.state.lock().calls.open.get(&call).map(|call| Arc::clone(&call.pipe))
    }

    /// Whether an endless stream is open, from or to this client.
    pub(crate) fn has_endless(&self) -> bool {
        let state = self.state.lock();
        state.calls.open.values().any(|call| call.until.is_none())
            || state.serving.open.values().any(|call| call.until.is_none())
    }

    /// Ends expired calls and returns the credit that is due. Returns whether any deadline is left.
    pub(crate) fn tick(&self, now: Instant) -> bool {
        let mut late = Vec::new();
        let more = self.with(|state| {
            let over = |call: &mut CallEntry| {
                call.until.is_some_and(|until| now.saturating_duration_since(until) >= DEADLINE_GRACE)
            };
            let State { calls, batch, .. } = state;
            for (number, call) in calls.open.extract_if(|_, call| over(call)) {
                batch.frames(|out| encode_cancel(number, out));
                late.push(call.pipe);
            }
            state.expire_served(now);
            if self.credit_due.swap(false, Ordering::Relaxed) && state.phase == LinkPhase::Up {
                for credit in state.inboxes.values().filter_map(|inbox| inbox.credit_at_tick()) {
                    encode_control(&credit, &mut state.urgent);
                }
            }
            state.calls.ticking = state.calls.open.values().any(|call| call.until.is_some())
                || state.serving.open.values().any(|call| call.until.is_some());
            state.calls.ticking
        });
        for pipe in late {
            pipe.end(CallEnd::TimedOut);
        }
        more
    }
}
