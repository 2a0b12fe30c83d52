//! Admits incoming calls to the procedures that this client serves.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_wire::call::{Flags, Reply, Request, Status, refused_body};
use sinew_wire::{Headers, Refusal};
use tokio::time::Instant;

use crate::calls::pipe::Pipe;
use crate::calls::window::CallWindow;
use crate::clock::DEADLINE_GRACE;
use crate::serve::held::returned_reply;
use crate::serve::pause::paused_reply;
use crate::serve::procedure::{Admitted, IncomingCall, Procedure, ProviderPipe, ServeEnd, ServedEntry};
use crate::serve::request::WINDOW;
use crate::state::{MAX_BATCH_BYTES, Shared, State};

/// How far refusals may grow the batch beyond its limit while the node does not read.
const MAX_UNREAD_BYTES: usize = 1 << 20;

/// The retry delay to suggest when the node sends more calls than the procedure accepts.
const RETRY_AFTER_MS: u32 = 100;

/// The deadline of a request that has none.
const MAX_DEADLINE: Duration = Duration::from_secs(24 * 60 * 60);

impl Shared {
    /// Starts, queues or refuses an incoming call.
    pub(crate) fn on_request(&self, link: u64, request: &Request<'_>) -> Result<(), String> {
        let now = Instant::now();
        // Copied before the lock is taken.
        let headers = Bytes::copy_from_slice(request.headers.as_bytes());
        let body = Bytes::copy_from_slice(request.body);
        let started = self.with(|state| {
            let started = state.on_request(link, request, headers, body, now);
            started.map(|started| started.inspect(|_| self.start_ticking(state)))
        })?;
        if let Some((procedure, call)) = started {
            procedure.start(call);
        }
        Ok(())
    }

    pub(crate) fn served(&self, call: u64) -> Option<Arc<ProviderPipe>> {
        self.state.lock().serving.open.get(&call).map(|call| Arc::clone(&call.pipe))
    }

    /// Ends a call that its caller has cancelled.
    pub(crate) fn cancelled(&self, call: u64) {
        let call = self.state.lock().serving.open.remove(&call);
        if let Some(call) = call {
            call.pipe.end(ServeEnd::Cancelled);
        }
    }

    /// Ends the endless streams of a procedure.
    pub(crate) fn end_endless(&self, procedure: &Arc<Procedure>) {
        let state = self.state.lock();
        let is_its = |lease| state.serving.procedures.get(&lease).is_some_and(|served| Arc::ptr_eq(served, procedure));
        for call in state.serving.open.values().filter(|call| call.until.is_none() && is_its(call.lease)) {
            call.pipe.end(ServeEnd::Withdrawn);
        }
    }

    /// Removes a procedure and ends its calls. Does not withdraw its lease.
    pub(crate) fn unserve(&self, lease: u32) {
        let ended: Vec<_> = {
            let mut state = self.state.lock();
            state.serving.procedures.remove(&lease);
            state.serving.stopping.remove(&lease);
            let of_lease = state.serving.open.values().filter(|call| call.lease == lease);
            of_lease.map(|call| Arc::clone(&call.pipe)).collect()
        };
        for pipe in ended {
            pipe.end(ServeEnd::Withdrawn);
        }
        self.stopping_changed.notify_waiters();
    }
}

type Started = Option<(Arc<Procedure>, IncomingCall)>;

