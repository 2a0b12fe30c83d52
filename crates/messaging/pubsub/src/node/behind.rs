//! How far the subscribers on another node are behind the publishers of this one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::MeshControl;

use super::Remote;
use crate::run::Origin;

/// A report holds for this long. Even the slowest publisher that is paced causes the next one sooner.
const REPORT_LIFE: Duration = Duration::from_secs(1);

/// The most publishers with a report from one node. Further ones are not paced.
const MAX_REPORTS: usize = 4_096;

/// The queue to the node slows a publisher while it is this full. That gives a busy link the time to catch up. Beyond
/// it the link is too slow anyway, and a node that has stopped costs the publisher less than a second.
const CATCHING_UP: std::ops::Range<f64> = 0.4..0.9;

impl Remote {
    /// Tells the node how full the queues are that one of its publishers feeds here.
    pub(crate) fn report_behind(self: &Arc<Self>, origin: &Origin, percent: u8) {
        let state = self.state.lock();
        // A later report replaces this one, so none need wait behind other frames.
        let is_wanted = state.controls.is_empty() && state.link.is_some();
        drop(state);
        if is_wanted {
            self.control(MeshControl::Behind { publisher: origin.peer, instance: origin.instance, percent });
        }
    }

    /// Handles such a report from the node.
    pub(crate) fn set_behind(&self, origin: Origin, percent: u8, now: Instant) {
        let behind = &mut self.state.lock().behind;
        if behind.len() >= MAX_REPORTS {
            behind.retain(|_, (_, until)| now < *until);
        }
        if behind.len() < MAX_REPORTS || behind.contains_key(&origin) {
            behind.insert(origin, (percent, now + REPORT_LIFE));
        }
    }

    /// As [`crate::Publisher::fullest_queue`], for the way to that node and the subscribers there.
    pub(crate) fn fullest_queue(&self, origin: &Origin, now: Instant) -> f64 {
        let state = self.state.lock();
        let reported = state.behind.get(origin).filter(|(_, until)| now < *until);
        let own = state.queue.bytes() as f64 / self.shared.forwarding.max_queue_bytes.max(1) as f64;
        let own = if CATCHING_UP.contains(&own) { (own - CATCHING_UP.start) / 2.0 } else { 0.0 };
        own.max(reported.map_or(0.0, |(percent, _)| f64::from(*percent) / 100.0))
    }
}
