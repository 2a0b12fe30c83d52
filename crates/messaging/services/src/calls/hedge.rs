//! Hedging: a call that takes longer than usual also goes to a second provider.

use std::sync::Arc;
use std::time::Instant;

use sinew_wire::call::Reply;

use crate::calls::call::{AttemptState, Cause};
use crate::calls::id::{Attempt, CallId};
use crate::calls::procedure::Procedure;
use crate::calls::router::Router;
use crate::calls::stream::ask_for_argument;
use crate::calls::table::Stepped;

impl Router {
    /// Sets the timer for a hedge. Does nothing until the procedure's usual latency is known.
    pub(crate) fn hedge_later(&self, attempt: Attempt, procedure: &Procedure, now: Instant) {
        let Some(usual) = procedure.p95() else { return };
        let at = now + usual.max(self.config.hedge.at_least);
        self.table.with(attempt, |call| call.wake_at(at));
    }

    /// Sends the call to a second provider, if the retry budget allows.
    pub(crate) fn hedge(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        let second = self.table.with(attempt, |call| call.on_slow(self.config.hedge.at_least, now));
        let Some(Some(second)) = second else { return };
        let allowed = second.route().is_some_and(|route| route.procedure.may_hedge(now));
        if !allowed {
            return self.counts.retries_refused.inc();
        }
        let Some(child) = self.table.insert_child(second) else { return };
        let is_wanted = self.table.with(attempt, |call| {
            let is_wanted = call.on_hedged(child);
            ask_for_argument(call);
            is_wanted
        });
        if is_wanted != Some(true) {
            return self.cancel_call(child, now);
        }
        self.counts.hedged.inc();
        self.route(child.attempt(0), now);
    }

    /// Handles the reply to a hedge. A result ends the parent call. After a failure the parent keeps waiting.
    pub(crate) fn hedge_ended(self: &Arc<Self>, hedge: &AttemptState, parent: CallId, reply: &Reply<'_>, now: Instant) {
        if let Stepped::Taken(call) = self.table.step(parent, |call| call.on_hedge_ended(hedge, reply.status)) {
            self.counts.hedges_won.inc();
            self.finish(call, Cause::HedgeWon, reply, now);
        }
    }
}
