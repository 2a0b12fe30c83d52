//! When this node last published on a topic.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const NEVER: u64 = 0;
const CLOSED: u64 = u64::MAX;

/// A time that only moves forward, as nanoseconds after a `start` that all callers share.
#[derive(Debug, Default)]
pub(crate) struct LastPublished(AtomicU64);

impl LastPublished {
    /// Returns `false` if it is closed. The caller then notes the time in its successor.
    #[inline]
    pub(crate) fn note(&self, start: Instant, now: Instant) -> bool {
        let nanos = now.saturating_duration_since(start).as_nanos() as u64;
        self.0.fetch_max(nanos.max(NEVER + 1), Ordering::AcqRel) != CLOSED
    }

    /// Passes its time on, when its route leaves the cache. A publisher may go on using that route.
    pub(crate) fn close(&self, successor: &Self) {
        let nanos = self.0.swap(CLOSED, Ordering::AcqRel);
        if nanos != CLOSED {
            successor.0.fetch_max(nanos, Ordering::AcqRel);
        }
    }

    pub(crate) fn get(&self, start: Instant) -> Option<Instant> {
        match self.0.load(Ordering::Acquire) {
            NEVER | CLOSED => None,
            nanos => Some(start + Duration::from_nanos(nanos)),
        }
    }
}
