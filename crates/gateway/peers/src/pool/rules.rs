//! Decides which of two links between the same nodes stays. Both nodes must reach the same answer.

use std::time::Duration;

use sinew_overlay::SIMULTANEOUS;
use sinew_wire::PeerId;

/// What this node already has when the peer's hello arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Present {
    /// No link, or a dial that has not sent its hello yet.
    Nothing,
    /// A dial of ours has said hello to the peer.
    SaidHello,
    /// There is a link.
    Up {
        /// We had dialled it.
        dialled: bool,
        /// How long ago.
        age: Duration,
    },
}

/// Whether the peer's new link replaces what is present. Of two simultaneous dials, the one from the smaller peer id
/// wins.
pub(super) fn takes(ours: &PeerId, peer: &PeerId, present: Present) -> bool {
    match present {
        Present::Nothing => true,
        Present::SaidHello => peer < ours,
        // A peer that dials a second time has lost its first link.
        Present::Up { dialled: false, .. } => true,
        Present::Up { dialled: true, age } => age >= SIMULTANEOUS || peer < ours,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(byte: u8) -> PeerId {
        PeerId::from_public_key([byte; 32])
    }

    #[test]
    fn exactly_one_of_two_simultaneous_dials_wins() {
        let (small, large) = (peer(1), peer(2));
        let young = Duration::from_millis(10);
        // The result must not depend on how far each dial has got when the other's hello arrives.
        for at_small in [Present::SaidHello, Present::Up { dialled: true, age: young }] {
            for at_large in [Present::SaidHello, Present::Up { dialled: true, age: young }] {
                assert!(!takes(&small, &large, at_small), "the one of the larger peer goes: {at_small:?}");
                assert!(takes(&large, &small, at_large), "the one of the smaller peer stays: {at_large:?}");
            }
        }
    }

    #[test]
    fn a_peer_that_dials_again_replaces_its_link() {
        let (small, large) = (peer(1), peer(2));
        for (ours, theirs) in [(&small, &large), (&large, &small)] {
            assert!(takes(ours, theirs, Present::Nothing));
            assert!(takes(ours, theirs, Present::Up { dialled: false, age: Duration::ZERO }));
            assert!(takes(ours, theirs, Present::Up { dialled: true, age: SIMULTANEOUS }));
        }
    }
}
