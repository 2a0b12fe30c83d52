//! How far a publisher's subscribers are behind, for protocols without credit.

use std::time::{Duration, Instant};

use super::Publisher;

/// A queue that has dropped messages this recently cannot keep up anyway, and is not worth waiting for.
const OVERFLOWING: Duration = Duration::from_secs(1);

impl Publisher {
    /// The used fraction of the fullest session queue that the last run went to. Takes the lock of each.
    pub fn fullest_queue(&self, now: Instant) -> f64 {
        let Some(route) = &self.last_route else { return 0.0 };
        let members = route.groups.iter().flat_map(|group| group.members.iter());
        let queues = route.direct.iter().chain(members).filter_map(|subscription| subscription.client.queue.as_ref());
        queues
            .map(|queue| queue.lagging())
            .filter(|lag| lag.last_missed.is_none_or(|at| now.saturating_duration_since(at) > OVERFLOWING))
            .map(|lag| lag.queued_bytes as f64 / lag.capacity_bytes.max(1) as f64)
            .fold(0.0, f64::max)
    }
}
