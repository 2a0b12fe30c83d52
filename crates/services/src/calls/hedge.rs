//! A second provider for a call whose answer takes longer than usual.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sinew_wire::call::{Flags, Reply, Status, Strategy};

use crate::calls::entry::{Entry, Place, Route, Up, was_not_executed};
use crate::calls::procedure::Procedure;
use crate::calls::service::{Counts, Service};
use crate::calls::settle::Cause;
use crate::calls::table::{CallId, Step, Stepped};

impl Service {
    /// Notes when a second provider is to be asked; not before it is known what is usual.
    pub(crate) fn hedge_later(&self, id: CallId, attempt: u8, procedure: &Procedure, now: Instant) {
        let Some(usual) = procedure.p95() else { return };
        let at = now + usual.max(self.config.hedge.at_least);
        self.table.with(id, attempt, |entry| entry.timer = at.min(entry.deadline));
    }

    /// An answer takes longer than usual.
    pub(crate) fn hedge(self: &Arc<Self>, id: CallId, attempt: u8, now: Instant) {
        let second = self.table.with(id, attempt, |entry| {
            let is_fit = !entry.passed && entry.gather.is_none();
            let route = entry.route.as_ref().filter(|route| is_fit && route.hedge.is_none())?;
            let mut excluded = route.excluded.clone();
            excluded.push(route.pick.as_ref()?.id);
            let second = Route::new(Arc::clone(&route.procedure), Strategy::Balanced);
            let route = Route { idempotent: true, excluded, resolved: true, ..second };
            // Without a window: an answer longer than a frame is left to the first one.
            Some(entry.made_for_it(Up::Hedge { parent: id }, route, entry.flags.without(Flags::HEDGE), 0, now))
        });
        let Some(Some(second)) = second else { return };
        let allowed = second.route.as_ref().is_some_and(|route| route.procedure.may_hedge(now));
        if !allowed {
            return Counts::count(&self.counts.retries_refused);
        }
        let Some(child) = self.table.insert_made(second) else { return };
        let noted =
            self.table.with(id, attempt, |entry| entry.route.as_mut().map(|route| route.hedge = Some(child)).is_some());
        if noted != Some(true) {
            return self.cancel_call(child, now);
        }
        Counts::count(&self.counts.hedged);
        self.route(child, 0, now);
    }

    /// The second one has answered. Only a result is of use; else the first one goes on.
    pub(crate) fn hedge_answered(self: &Arc<Self>, id: CallId, parent: CallId, reply: &Reply<'_>, now: Instant) {
        let is_result = matches!(reply.status, Status::Ok | Status::Application);
        let first = self.table.step(parent, |entry| {
            let hedge = entry.route.as_mut().and_then(|route| route.hedge.take_if(|hedge| *hedge == id));
            if hedge.is_some() && is_result {
                return Step::Take;
            }
            entry.maybe |= hedge.is_some() && !was_not_executed(reply.status);
            Step::Keep(())
        });
        if let Stepped::Taken(first) = first {
            Counts::count(&self.counts.hedges_won);
            self.settle(parent, first, Cause::Outrun, reply, now);
        }
    }
}

impl Entry {
    /// A call made for this one: with its request and its deadline.
    pub(crate) fn made_for_it(&self, up: Up, route: Route, flags: Flags, window: u32, now: Instant) -> Box<Self> {
        Box::new(Self {
            up,
            caller: self.caller,
            flags,
            priority: self.priority,
            attempt: 0,
            place: Place::Routing,
            route: Some(Box::new(route)),
            request: Bytes::clone(&self.request),
            span: None,
            _memory: None,
            opened: now,
            deadline: self.deadline,
            timer: self.deadline,
            sent: now,
            maybe: false,
            waited: false,
            opening: false,
            passed: false,
            in_ended: true,
            in_credit: 0,
            out_credit: window,
            pending: None,
            gather: None,
        })
    }
}
