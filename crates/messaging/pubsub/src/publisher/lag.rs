//! How far a publisher's subscribers are behind, for protocols without credit.

use std::time::{Duration, Instant};

use super::Publisher;

/// A queue that has dropped messages this recently cannot keep up anyway, and is not worth waiting for.
const OVERFLOWING: Duration = Duration::from_secs(1);

/// A reader that has taken nothing for this long has stopped. A slow one takes messages only when the buffers of its
/// socket have room again, which at 1 MB/s can take two seconds.
const STOPPED: Duration = Duration::from_secs(3);

/// The queue of a reader that has stopped counts as at most this full, so that it hardly slows its publishers.
const STOPPED_FILL: f64 = 0.25;

impl Publisher {
    /// The used fraction of the fullest session queue that the last run went to, on any node. Takes the lock of each.
    pub fn fullest_queue(&self, now: Instant) -> f64 {
        let nodes = self.last_route.iter().flat_map(|route| &route.remotes);
        nodes.map(|node| node.remote.fullest_queue(self.origin(), now)).fold(self.fullest_queue_here(now), f64::max)
    }

    /// As [`Self::fullest_queue`], on this node.
    pub(crate) fn fullest_queue_here(&self, now: Instant) -> f64 {
        let Some(route) = &self.last_route else { return 0.0 };
        let members = route.groups.iter().flat_map(|group| group.members.iter());
        let queues = route.direct.iter().chain(members).filter_map(|subscription| subscription.client.queue.as_ref());
        let is_within = |limit, at: Option<Instant>| at.is_some_and(|at| now.saturating_duration_since(at) <= limit);
        queues
            .map(|queue| (queue, queue.lagging()))
            .filter(|(_, lag)| !is_within(OVERFLOWING, lag.last_missed))
            .map(|(queue, lag)| (queue, lag.queued_bytes as f64 / lag.capacity_bytes.max(1) as f64))
            .map(|(queue, fill)| match fill > STOPPED_FILL && !is_within(STOPPED, queue.last_taken()) {
                true => STOPPED_FILL,
                false => fill,
            })
            .fold(0.0, f64::max)
    }
}
