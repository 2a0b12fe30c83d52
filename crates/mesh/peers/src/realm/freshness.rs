//! Tracks the members whose subscriptions and services may reach this node late. It takes the time as an argument.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;

/// A new subscription takes a moment to reach the other nodes. What it misses within this time is no gap.
const USUAL_DELAY: Duration = Duration::from_secs(1);

/// How long after a suspicion the changes of that time may still arrive.
const DOUBT: Duration = Duration::from_secs(5);

/// Each table has at most one entry per member.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The members whose state has not arrived since they came up, with the version that it had then.
    arriving: HashMap<PeerId, u64>,
    /// When each member was last suspected.
    doubted: HashMap<PeerId, Instant>,
}

impl Freshness {
    pub(crate) fn met(&mut self, peer: PeerId, version: u64) {
        self.arriving.insert(peer, version);
    }

    pub(crate) fn suspected(&mut self, peer: PeerId, now: Instant) {
        self.doubted.insert(peer, now);
    }

    /// Returns whether its state had arrived.
    pub(crate) fn gone(&mut self, peer: &PeerId) -> bool {
        self.doubted.remove(peer);
        self.arriving.remove(peer).is_none()
    }

    /// `held` gives the version of a member's state that has been applied. Returns those whose state has arrived now.
    pub(crate) fn applied(&mut self, held: impl Fn(&PeerId) -> u64) -> Vec<PeerId> {
        self.arriving.extract_if(|peer, version| held(peer) >= *version).map(|(peer, _)| peer).collect()
    }

    /// The age from which a subscription that arrives now was overlooked. `None` for a member in steady contact.
    pub(crate) fn late_after(&self, peer: &PeerId, now: Instant) -> Option<Duration> {
        if self.arriving.contains_key(peer) {
            return Some(Duration::ZERO);
        }

        self.doubted.get(peer).is_some_and(|at| now < *at + DOUBT).then_some(USUAL_DELAY)
    }
}