impl State {
    fn on_request(
        &mut self,
        link: u64,
        request: &Request<'_>,
        headers: Bytes,
        body: Bytes,
        now: Instant,
    ) -> Result<Started, String> {
        if self.serving.open.contains_key(&request.call) {
            return Err("a call has the number of another that is open".to_owned());
        }
        let lease = u32::try_from(request.target).unwrap_or(u32::MAX);
        let Some(procedure) = self.serving.procedures.get(&lease).cloned() else {
            return self.refuse(link, &Reply::failure(request.call, Status::NotSent, "it is not served any more"));
        };
        if let Some(inquiry) = request.inquiry {
            let (status, body) = self.answer_inquiry(inquiry, request, lease, &procedure);
            return self.refuse(link, &Reply { body: &body, ..Reply::failure(request.call, status, "") });
        }
        if self.paused_leases.contains_key(&lease) {
            return self.refuse(link, &paused_reply(request.call));
        }
        if request.flags.contains(Flags::ITEMS_IN) && !procedure.handling.streams {
            return self.unavailable(link, request.call, "this procedure takes no stream");
        }
        let is_endless = request.is_endless();
        if is_endless && !procedure.handling.endless {
            return self.unavailable(link, request.call, "this procedure takes no endless stream");
        }

        let time = Duration::from_millis(request.deadline_ms.into());
        let deadline = now + if time.is_zero() { MAX_DEADLINE } else { time };
        let is_accepted = is_endless && !procedure.handling.accepts_late;
        let credit = request.initial_credit();
        let more = request.flags.contains(Flags::MORE);
        let window = if more { request.window.clamp(credit, WINDOW) } else { 0 };
        // The node has already reduced the caller's window to its limit, so it accepts that size.
        let growing = CallWindow::growing(window, request.window, &self.calls.windows);
        let pipe = Arc::new(Pipe::new(request.call, link, false, growing, request.window));
        let call = IncomingCall {
            pipe: Arc::clone(&pipe),
            lease,
            flags: request.flags,
            until: (!is_endless).then_some(deadline),
            caller: request.caller,
            login: str::from_utf8(request.key).ok().filter(|name| !name.is_empty()).map(str::to_owned),
            hides_failures: request.hides_failures,
            extra_credit: window.saturating_sub(credit),
            headers,
            body,
        };
        let started = match procedure.admit(call) {
            Admitted::Spawn(call) => Some((procedure, call)),
            Admitted::Waits => None,
            Admitted::Returned => {
                // A node that has granted the lease anew has forgotten the last notice, and would send the call again.
                self.report_held(lease);
                return self.refuse(link, &returned_reply(request.call));
            }
            Admitted::Overloaded => {
                let reply = Reply::failure(request.call, Status::Overloaded, "");
                let load = procedure.open_calls().try_into().unwrap_or(u32::MAX);
                return self.refuse(link, &Reply { retry_after_ms: RETRY_AFTER_MS, load, ..reply });
            }
        };
        let until = (!is_accepted).then_some(deadline);
        self.serving.open.insert(request.call, ServedEntry { pipe, lease, until, uses: Vec::new() });
        if is_accepted {
            self.send_acceptance(link, request.call);
        }
        Ok(started)
    }

    fn unavailable(&mut self, link: u64, call: u64, text: &str) -> Result<Started, String> {
        let refusal = refused_body(&Refusal::Unavailable(text.to_owned()));
        self.refuse(link, &Reply { body: &refusal, ..Reply::failure(call, Status::Refused, "") })
    }

    /// Replies without running the handler.
    fn refuse(&mut self, link: u64, reply: &Reply<'_>) -> Result<Started, String> {
        if self.batch.len() > MAX_BATCH_BYTES + MAX_UNREAD_BYTES {
            return Err("it does not read the answers to its calls".to_owned());
        }
        let reply = Reply { headers: Headers::default(), ..*reply };
        if self.can_write(link) {
            self.batch.frames(|out| reply.encode(out));
        }
        Ok(None)
    }

    /// Stops expired calls. Normally a call's task then replies and removes the entry. If a handler's destructor has
    /// panicked and killed the task, the entry is removed here after a grace period.
    pub(crate) fn expire_served(&mut self, now: Instant) {
        self.serving.open.retain(|_, call| {
            let Some(until) = call.until else { return true };
            if until <= now {
                call.pipe.end(ServeEnd::TimedOut);
            }
            now.saturating_duration_since(until) < DEADLINE_GRACE
        });
    }
}
