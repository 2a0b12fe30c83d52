//! The timer task: deadlines, hedging, and periodic checks on waiting calls.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::clock;
use sinew_observe::Beats;
use sinew_wire::call::{Reply, Status, Strategy};

use crate::calls::entry::{CallEntry, Stage};
use crate::calls::finish::Cause;
use crate::calls::gather::name_silent_providers;
use crate::calls::id::{Attempt, CallId};
use crate::calls::provider::LocalProvider;
use crate::calls::replies::too_late;
use crate::calls::router::Router;
use crate::calls::table::{Step, Stepped};
use crate::choice::InstanceId;

/// Due calls collected per lock acquisition.
const BATCH: usize = 256;

/// What a call was waiting for when its timer fired.
enum WaitsFor {
    Quota,
    NodeLink,
    Turn(Arc<LocalProvider>),
    Other,
}

/// Handles the timers of all calls as they fire. Never returns.
pub(crate) async fn run_timers(router: &Arc<Router>, mut beats: Beats) {
    let alarm = &router.table.alarm;
    let mut due = Vec::with_capacity(BATCH);
    loop {
        alarm.begin();
        for stripe in 0..router.table.stripes() {
            router.fire_timers(stripe, &mut due);
        }
        tokio::select! {
            () = alarm.wait(router.table.earliest()) => {}
            () = beats.due() => beats.beat().await,
        }
        // Let other tasks run even if timers fire continuously.
        tokio::task::consume_budget().await;
    }
}

impl Router {
    fn fire_timers(self: &Arc<Self>, stripe: usize, due: &mut Vec<CallId>) {
        let now = clock::now();
        loop {
            due.clear();
            self.table.due(stripe, now, BATCH, due);
            for id in due.iter() {
                self.fire(*id, now);
            }
            if due.len() < BATCH {
                return;
            }
        }
    }

    fn fire(self: &Arc<Self>, id: CallId, now: Instant) {
        let stepped = self.table.step(id, |entry| {
            if now >= entry.deadline {
                return Step::Take;
            }
            if now < entry.timer {
                return Step::Ignore;
            }
            if matches!(entry.stage, Stage::AwaitingProvider { .. }) {
                return Step::Take;
            }
            entry.timer = entry.deadline;
            if entry.withheld > 0 {
                entry.credit_caller(0, now);
            }
            if matches!(entry.stage, Stage::Queued { .. }) {
                self.report_waiting(id.attempt(entry.attempt), entry, now);
            }
            let waits_for = match &entry.stage {
                Stage::Paced => WaitsFor::Quota,
                Stage::AwaitingLink { .. } => WaitsFor::NodeLink,
                Stage::Queued { instance, .. } => WaitsFor::Turn(Arc::clone(instance)),
                _ => WaitsFor::Other,
            };
            Step::Keep((id.attempt(entry.attempt), waits_for, entry.wants_hedge()))
        });
        match stepped {
            Stepped::Taken(entry) => self.time_out(id, entry, now),
            Stepped::Kept((attempt, WaitsFor::Quota, _)) => self.route(attempt, now),
            Stepped::Kept((attempt, WaitsFor::NodeLink, _)) if self.reroute(attempt, now) => {}
            Stepped::Kept((attempt, _, true)) => self.hedge(attempt, now),
            Stepped::Kept((attempt, WaitsFor::NodeLink, false)) => self.keep_waiting(attempt, now),
            Stepped::Kept((attempt, WaitsFor::Turn(instance), false)) => {
                self.reject_queued(&instance, instance.take_late(now), too_late);
                self.keep_waiting(attempt, now);
            }
            Stepped::Kept((_, WaitsFor::Other, false)) => self.send_gathered(id, now),
            Stepped::Nothing => {}
        }
    }

    fn time_out(self: &Arc<Self>, id: CallId, mut entry: Box<CallEntry>, now: Instant) {
        let was_dispatched = entry.stage.is_dispatched();
        let code = u16::from(was_dispatched);
        let reply = match entry.stage {
            _ if !entry.silent().is_empty() => Reply::failure(0, Status::TimedOut, "the deadline has passed"),
            Stage::AwaitingProvider { status: Status::NotSent, .. } => {
                Reply::failure(0, Status::NotSent, "no provider could be reached before the deadline")
            }
            Stage::AwaitingProvider { status, .. } => Reply::failure(0, status, "nobody provides it any more"),
            _ if entry.is_accepted() => Reply::failure(0, Status::Unknown, "a node on its way is shutting down"),
            _ => Reply { code, ..Reply::failure(0, Status::TimedOut, "the deadline has passed") },
        };
        name_silent_providers(&mut entry, now);

        // A call that never left the queue does not count against the provider, whose own node reports overload.
        let cause = if was_dispatched { Cause::TimedOut } else { Cause::TimedOutWaiting };
        self.finish(id, entry, cause, &reply, now);
    }

    /// Schedules the first check on a call that waits for a link. Returns `false` if it no longer waits.
    pub(crate) fn wait_for_link(&self, attempt: Attempt, now: Instant) -> bool {
        let updated = self.table.with(attempt, |entry| {
            entry.timer = entry.timer.min(now + self.config.first_check);
            matches!(entry.stage, Stage::AwaitingLink { .. })
        });
        updated == Some(true)
    }

    /// Schedules the next check, if the call still waits.
    fn keep_waiting(&self, attempt: Attempt, now: Instant) {
        self.table.with(attempt, |entry| {
            if matches!(entry.stage, Stage::AwaitingLink { .. } | Stage::Queued { .. }) {
                entry.schedule_check(self.config.first_check, now);
            }
        });
    }

    /// Moves a call that waits for a link to a reachable provider, because the first node may have died unnoticed.
    /// Returns whether the call moved. Sticky calls never move, since their key decides the provider.
    fn reroute(self: &Arc<Self>, attempt: Attempt, now: Instant) -> bool {
        let waits = self.table.with(attempt, |entry| {
            let Stage::AwaitingLink { node, .. } = entry.stage else { return None };
            let may = entry.may_retry(Status::NotSent, self.config.attempts, now);
            let route = entry.route.as_ref().filter(|route| may && route.strategy != Strategy::Sticky)?;
            Some((node, Arc::clone(&route.procedure), [&route.excluded[..], &route.asked].concat()))
        });
        let Some(Some((node, procedure, excluded))) = waits else { return false };
        let can_be_reached = |at| at == self.node || self.nodes.has_link(&at);
        let fits = |other: &InstanceId| can_be_reached(other.node) && !excluded.contains(other);
        let has_alternative = procedure.any_available(self.node_and_directory(), fits, now);
        // The link may have just come up. The task that removes the call from the list handles it.
        if !has_alternative || !self.nodes.remove_waiting(&node, attempt) {
            return false;
        }
        self.counts.link_missed.inc();
        let reply = Reply::failure(0, Status::NotSent, "there is no link to the provider's node yet");
        self.end_attempt(attempt, None, Cause::Unreachable, &reply, now);
        true
    }
}
