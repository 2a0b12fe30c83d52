//! Keeps the members of a realm from dialling one member on a thin link all at once.
//!
//! Each dialler has a budget of its own, and cannot see the others. So it waits for a random part of the time that all
//! of them would need together. This does no I/O.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use lru::LruCache;
use sinew_wire::PeerId;

/// A member that is evicted is dialled like a new one.
const MAX_PEERS: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// The time for each member of a large realm to dial one that has returned. Its link may well be fast.
const RETURN_SHARE: Duration = Duration::from_millis(150);
const LONGEST_RETURN: Duration = Duration::from_secs(3);

/// The time for each member to dial one whose link is congested. It doubles with each further failure.
const CONGESTED_SHARE: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(45);

/// For this long after a sign of congestion, any failure counts as another sign.
const CONGESTED: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct History {
    was_lost: bool,
    failures: u32,
    congested_at: Option<Instant>,
    not_before: Option<Instant>,
}

pub(crate) struct Crowds(LruCache<PeerId, History>);

impl Default for Crowds {
    fn default() -> Self {
        // A cache with a capacity would allocate all of it at once.
        let mut peers = LruCache::unbounded();
        peers.resize(MAX_PEERS);
        Self(peers)
    }
}

impl Crowds {
    pub(crate) fn member_failed(&mut self, peer: PeerId) {
        self.0.get_or_insert_mut(peer, History::default).was_lost = true;
    }

    /// How long a dial has to wait. `members` is how many others may be dialling too.
    pub(crate) fn pause(&mut self, peer: PeerId, members: u32, is_large: bool, now: Instant) -> Duration {
        let Some(history) = self.0.get_mut(&peer) else { return Duration::ZERO };
        let congested = history.not_before.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));

        if std::mem::take(&mut history.was_lost) && is_large {
            return congested.max(part_of(LONGEST_RETURN.min(RETURN_SHARE * members)));
        }
        congested
    }

    pub(crate) fn is_congested(&self, peer: &PeerId, now: Instant) -> bool {
        self.0.peek(peer).and_then(|history| history.congested_at).is_some_and(|at| now < at + CONGESTED)
    }

    /// `was_slow` means that the member has answered, but slowly. Silence alone is no sign of congestion.
    pub(crate) fn dial_failed(&mut self, peer: PeerId, was_slow: bool, members: u32, now: Instant) {
        if !was_slow && !self.is_congested(&peer, now) {
            return;
        }

        let history = self.0.get_or_insert_mut(peer, History::default);
        history.failures = history.failures.saturating_add(1);
        if was_slow {
            history.congested_at = Some(now);
        }

        let others = members.saturating_sub(1);
        history.not_before =
            Some(now + part_of(sinew_core::backoff(CONGESTED_SHARE * others, history.failures, LONGEST)));
    }

    pub(crate) fn linked(&mut self, peer: PeerId, was_slow: bool, now: Instant) {
        if was_slow {
            self.0.put(peer, History { congested_at: Some(now), ..History::default() });
        } else {
            self.0.pop(&peer);
        }
    }
}

fn part_of(time: Duration) -> Duration {
    time.mul_f64(rand::random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_answers_make_a_dial_wait() {
        let now = Instant::now();
        let peer = PeerId::from_public_key([1; 32]);
        let mut crowds = Crowds::default();

        crowds.dial_failed(peer, false, 24, now);
        assert_eq!(crowds.pause(peer, 24, true, now), Duration::ZERO);

        crowds.dial_failed(peer, true, 24, now);
        assert!(crowds.pause(peer, 24, true, now) > Duration::ZERO);
        assert_eq!(crowds.pause(peer, 24, true, now + LONGEST), Duration::ZERO);

        crowds.linked(peer, false, now);
        assert!(!crowds.is_congested(&peer, now));
    }
}
