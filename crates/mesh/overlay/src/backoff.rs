//! Backoff for peers whose dials failed.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use lru::LruCache;
use rand::RngExt;
use sinew_wire::PeerId;

use crate::status::Unreached;

/// Maximum number of tracked peers. The oldest failure is forgotten first.
const PEERS: usize = 4096;

/// The first delay. It doubles with each failure.
const FIRST: Duration = Duration::from_millis(250);

/// Maximum delay during [`RECENT`]. The membership retries lost members every second, so a short partition is noticed
/// to have healed within a few seconds.
const LONGEST_IF_RECENT: Duration = Duration::from_secs(2);

/// How long after the first failure the shorter maximum applies.
const RECENT: Duration = Duration::from_secs(120);

/// Maximum delay after that.
const LONGEST: Duration = Duration::from_secs(15);

/// How long after its latest failure a peer is reported as unreached.
const REPORTED: Duration = Duration::from_secs(60);

/// How long after its latest failure a peer is forgotten. One that is still wanted is dialled far more often.
const KEPT: Duration = Duration::from_secs(600);

struct Failed {
    since: Instant,
    last: Instant,
    times: u32,
    until: Instant,
}

/// The peers that must not be dialled yet.
pub(crate) struct Backoff {
    failed: LruCache<PeerId, Failed>,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { failed: LruCache::new(const { NonZeroUsize::new(PEERS).unwrap() }) }
    }

    pub(crate) fn may_dial(&mut self, peer: &PeerId, now: Instant) -> bool {
        self.failed.peek(peer).is_none_or(|failed| failed.until <= now)
    }

    pub(crate) fn has_failed(&self, peer: &PeerId) -> bool {
        self.failed.contains(peer)
    }

    pub(crate) fn failed(&mut self, peer: PeerId, now: Instant) {
        let failed = self.failed.get_or_insert_mut(peer, || Failed { since: now, last: now, times: 0, until: now });
        failed.last = now;
        failed.times = failed.times.saturating_add(1);
        let max = if now.saturating_duration_since(failed.since) < RECENT { LONGEST_IF_RECENT } else { LONGEST };
        failed.until = now + jittered(FIRST, failed.times, max);
    }

    /// Makes the pause after the last failure of this peer as long as it can get.
    pub(crate) fn pause_longest(&mut self, peer: &PeerId) {
        if let Some(failed) = self.failed.peek_mut(peer) {
            failed.until = failed.last + jittered(LONGEST, 1, LONGEST);
        }
    }

    /// The peers whose latest failure is recent.
    pub(crate) fn recent(&self, now: Instant) -> impl Iterator<Item = Unreached> {
        let latest_first =
            self.failed.iter().take_while(move |(_, failed)| now.saturating_duration_since(failed.last) < REPORTED);
        latest_first.map(|(peer, failed)| Unreached { peer: *peer, since: failed.since, last: failed.last })
    }

    /// Forgets the peers that are no longer dialled.
    pub(crate) fn expire(&mut self, now: Instant) {
        while self.failed.peek_lru().is_some_and(|(_, failed)| now.saturating_duration_since(failed.last) >= KEPT) {
            self.failed.pop_lru();
        }
    }

    /// Ends all pauses, and lets them grow from the start.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        for (_, failed) in &mut self.failed {
            failed.times = 0;
            failed.until = now;
        }
    }

    pub(crate) fn succeeded(&mut self, peer: &PeerId) {
        self.failed.pop(peer);
    }
}

/// Limits the dials that this node makes to carry the detours of other nodes.
pub(crate) struct DialBudget {
    /// When the dials so far will have been earned.
    paid: Instant,
}

impl DialBudget {
    /// The time that earns one dial.
    const INTERVAL: Duration = Duration::from_secs(2);

    /// The dials that can be saved up.
    const BURST: u32 = 16;

    pub(crate) const fn new(now: Instant) -> Self {
        Self { paid: now }
    }

    /// Whether more than half is left.
    pub(crate) fn has_spare(&self, now: Instant) -> bool {
        self.paid < now + Self::INTERVAL * Self::BURST / 2
    }

    /// Takes a dial, if one is left.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        let paid = self.paid.max(now) + Self::INTERVAL;
        let is_covered = paid <= now + Self::INTERVAL * Self::BURST;
        if is_covered {
            self.paid = paid;
        }
        is_covered
    }
}

/// The delay after `times` failures: exponential from `first` up to `max`, then randomly reduced by up to a quarter.
pub(crate) fn jittered(first: Duration, times: u32, max: Duration) -> Duration {
    sinew_core::backoff(first, times, max).mul_f64(rand::rng().random_range(0.75..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_no_longer_dialled_is_forgotten() {
        let mut backoff = Backoff::new();
        let [wanted, departed] = [1, 2].map(|key| PeerId::from_public_key([key; 32]));
        let start = Instant::now();
        backoff.failed(wanted, start);
        backoff.failed(departed, start);
        backoff.failed(wanted, start + KEPT / 2);

        backoff.expire(start + KEPT);
        assert!(backoff.has_failed(&wanted) && !backoff.has_failed(&departed));
    }

    #[test]
    fn grows_to_its_bound_and_is_forgotten() {
        let (mut backoff, start) = (Backoff::new(), Instant::now());
        let peer = PeerId::from_public_key([7; 32]);
        let mut now = start;
        let mut dials = 0;
        while now < start + Duration::from_secs(60) {
            if backoff.may_dial(&peer, now) {
                dials += 1;
                backoff.failed(peer, now);
                assert!(
                    !backoff.may_dial(&peer, now + Duration::from_millis(150)),
                    "at least three quarters of 250 ms"
                );
                assert!(backoff.may_dial(&peer, now + LONGEST_IF_RECENT));
            }
            now += Duration::from_millis(50);
        }
        assert!((30..=45).contains(&dials), "{dials} dials in a minute");
        now = start + Duration::from_secs(600);
        backoff.failed(peer, now);
        assert!(!backoff.may_dial(&peer, now + Duration::from_secs(11)));
        backoff.succeeded(&peer);
        assert!(backoff.may_dial(&peer, now));
    }

    #[test]
    fn the_budget_allows_a_burst_and_then_a_dial_in_two_seconds() {
        let start = Instant::now();
        let mut budget = DialBudget::new(start);

        assert_eq!((0..100).filter(|_| budget.has_spare(start) && budget.take(start)).count(), 8);
        assert_eq!((0..100).filter(|_| budget.take(start)).count(), 8);
        assert_eq!((0..=600).filter(|tick| budget.take(start + Duration::from_millis(100 * tick))).count(), 30);
    }

    #[test]
    fn remembers_a_bounded_number() {
        let (mut backoff, now) = (Backoff::new(), Instant::now());
        for index in 0..2 * PEERS {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&index.to_le_bytes());
            backoff.failed(PeerId::from_public_key(key), now);
        }
        assert_eq!(backoff.failed.len(), PEERS);
    }
}
