//! Runs that leave state on the node: message ids and retained values.

use std::sync::Arc;
use std::time::Instant;

use super::{Publisher, Sender};
use crate::route::Route;
use crate::run::Slice;
use crate::shard::LockedRoute;

impl Publisher {
    /// Looks up the route, removes duplicates and stores a retained value. Returns the route, the parts to deliver and
    /// the number of duplicates. If subscribers are `required` and there are none, no value or id is stored.
    #[inline(never)]
    pub(super) fn admit(
        &mut self,
        slice: Slice,
        via: u64,
        retain: bool,
        required: bool,
        now: Instant,
    ) -> (Arc<Route>, Vec<Slice>, u32) {
        // A share that a second node has passed on was already de-duplicated. Checking again could drop it, because a
        // copy for other subscribers may have brought the same ids here.
        let any_id = slice.run().any_id && !slice.is_passed_on();
        if !any_id && !retain {
            return (self.find_route(&slice.run().topic, Some(now)), vec![slice], 0);
        }
        let topic = slice.run().topic.clone();
        // One lock covers route and retained value, so a new subscription gets the message exactly once.
        let LockedRoute { route, mut state, was_slow, .. } = self.hub.find(&topic);
        self.searched |= was_slow;
        if required && route.matched() == 0 {
            return (route, Vec::new(), 0);
        }
        let (slices, duplicates) = match any_id {
            true => self.hub.dedup.lock().without_duplicates(&slice, via, now),
            false => (vec![slice], 0),
        };
        if retain && let Some(last) = slices.last() {
            let client = if let Sender::Client(client) = &self.sender { Some(&**client) } else { None };
            self.hub.retain(last, client, &route, &mut state, now);
            drop(state);
            self.hub.bound_retained(now);
        }
        (route, slices, duplicates)
    }
}
