//! Counts the messages that a suspended subscription misses. All suspended subscriptions on a route share one counter,
//! so a publisher does a single atomic add for all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Counts the messages published through one route.
#[derive(Debug, Default)]
pub(crate) struct RouteCounter {
    pub(crate) messages: AtomicU64,
    /// The route has been dropped.
    pub(crate) is_final: AtomicBool,
}

/// The messages that one suspended subscription has missed.
#[derive(Debug, Default)]
pub(crate) struct MissedCounters {
    /// The counters of the routes that match it.
    counts: Vec<Arc<RouteCounter>>,
    /// The sum of the counters removed from `counts`. A counter is removed only after its route has been dropped.
    before: u64,
    /// The total that [`Self::take`] has returned so far.
    taken: u64,
}

impl MissedCounters {
    pub(crate) fn add(&mut self, passed: &Arc<RouteCounter>) {
        if self.counts.len() == self.counts.capacity() {
            let before = &mut self.before;
            self.counts.retain(|passed| {
                let is_final = passed.is_final.load(Ordering::Acquire);
                *before += if is_final { passed.messages.load(Ordering::Relaxed) } else { 0 };
                !is_final
            });
            // Leave room to double, so that the scan takes amortised constant time.
            self.counts.reserve(self.counts.len().max(4));
        }
        self.counts.push(Arc::clone(passed));
    }

    /// The messages missed since the last call.
    pub(crate) fn take(&mut self) -> u64 {
        // `fetch_add(0)` instead of a load, to synchronise with `Route::count_absent`. When a client resumes, its
        // routes become stale. If a publisher adds to a counter after we have read it, that publisher is sure to see
        // that the route is stale, and reports the miss itself.
        let read = |passed: &Arc<RouteCounter>| passed.messages.fetch_add(0, Ordering::AcqRel);
        let all = self.before + self.counts.iter().map(read).sum::<u64>();
        all - std::mem::replace(&mut self.taken, all)
    }
}
