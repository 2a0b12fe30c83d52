//! The task that sees to deadlines.

use std::sync::Arc;
use std::time::Instant;

use sinew_observe::Beats;
use sinew_wire::call::{Reply, Status};

use crate::calls::alarm::Alarm;
use crate::calls::entry::{Entry, Place};
use crate::calls::instance::Instance;
use crate::calls::patience::TOO_LATE;
use crate::calls::service::Service;
use crate::calls::settle::Cause;
use crate::calls::table::{CallId, Step, Stepped};

/// Calls looked at under one lock.
const BATCH: usize = 256;

/// What a call waits for at which something is due.
enum WaitsFor {
    Link,
    Turn(Arc<Instance>),
    Other,
}

/// Ends calls at their deadlines.
pub(crate) async fn watch(service: Arc<Service>, alarm: Arc<Alarm>, mut beats: Beats) {
    let mut due = Vec::with_capacity(BATCH);
    loop {
        alarm.begin();
        for stripe in 0..service.table.stripes() {
            service.see_to(stripe, &mut due);
        }
        tokio::select! {
            () = alarm.wait(service.table.earliest()) => {}
            () = beats.due() => beats.beat().await,
        }
        // Other tasks have their turn even if something is due all the time.
        tokio::task::consume_budget().await;
    }
}

impl Service {
    fn see_to(self: &Arc<Self>, stripe: usize, due: &mut Vec<CallId>) {
        let now = Instant::now();
        loop {
            due.clear();
            self.table.due(stripe, now, BATCH, due);
            for id in due.iter() {
                self.is_due(*id, now);
            }
            if due.len() < BATCH {
                return;
            }
        }
    }

    fn is_due(self: &Arc<Self>, id: CallId, now: Instant) {
        let stepped = self.table.step(id, |entry| {
            if now >= entry.deadline {
                return Step::Take;
            }
            if now < entry.timer {
                return Step::Leave;
            }
            if matches!(entry.place, Place::Orphaned { .. }) {
                return Step::Take;
            }
            entry.timer = entry.deadline;
            let waits_for = match &entry.place {
                Place::Waiting { .. } => WaitsFor::Link,
                Place::Queued { instance, .. } => WaitsFor::Turn(Arc::clone(instance)),
                _ => WaitsFor::Other,
            };
            Step::Keep((entry.attempt, waits_for, entry.wants_hedge()))
        });
        match stepped {
            Stepped::Taken(entry) => self.time_out(id, entry, now),
            Stepped::Kept((attempt, WaitsFor::Link, _)) if self.go_elsewhere(id, attempt, now) => {}
            Stepped::Kept((attempt, _, true)) => self.hedge(id, attempt, now),
            Stepped::Kept((attempt, WaitsFor::Link, false)) => self.wait_on(id, attempt, now),
            Stepped::Kept((attempt, WaitsFor::Turn(instance), false)) => {
                self.give_up_waiting(&instance, instance.take_late(now), TOO_LATE);
                self.wait_on(id, attempt, now);
            }
            Stepped::Kept((_, WaitsFor::Other, false)) => self.send_gathered(id, now),
            Stepped::Nothing => {}
        }
    }

    fn time_out(self: &Arc<Self>, id: CallId, entry: Box<Entry>, now: Instant) {
        let was_handed = entry.place.is_handed();
        let code = u16::from(was_handed);
        let reply = match entry.place {
            Place::Orphaned { status: Status::NotSent, .. } => {
                Reply::failure(0, Status::NotSent, "no provider could be reached before the deadline")
            }
            Place::Orphaned { status, .. } => Reply::failure(0, status, "nobody provides it any more"),
            _ => Reply { code, ..Reply::failure(0, Status::TimedOut, "the deadline has passed") },
        };
        // In the queue of its provider it says nothing of it that the provider's node does not say better.
        let cause = if was_handed { Cause::TimedOut } else { Cause::NotHanded };
        self.settle(id, entry, cause, &reply, now);
    }
}
