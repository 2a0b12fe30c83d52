//! Streams without a deadline.
//!
//! Until its provider accepts it, such a stream is an ordinary call: it is queued, retried and timed out. For the
//! provider's statistics, the acceptance is the answer. The stream occupies a slot and counts as load until it ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::Refusal;

use crate::calls::entry::{CallEntry, Stage};
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::replies::{FULL_OF_STREAMS, overloaded};
use crate::calls::router::Router;
use crate::calls::service_time::TimeSample;
use crate::choice::{Outcome, Pick};

/// Longer than any process lives.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// How long a drain waits for an endless stream: enough for a forwarded request, and well within the drain's own time.
const DRAIN_TIME: Duration = Duration::from_secs(1);

impl Router {
    /// Lifts the deadline of a stream that its provider has accepted. An error closes the connection.
    pub(crate) fn accepted(self: &Arc<Self>, link: &CallLink, attempt: Attempt, now: Instant) -> Result<(), Refusal> {
        let lifted = self.table.with(attempt, |entry| {
            if !entry.stage.is_at(link) {
                return Ok(None);
            }
            let Some(endless) = entry.endless.as_mut().filter(|endless| endless.accepted.is_none()) else {
                return Err(Refusal::Protocol("an acceptance that was not asked for".to_owned()));
            };

            endless.accepted = Some(link.endless_served.mark());
            if let Stage::AtProvider(instance) = &entry.stage {
                endless.slot = Some(instance.streams.mark());
            }
            entry.deadline = now + if endless.is_draining { DRAIN_TIME } else { FOREVER };
            entry.timer = if entry.withheld > 0 { now } else { entry.deadline };
            entry.has_streamed = true;

            let picked = entry.route.as_mut().and_then(|route| {
                let pick = route.pick?;
                route.pick = Some(Pick { probe: false, ..pick });
                Some((Arc::clone(&route.procedure), pick))
            });
            Ok(Some((entry.stage.clone(), picked, now.saturating_duration_since(entry.sent))))
        });
        let Some((stage, picked, took)) = lifted.transpose()?.flatten() else { return Ok(()) };

        if let Some((procedure, pick)) = picked {
            let outcome = Outcome::Success { latency: took, load: 0, health: procedure.listed_health(pick.id) };
            procedure.accepted(&pick, outcome, now);
        }
        if let Stage::AtProvider(instance) = stage {
            self.free_slot(&instance, TimeSample::Answered(took), now);
            self.reject_queued(&instance, instance.take_excess_streams(), |after| overloaded(after, FULL_OF_STREAMS));
        }
        Ok(())
    }

    /// Gives the endless streams that match a last deadline. A drain would otherwise wait for them in vain.
    pub(crate) fn drain_endless(&self, matches: impl Fn(&CallEntry) -> bool, now: Instant) {
        if self.endless.count() == 0 {
            return;
        }

        for attempt in self.table.find(|entry| entry.endless.is_some() && matches(entry)) {
            self.table.with(attempt, |entry| {
                let Some(endless) = &mut entry.endless else { return };
                endless.is_draining = true;
                if endless.accepted.is_some() {
                    entry.deadline = entry.deadline.min(now + DRAIN_TIME);
                    entry.timer = entry.timer.min(entry.deadline);
                }
            });
        }
    }
}
