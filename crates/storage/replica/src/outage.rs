//! Follows whether this node reaches a leader, and so whether its clients would be better off elsewhere.

use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use crate::network::Peer;

/// A time in which the realm has a store, and this node knows no leader of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    /// When it began.
    pub since: Instant,
    /// Whether other nodes may have a leader. They don't if the missing replicas are known to have drained.
    pub may_be_cut_off: bool,
}

impl Outage {
    /// A shorter one is probably an election, which all nodes go through together.
    pub const GRACE: Duration = Duration::from_secs(3);
}

/// A member that drains leaves the realm's list, while one that fails stays in it.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    up: Vec<PeerId>,
    was_drain: bool,
}

impl Departures {
    /// Takes the listed members that have a replica. Returns whether those that are missing have drained.
    pub(crate) fn follow(&mut self, listed: &[Peer]) -> bool {
        let up: Vec<_> = listed.iter().filter(|peer| peer.up).map(|peer| peer.node).collect();
        if up.iter().any(|node| !self.up.contains(node)) {
            self.was_drain = false;
        }

        let has_lost_one = self.up.iter().any(|node| !up.contains(node));
        self.was_drain = (self.was_drain || has_lost_one) && up.len() == listed.len();
        self.up = up;
        self.was_drain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step lists the members, with a capital letter for one that is up.
    fn have_drained(steps: &[&str]) -> bool {
        let peer = |letter: u8| Peer {
            node: PeerId::from_public_key([letter.to_ascii_lowercase(); 32]),
            name: String::new(),
            up: letter.is_ascii_uppercase(),
        };
        let mut departures = Departures::default();
        steps.iter().fold(false, |_, step| departures.follow(&step.bytes().map(peer).collect::<Vec<_>>()))
    }

    #[test]
    fn only_a_drain_that_was_seen_explains_an_outage() {
        assert!(have_drained(&["AB", "A", "", ""]));
        assert!(!have_drained(&[""]), "after a restart nothing is known");
        assert!(!have_drained(&["AB", "ab", ""]), "failed members are forgotten in the end");
        assert!(!have_drained(&["AB", "A", "a"]));
        assert!(!have_drained(&["AB", "A", "AB"]));
    }
}
