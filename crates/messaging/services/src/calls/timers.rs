//! The timer task: deadlines, hedging, and periodic checks on waiting calls.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::clock;
use sinew_observe::Beats;
use sinew_wire::call::{Status, Strategy};

use crate::calls::call::{Stage, Step};
use crate::calls::gather::name_silent_providers;
use crate::calls::id::{Attempt, CallId};
use crate::calls::pace::credit_caller;
use crate::calls::replies::too_late;
use crate::calls::router::Router;
use crate::calls::table::Stepped;
use crate::choice::InstanceId;

/// Due calls collected per lock acquisition.
const BATCH: usize = 256;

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
        let mut wants_hedge = false;
        let stepped = self.table.step(id, |call| {
            let step = call.on_timer(now);
            let Step::Keep((_, stage)) = &step else { return step };
            credit_caller(call, 0, now);
            if matches!(stage, Stage::Queued { .. }) {
                self.report_waiting(call, now);
            }
            wants_hedge = call.wants_hedge();
            step
        });
        match stepped {
            Stepped::Taken(mut call) => {
                let (cause, reply) = call.timeout();
                name_silent_providers(&mut call, now);
                self.finish(call, cause, &reply, now);
            }
            Stepped::Kept((attempt, Stage::Paced)) => self.route(attempt, now),
            Stepped::Kept((attempt, Stage::AwaitingLink { .. })) if self.reroute(attempt, now) => {}
            Stepped::Kept((attempt, _)) if wants_hedge => self.hedge(attempt, now),
            Stepped::Kept((attempt, Stage::AwaitingLink { .. })) => self.keep_waiting(attempt, now),
            Stepped::Kept((attempt, Stage::Queued { instance, .. })) => {
                self.reject_queued(&instance, instance.take_late(now), too_late);
                self.keep_waiting(attempt, now);
            }
            Stepped::Kept(_) => self.send_gathered(id, now),
            Stepped::Nothing => {}
        }
    }

    /// Schedules the first check on a call that waits for a link. Returns `false` if it no longer waits.
    pub(crate) fn wait_for_link(&self, attempt: Attempt, now: Instant) -> bool {
        let updated = self.table.with(attempt, |call| {
            call.wake_by(now + self.config.first_check);
            matches!(call.stage(), Stage::AwaitingLink { .. })
        });
        updated == Some(true)
    }

    /// Schedules the next check, if the call still waits.
    fn keep_waiting(&self, attempt: Attempt, now: Instant) {
        self.table.with(attempt, |call| {
            if matches!(call.stage(), Stage::AwaitingLink { .. } | Stage::Queued { .. }) {
                call.schedule_check(self.config.first_check, now);
            }
        });
    }

    /// Moves a call that waits for a link to a reachable provider, because the first node may have died unnoticed.
    /// Returns whether the call moved. Sticky calls never move, since their key decides the provider.
    fn reroute(self: &Arc<Self>, attempt: Attempt, now: Instant) -> bool {
        let waits = self.table.with(attempt, |call| {
            let Stage::AwaitingLink { node, .. } = *call.stage() else { return None };
            let may = call.may_retry(Status::NotSent, self.config.attempts, now);
            let route = call.route().filter(|route| may && route.strategy != Strategy::Sticky)?;
            Some((node, Arc::clone(&route.procedure), route.tried()))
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
        self.not_sent(attempt, "there is no link to the provider's node yet", now);
        true
    }
}
