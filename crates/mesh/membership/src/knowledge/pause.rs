//! A node that was paused does not trust what it knew, until it has compared that with its neighbours.

use std::time::Instant;

use sinew_wire::PeerId;

use super::facts::Knowledge;

impl Knowledge {
    /// The membership task will run again by this time, unless the node is paused. After a pause, a lookup may run before
    /// that task does, so each result checks the time itself. `None` if there is nobody whose news the node could miss.
    pub const fn trust_until(&mut self, until: Option<Instant>) {
        self.trusted_until = until;
    }

    /// The node has found that it was paused.
    pub const fn paused(&mut self) {
        self.is_rechecking = true;
    }

    /// The node has the current records again. The members that are `behind` have announced changes that have not arrived.
    pub fn rechecked(&mut self, behind: impl Iterator<Item = (PeerId, u64)>) {
        self.is_rechecking = false;
        self.arrivals += 1;
        self.arriving.extend(behind.filter(|(peer, _)| self.up.contains_key(peer)));
    }

    /// Whether the node was paused, and has yet to learn what has changed meanwhile.
    pub fn was_paused(&self, now: Instant) -> bool {
        self.is_rechecking || self.trusted_until.is_some_and(|until| until < now)
    }
}
