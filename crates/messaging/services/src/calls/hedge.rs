//! Hedging: a call that takes longer than usual also goes to a second provider.

use std::sync::Arc;
use std::time::Instant;

use sinew_observe::CallSeries;
use sinew_wire::call::{Flags, Reply, Status, Strategy};

use crate::calls::entry::{CallRoute, ReplyTo, was_not_executed};
use crate::calls::finish::Cause;
use crate::calls::id::{Attempt, CallId};
use crate::calls::procedure::Procedure;
use crate::calls::router::Router;
use crate::calls::table::{Step, Stepped};

impl Router {
    /// Sets the timer for a hedge. Does nothing until the procedure's usual latency is known.
    pub(crate) fn hedge_later(&self, attempt: Attempt, procedure: &Procedure, now: Instant) {
        let Some(usual) = procedure.p95() else { return };
        let at = now + usual.max(self.config.hedge.at_least);
        self.table.with(attempt, |entry| entry.timer = at.min(entry.deadline));
    }

    /// Sends the call to a second provider, if the retry budget allows.
    pub(crate) fn hedge(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        let second = self.table.with(attempt, |entry| {
            // The caller sends its argument to one provider at a time.
            if !entry.in_ended {
                entry.schedule_check(self.config.hedge.at_least, now);
                return None;
            }

            let can_hedge = !entry.has_streamed && entry.gather.is_none();
            let route = entry.route.as_ref().filter(|route| can_hedge && route.hedge.is_none())?;
            let mut excluded = route.excluded.clone();
            excluded.push(route.pick.as_ref()?.id);
            let second = CallRoute::new(Arc::clone(&route.procedure), Strategy::Balanced);
            let route = CallRoute { idempotent: true, excluded, resolved: true, ..second };
            // The hedge gets no window, so only the first provider can return a result longer than one frame.
            Some(entry.child(ReplyTo::Hedge { parent: attempt.call }, route, entry.flags.without(Flags::HEDGE), 0, now))
        });
        let Some(Some(second)) = second else { return };
        let allowed = second.route.as_ref().is_some_and(|route| route.procedure.may_hedge(now));
        if !allowed {
            return self.counts.retries_refused.inc();
        }
        let Some(child) = self.table.insert_child(second) else { return };
        let updated = self.table.with(attempt, |entry| {
            let Some(route) = entry.route.as_mut().filter(|_| !entry.has_streamed) else { return false };
            route.hedge = Some(child);
            route.listed = None;

            if entry.flags.contains(Flags::MORE) {
                entry.ask_for_argument(Some(child));
            }
            true
        });
        if updated != Some(true) {
            return self.cancel_call(child, now);
        }
        self.counts.hedged.inc();
        self.route(child.attempt(0), now);
    }

    /// Handles the reply to a hedge. A result ends the parent call. After a failure the parent keeps waiting.
    pub(crate) fn hedge_answered(
        self: &Arc<Self>,
        id: CallId,
        parent: CallId,
        series: Option<Arc<CallSeries>>,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        let is_result = matches!(reply.status, Status::Ok | Status::Application);
        let first = self.table.step(parent, |entry| {
            let hedge = entry.route.as_mut().and_then(|route| route.hedge.take_if(|hedge| *hedge == id));
            if hedge.is_some() && is_result {
                if let Some(route) = &mut entry.route {
                    route.series = series;
                }
                return Step::Take;
            }
            entry.maybe_executed |= hedge.is_some() && !was_not_executed(reply.status);
            Step::Keep(())
        });
        if let Stepped::Taken(first) = first {
            self.counts.hedges_won.inc();
            self.finish(parent, first, Cause::HedgeWon, reply, now);
        }
    }
}
