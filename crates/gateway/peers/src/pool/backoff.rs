use std::hash::Hash;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use lru::LruCache;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// When each peer whose dial failed may be dialled again. At the bound, the oldest failure is forgotten.
#[derive(Debug)]
pub(super) struct Backoff<K: Hash + Eq> {
    failed: LruCache<K, Failed>,
    min: Duration,
    max: Duration,
    jitter: StdRng,
}

#[derive(Debug)]
struct Failed {
    times: u32,
    until: Instant,
}

impl<K: Hash + Eq + Clone> Backoff<K> {
    pub(super) fn new(bound: NonZeroUsize, min: Duration, max: Duration, seed: u64) -> Self {
        Self { failed: LruCache::new(bound), min, max, jitter: StdRng::seed_from_u64(seed) }
    }

    /// When this peer may be dialled again, if not now.
    pub(super) fn until(&self, key: &K, now: Instant) -> Option<Instant> {
        self.failed.peek(key).map(|failed| failed.until).filter(|until| *until > now)
    }

    /// Records a failure. The delay doubles up to the maximum. Jitter shortens it by up to half, so that peers that
    /// failed together are not dialled together.
    pub(super) fn failed(&mut self, key: &K, now: Instant) -> Instant {
        let times = self.failed.peek(key).map_or(0, |failed| failed.times).saturating_add(1);
        let full = sinew_core::backoff(self.min, times, self.max);
        let until = now + full.mul_f64(self.jitter.random_range(0.5..=1.0));
        self.failed.put(key.clone(), Failed { times, until });
        until
    }

    /// Resets the peer's backoff.
    pub(super) fn forget(&mut self, key: &K) {
        self.failed.pop(key);
    }
}
