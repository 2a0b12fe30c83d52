//! Runs that leave state on the node: message ids and retained values.

use std::sync::Arc;
use std::time::Instant;

use sinew_core::{Batch, Interval};
use sinew_observe::DropReason;
use sinew_wire::RefusedRun;
use sinew_wire::retained::Stamp;

use super::{Publisher, Sender};
use crate::dedup::FirstAttempt;
use crate::persistent::publish::Retention;
use crate::persistent::unwritten::Waiter;
use crate::route::Route;
use crate::run::{Run, Slice};
use crate::shard::LockedRoute;

impl Publisher {
    /// Looks up the route, removes duplicates and stores a retained value. Returns the route, the parts to deliver and
    /// the duplicates. If subscribers are `required` and there are none, no value or id is stored.
    #[inline(never)]
    pub(super) fn admit(
        &mut self,
        slice: Slice,
        via: u64,
        retain: bool,
        required: bool,
        now: Instant,
    ) -> (Arc<Route>, Vec<Slice>, Vec<FirstAttempt>) {
        // A share that a second node has passed on was already de-duplicated. Checking again could drop it, because a
        // copy for other subscribers may have brought the same ids here.
        let any_id = slice.run().any_id && !slice.is_passed_on();
        if !any_id && !retain {
            return (self.find_route(&slice.run().topic, Some(now)), vec![slice], Vec::new());
        }
        let topic = slice.run().topic.clone();
        // One lock covers route and retained value, so a new subscription gets the message exactly once.
        let LockedRoute { route, mut state, was_slow, .. } = self.hub.find(&topic);
        self.searched |= was_slow;
        if required && route.matched() == 0 {
            return (route, Vec::new(), Vec::new());
        }
        // A value that is retained or stored has had its effect without any subscriber.
        let repeats_unheard = !retain && route.stored.is_none() && route.matched() > 0;
        let (slices, duplicates) = match any_id {
            true => self.hub.dedup.lock().without_duplicates(&slice, via, repeats_unheard, now),
            false => (vec![slice.clone()], Vec::new()),
        };
        match (&self.sender, slices.last()) {
            (Sender::Client(client), Some(last)) if retain => {
                let retention = self.hub.retain(last, client, &route, &mut state, now);
                drop(state);
                self.hub.bound_retained(now);
                self.report_retention(retention, slice.run());
            }
            (Sender::Node(remote), _) if retain => {
                let stamp = Stamp { time: slice.stamp(), node: remote.node() };
                if let Some(known) = self.hub.merge_message(&slice, stamp, &mut state, now) {
                    drop(state);
                    let replaced = slice.messages() as u64 - u64::from(known == stamp);
                    return (self.overtaken(&route, replaced), slices, duplicates);
                }
            }
            _ => {}
        }
        (route, slices, duplicates)
    }

    /// A run with a result learns the outcome there, and any other at the client's next flush.
    fn report_retention(&mut self, retention: Retention, run: &Run) {
        match (retention, &run.ack) {
            (Retention::Done, _) => {}
            (Retention::Refused, Some(ack)) => ack.note_refusal(RefusedRun::RetainedFull),
            (Retention::Refused, None) => {
                self.flushes.iter().for_each(|flushes| flushes.refuse(run.topic.as_str(), RefusedRun::RetainedFull));
            }
            (Retention::Unwritten, Some(ack)) => {
                ack.await_file();
                self.hub.persistence.unwritten.wait(Waiter::Result(Arc::clone(ack)));
            }
            (Retention::Unwritten, None) => self.last_unwritten = Some(run.topic.clone()),
        }
    }

    /// The route for messages that a copy of their value has overtaken. Those who got the copy miss the `replaced` ones.
    #[cold]
    fn overtaken(&self, route: &Route, replaced: u64) -> Arc<Route> {
        for subscription in &route.direct {
            if replaced > 0 && subscription.spec.last && subscription.every() == Interval::ZERO {
                subscription.missed_elsewhere(replaced);
                self.hub.shared.count_dropped(&route.topic, DropReason::Conflated, replaced);
            }
        }
        route.without_retained_readers(self.matching(&route.topic))
    }
}
