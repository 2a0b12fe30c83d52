//! Keeps a leaf from having two sessions in one hub, which would deliver its messages twice.
//!
//! Each session's node subscribes to a topic named after the leaf. A new session waits until the realm knows that
//! subscription, so of two that begin at once, at least one sees the other. It starts when it has no rival left.

/// A session, and the leaf's process that has asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claimant {
    /// A random number.
    pub session: u64,
    /// Tells a leaf that dials again from its clone.
    pub process: u64,
}

/// What a new session should do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bid {
    /// Carry traffic.
    Start,
    /// Tell the rivals of itself, and look again.
    Announce,
    /// Refuse the leaf.
    GiveUp,
}

impl Claimant {
    /// For a new session, given the leaf's other sessions in the realm, and those of them that have announced themselves.
    pub fn bid(self, rivals: u64, announced: &[Self]) -> Bid {
        match rivals {
            0 => Bid::Start,
            _ if announced.iter().any(|other| other.session < self.session) => Bid::GiveUp,
            _ => Bid::Announce,
        }
    }

    /// Whether a running session ends for the announced ones. If not, it should check that its leaf still answers.
    pub fn gives_way(self, announced: &[Self], is_connected: bool) -> bool {
        !is_connected || announced.iter().any(|other| other.process == self.process)
    }
}
