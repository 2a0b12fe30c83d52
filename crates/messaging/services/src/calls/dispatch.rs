//! Sends a request to a local provider, or to the node of a remote one.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::{Body, CallQueueError};
use sinew_wire::Features;
use sinew_wire::call::{CallFrame, ENDLESS, Flags, Reply, Request, Status, Strategy, encode_cancel};

use crate::calls::entry::{CallEntry, Stage};
use crate::calls::finish::Cause;
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::{BUSY_MS, CONGESTED};
use crate::calls::router::Router;
use crate::calls::sticky::KeyHash;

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
        let fields = self.table.with(attempt, |entry| {
            // The timer task is about to end it.
            if now >= entry.deadline {
                return None;
            }
            let target = match (&entry.stage, &stage) {
                (Stage::Routing | Stage::Queued { .. }, Stage::AtProvider(instance)) => u64::from(instance.lease),
                (Stage::AwaitingLink { target, .. }, Stage::AtNode(_)) => *target,
                _ => return None,
            };
            entry.stage = stage;
            entry.sent = now;
            entry.dispatching = true;
            entry.stop_waiting();
            link.begun();
            Some((
                entry.request.clone(),
                onward_options(entry, link),
                entry.key.filter(|_| !link.is_client()),
                entry.caller,
                (entry.login.clone(), entry.hides_failures),
                target,
                entry.out_credit,
                entry.deadline,
            ))
        });
        let Some(Some((frame, (flags, strategy), key, caller, (login, hides_failures), target, window, deadline))) =
            fields
        else {
            return false;
        };
        let Ok(CallFrame::Request(request)) = CallFrame::decode(&frame) else {
            return !self.dispatch_failed(attempt, link, CallQueueError::Closed, now);
        };
        let deadline_ms = u32::try_from(deadline.saturating_duration_since(now).as_millis()).unwrap_or(u32::MAX).max(1);
        let onward = Request {
            call: attempt.number(),
            flags,
            strategy,
            hides_failures: hides_failures && link.features.contains(Features::RELEASE_0_2_0),
            target,
            caller,
            deadline_ms,
            window,
            answers: if request.is_endless() { ENDLESS } else { key.map_or(0, KeyHash::get) },
            key: &login,
            body: &[],
            ..request
        };
        let body = match request.body.len() <= SMALL {
            true => Body::Lent(request.body),
            false => Body::Shared(frame.slice_ref(request.body)),
        };
        if let Err(error) = link.queue.send_request(&onward, body) {
            return !self.dispatch_failed(attempt, link, error, now);
        }
        self.after_dispatch(attempt, link, now);
        true
    }

    /// Sends the data that arrived while the request waited, and cancels the request if the call ended meanwhile.
    fn after_dispatch(self: &Arc<Self>, attempt: Attempt, link: &CallLink, now: Instant) {
        let number = attempt.number();
        loop {
            let buffered = self.table.with(attempt, |entry| {
                let early_data = entry.early_data.take();
                entry.dispatching = early_data.is_some();
                early_data
            });
            // The task that ended the call could not send a cancel, because the request was not queued yet.
            let Some(early_data) = buffered else {
                link.queue.discard((number, true));
                return link.queue.push_always(|out| encode_cancel(number, out));
            };
            let Some(early_data) = early_data else { break };
            for (flags, body) in early_data.into_frames() {
                if link.send_data(number, flags, body.into()).is_err() {
                    return self.lost(attempt, CONGESTED, now);
                }
            }
        }
        // If the link closed meanwhile, its cleanup may have missed this call.
        if link.is_closed() {
            self.lost(attempt, "the link to the provider is gone", now);
        }
    }

    /// Fails an attempt whose request the call queue refused. Returns whether the provider's slot is still unused: if
    /// another task has ended the call, that task has passed the slot on.
    fn dispatch_failed(
        self: &Arc<Self>,
        attempt: Attempt,
        link: &CallLink,
        error: CallQueueError,
        now: Instant,
    ) -> bool {
        let updated = self.table.with(attempt, |entry| {
            entry.stage = Stage::Routing;
            entry.dispatching = false;
        });
        if updated.is_none() {
            return false;
        }
        link.done();
        match error {
            CallQueueError::Full => self.overloaded(attempt, BUSY_MS, CONGESTED, now),
            CallQueueError::Closed => {
                let reply = Reply::failure(0, Status::NotSent, "the link to the provider is gone");
                self.end_attempt(attempt, None, Cause::Unreachable, &reply, now);
            }
        }
        true
    }

    /// Fails a dispatched attempt, which may have been executed.
    pub(crate) fn lost(self: &Arc<Self>, attempt: Attempt, text: &str, now: Instant) {
        let reply = Reply::failure(0, Status::Unknown, text);
        self.end_attempt(attempt, None, Cause::Lost, &reply, now);
    }
}

/// The flags and the strategy of the request for the next hop. Only a peer that can return a call learns of them.
fn onward_options(entry: &CallEntry, link: &CallLink) -> (Flags, Strategy) {
    let plain = entry.flags.without(Flags::MOVABLE);
    if link.returns_calls() {
        // Without a route, the call comes from another node, and that node would have to send it again.
        let is_movable = entry.is_movable() || (entry.route.is_none() && entry.flags.contains(Flags::MOVABLE));
        return (if is_movable { plain.with(Flags::MOVABLE) } else { plain }, Strategy::Balanced);
    }

    let Some(route) = entry.route.as_ref().filter(|_| !link.is_client() && entry.is_movable()) else {
        return (plain, Strategy::Balanced);
    };

    let movable = plain.with(Flags::MOVABLE);
    (if route.offered.is_some() { movable.with(Flags::OFFERED) } else { movable }, route.strategy)
}
