//! The intervals of a topic's subscribers.

use std::sync::atomic::Ordering;

use sinew_core::Interval;

use super::Route;
use crate::node::Remote;
use crate::run::Slice;

impl Route {
    /// The shortest interval of all subscribers in the realm. A topic without subscribers counts as paused.
    pub(crate) fn demand(&self) -> Interval {
        let local = self.direct.iter().map(|subscription| subscription.every());
        let remote = self.remotes.iter().filter_map(|node| Some(node.remote.every(node.direct.as_ref()?)));
        let all = (!self.groups.is_empty() || self.stored.is_some()).then_some(Interval::ZERO);
        local.chain(remote).chain(all).min().unwrap_or(Interval::PAUSED)
    }

    /// Whether a subscriber keeps messages by topic. Each of those would make its own copies of a mixed run, and what
    /// an interval skips would be counted for the first topic. So the run is better cut once for all.
    pub(crate) fn is_kept_by_topic(&self) -> bool {
        self.direct.iter().any(|subscription| subscription.keeps_by_topic())
            || self.remotes.iter().any(|node| node.direct.as_ref().is_some_and(|to| node.remote.thins(to)))
    }

    /// Counts the result of a subscriber's `thin`. Returns whether the subscriber has taken the slice.
    #[inline]
    pub(crate) fn count_thinned(&self, slice: &Slice, skipped: Option<u64>) -> bool {
        if let Some(skipped @ 1..) = skipped {
            self.counts.thinned.fetch_add(skipped, Ordering::Relaxed);
            self.has_surplus.fetch_or(slice.is_foreign(), Ordering::Relaxed);
        }
        skipped.is_some()
    }

    /// Whether a node that forwards this topic should now be asked to thin it. True at most once for each node.
    #[inline]
    pub(crate) fn should_ask(&self, remote: &Remote) -> bool {
        if !self.has_surplus.load(Ordering::Relaxed) {
            return false;
        }
        let mut asked = self.asked.lock();
        asked.binary_search(&remote.number).map_err(|at| asked.insert(at, remote.number)).is_err()
    }
}
