//! Sends a request to a local provider, or to the node of a remote one.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::{Body, CallQueueError};
use sinew_wire::call::{CallFrame, Notice, Reply, Request, Status, encode_cancel, refused_body};
use sinew_wire::{Headers, Refusal, arrays};

use crate::calls::call::{Call, Cause, Dispatch, Stage};
use crate::calls::conversion::Unconverted;
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::{BUSY_MS, CONGESTED, refused, unconverted_text};
use crate::calls::router::Router;

/// The call queue copies bodies up to this size, so sharing them would gain nothing.
const SMALL: usize = 2 << 10;

impl Router {
    /// Dispatches a call that holds one of the provider's slots. If that fails, the next queued call gets the slot.
    pub(crate) fn start(self: &Arc<Self>, instance: &Arc<LocalProvider>, call: Attempt, now: Instant) {
        let mut next = Some(call);
        while let Some(attempt) = next {
            let stage = Stage::AtProvider(Arc::clone(instance));
            if self.dispatch(attempt, stage, &instance.link, now) {
                return;
            }
            next = instance.pass_on(now);
        }
        self.send_offers(instance, instance.offers(now), now);
    }

    /// Dispatches a call to the node of its provider.
    pub(crate) fn dispatch_to_node(self: &Arc<Self>, attempt: Attempt, link: &Arc<CallLink>, now: Instant) -> bool {
        !self.refuse_inquiry(attempt, link, now) && self.dispatch(attempt, Stage::AtNode(Arc::clone(link)), link, now)
    }

    /// Returns `false` if the request was not sent and the provider's slot is still unused.
    fn dispatch(self: &Arc<Self>, attempt: Attempt, stage: Stage, link: &Arc<CallLink>, now: Instant) -> bool {
        // The cleanup after a link looks for its calls only if it counts some, so it counts this one under the lock.
        let dispatch = self.table.with(attempt, |call| {
            let dispatch = call.on_dispatch(stage, now)?;
            link.begun();
            Some((dispatch, call.may_retry(Status::Unknown, self.config.attempts, now)))
        });
        let Some(Some((dispatch, is_repeatable))) = dispatch else { return false };
        let Err(error) = self.write(link, dispatch, is_repeatable) else {
            self.after_dispatch(attempt, link, now);
            return true;
        };

        link.conversions.close((attempt.number(), true));

        // If another task has ended the call, that task has passed the slot on.
        if self.table.with(attempt, Call::on_unwritten).is_none() {
            return true;
        }
        link.done();
        match error {
            Unwritten::Queue(CallQueueError::Full) => self.overloaded(attempt, BUSY_MS, CONGESTED, now),
            Unwritten::Queue(CallQueueError::Closed) => self.not_sent(attempt, "the link to the provider is gone", now),
            Unwritten::Argument(error) => {
                let refusal = Refusal::Unavailable(unconverted_text("provider", error));
                self.end_call(attempt, &refused(&refused_body(&refusal)), now);
            }
        }
        false
    }

    /// Sends the frames that have waited for the request, and cancels the request if the call ended meanwhile.
    fn after_dispatch(self: &Arc<Self>, attempt: Attempt, link: &Arc<CallLink>, now: Instant) {
        let number = attempt.number();
        let on_written = |call: &mut Call| {
            let (credit, early_data) = call.on_written();
            if let Some(bytes) = early_data.as_ref().and_then(|early| early.bytes_with_arrays()) {
                self.expect_arrays_for_provider(call, bytes);
            }
            (credit, early_data)
        };

        loop {
            // The task that ended the call could not send a cancel, because the request was not queued yet.
            let Some((credit, early_data)) = self.table.with(attempt, on_written) else {
                link.conversions.close((number, true));
                link.queue.discard((number, true));
                return link.queue.push_always(|out| encode_cancel(number, out));
            };
            if credit > 0 {
                link.queue.send_credit((number, true), credit);
            }
            let Some(early_data) = early_data else { break };
            for (flags, body) in early_data.into_frames() {
                if self.pass_data(link, number, (flags, Body::Lent(&body)), now).is_err() {
                    return self.lost(attempt, CONGESTED, now);
                }
            }
        }
        if link.conversions.is_any() {
            self.flush_converted(link, (number, true), now);
        }

        // If the link closed meanwhile, its cleanup may have missed this call.
        if link.is_closed() {
            self.lost(attempt, "the link to the provider is gone", now);
        }
    }

    /// Fails an attempt that has not been dispatched, because its provider is gone or cannot be reached.
    pub(crate) fn not_sent(self: &Arc<Self>, attempt: Attempt, text: &str, now: Instant) {
        self.end_attempt(attempt, None, Cause::Unreachable, &Reply::failure(0, Status::NotSent, text), now);
    }

    /// Fails a dispatched attempt, which may have been executed.
    pub(crate) fn lost(self: &Arc<Self>, attempt: Attempt, text: &str, now: Instant) {
        let reply = Reply::failure(0, Status::Unknown, text);
        self.end_attempt(attempt, None, Cause::Lost, &reply, now);
    }

    /// A request `is_repeatable` if this node retries the call even though the request may have been executed.
    fn write(&self, link: &CallLink, dispatch: Dispatch, is_repeatable: bool) -> Result<(), Unwritten> {
        let Dispatch { head, frame, login, tell_started } = dispatch;
        if let Some((node, call)) = tell_started {
            node.queue.push_always(|out| Notice::Started { call }.encode(out));
        }

        let Ok(CallFrame::Request(Request { name, headers, body, .. })) = CallFrame::decode(&frame) else {
            return Err(Unwritten::Queue(CallQueueError::Closed));
        };
        let request = Request { name, key: &login, headers, body, ..head };

        let send = |request: &Request<'_>, body: Body<'_>| {
            if is_repeatable {
                link.queue.send_repeatable(request, body)
            } else {
                link.queue.send_request(request, body)
            }
        };

        let sent = if arrays::is_marked(headers.as_bytes()) && !link.reads_arrays() {
            let (flags, headers, json) = self.request_as_json(link, &request).map_err(Unwritten::Argument)?;
            let headers = Headers::decode(&headers).unwrap_or_default();
            send(&Request { flags, headers, ..request }, json.into())
        } else if body.len() <= SMALL {
            send(&request, Body::Lent(body))
        } else {
            send(&request, Body::Shared(frame.slice_ref(body)))
        };
        sent.map_err(Unwritten::Queue)
    }
}

/// Why a request was not sent.
enum Unwritten {
    Queue(CallQueueError),
    Argument(Unconverted),
}
