//! Tracks the members whose subscriptions and services may reach this node late. It takes the time as an argument.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;

/// A new subscription takes a moment to reach the other nodes. What it misses within this time is no gap.
const USUAL_DELAY: Duration = Duration::from_secs(1);

/// How long after a suspicion the changes of that time may still arrive.
const DOUBT: Duration = Duration::from_secs(5);

/// An exchange that has brought nothing for this long is stuck, perhaps on a node that has crashed.
const STUCK: Duration = Duration::from_secs(2);

/// Each table has at most one entry per member.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The members whose state has not arrived since they came up, with the version that it had then.
    arriving: HashMap<PeerId, u64>,
    /// The members that failed before their state arrived, and until when that is a reason for doubt.
    missed: HashMap<PeerId, Instant>,
    /// When each member was last suspected.
    doubted: HashMap<PeerId, Instant>,
    /// When this node last met another, or got a part of the state that it lacks.
    progressed: Option<Instant>,
}

impl Freshness {
    pub(crate) const fn connected(&mut self, now: Instant) {
        self.progressed = Some(now);
    }

    pub(crate) fn met(&mut self, peer: PeerId, version: u64, now: Instant) {
        self.arriving.insert(peer, version);
        self.missed.remove(&peer);
        self.progressed = Some(now);
    }

    pub(crate) fn changed(&mut self, peer: &PeerId, now: Instant) {
        if self.arriving.contains_key(peer) {
            self.progressed = Some(now);
        }
    }

    /// Until when more members or more of their state can be expected. `is_asking`: a request awaits its response.
    pub(crate) fn expected_until(&self, is_asking: bool, slowness: u32) -> Option<Instant> {
        let progressed = self.progressed.filter(|_| is_asking || !self.arriving.is_empty())?;
        Some(progressed + STUCK * slowness)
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

    pub(crate) fn lacks_state(&self) -> bool {
        !self.arriving.is_empty()
    }

    pub(crate) fn missed(&mut self, peer: PeerId, until: Instant) {
        self.missed.insert(peer, until);
    }

    /// Whether most members have failed before their state arrived. Then they are probably running, and this node was cut
    /// off while it joined.
    pub(crate) fn has_missed_most(&mut self, live_members: usize, now: Instant) -> bool {
        self.missed.retain(|_, until| now < *until);
        self.missed.len() > live_members
    }

    /// The age from which a subscription that arrives now was overlooked. `None` for a member in steady contact.
    pub(crate) fn late_after(&self, peer: &PeerId, now: Instant) -> Option<Duration> {
        if self.arriving.contains_key(peer) {
            return Some(Duration::ZERO);
        }

        self.doubted.get(peer).is_some_and(|at| now < *at + DOUBT).then_some(USUAL_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_loses_most_members_before_their_state_arrives_has_doubts() {
        let peers = [1, 2].map(|key| PeerId::from_public_key([key; 32]));
        let now = Instant::now();

        let mut freshness = Freshness::default();
        peers.iter().for_each(|peer| freshness.missed(*peer, now + DOUBT));
        assert!(freshness.has_missed_most(1, now) && !freshness.has_missed_most(2, now));

        freshness.met(peers[0], 1, now);
        assert!(!freshness.has_missed_most(1, now));
        assert!(!freshness.has_missed_most(0, now + DOUBT));
    }

    #[test]
    fn state_is_expected_only_while_the_missing_part_keeps_arriving() {
        let slow = PeerId::from_public_key([1; 32]);
        let known = PeerId::from_public_key([2; 32]);
        let start = Instant::now();
        let later = start + STUCK / 2;

        let mut freshness = Freshness::default();
        freshness.met(slow, 7, start);
        freshness.changed(&known, later);
        assert_eq!(freshness.expected_until(false, 1), Some(start + STUCK));

        freshness.changed(&slow, later);
        assert_eq!(freshness.expected_until(false, 3), Some(later + 3 * STUCK));

        freshness.applied(|_| 7);
        assert_eq!(freshness.expected_until(false, 1), None);
        assert_eq!(freshness.expected_until(true, 1), Some(later + STUCK));
    }
}
