//! Whether this node has met its realm. Reports, lookups and calls to all providers go by this one state.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Instant;

use sinew_pubsub::RealmInterest;
use sinew_services::find::Unseen;
use sinew_wire::PeerId;

/// The other programs on this host that share a meeting port with this node.
pub trait LocalNodes: Debug + Send + Sync {
    /// The nodes that are running, without the holder of the port.
    fn list(&self) -> Vec<PeerId>;

    /// Whether one of the nodes that were running at the start has yet to become a member.
    fn are_awaited(&self) -> bool;
}

/// How far a node has got in meeting its realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node was set up to join a realm, and has not reached it. Or it is still searching its host or its network.
    Searching,
    /// The node is a host of its own invite, and the other hosts are silent. They may be cut off, but they may also be
    /// this node's own addresses behind a NAT, so the doubt ends at this time.
    MayBeCutOff(Instant),
    /// The node has reached its realm, and is still learning of the members, their subscriptions and their services.
    CatchingUp,
    /// The node has met its realm, or is alone by design. Members that come later make their own clients wait.
    Met,
}

/// What the standing depends on.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Facts {
    /// The seeds or the invite name another node, and no member leads there.
    pub(crate) lacks_realm: bool,
    /// Another program on this host is running and is no member yet, or the search by multicast DNS is not over.
    pub(crate) lacks_nearby_node: bool,
    pub(crate) has_members: bool,
    /// The list of members or the state of a member is on its way.
    pub(crate) is_learning: bool,
    /// Until when silent hosts of the invite are a reason for doubt.
    pub(crate) doubt_until: Option<Instant>,
}

impl Standing {
    pub(crate) const fn of(facts: Facts) -> Self {
        match facts {
            Facts { lacks_realm: true, .. } | Facts { lacks_nearby_node: true, has_members: false, .. } => {
                Self::Searching
            }
            Facts { is_learning: true, .. } | Facts { lacks_nearby_node: true, .. } => Self::CatchingUp,
            Facts { doubt_until: Some(until), has_members: false, .. } => Self::MayBeCutOff(until),
            Facts { .. } => Self::Met,
        }
    }

    /// What it means for the reports of publishers.
    pub(crate) const fn interest(self) -> RealmInterest {
        match self {
            Self::Searching | Self::MayBeCutOff(_) => RealmInterest::Unknown,
            Self::CatchingUp => RealmInterest::Arriving,
            Self::Met => RealmInterest::Known,
        }
    }

    /// What it means for lookups and calls: why this node stands for the nodes that it has not met.
    pub(crate) const fn unseen(self) -> Option<Unseen> {
        match self {
            Self::Searching => Some(Unseen::Joining),
            Self::MayBeCutOff(until) => Some(Unseen::Away { services: BTreeSet::new(), unknown_until: Some(until) }),
            Self::CatchingUp => Some(Unseen::CatchingUp),
            Self::Met => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_met_its_realm_only_if_it_lacks_nothing() {
        for bits in 0..32 {
            let bit = |index: u8| bits & (1 << index) != 0;
            let facts = Facts {
                lacks_realm: bit(0),
                lacks_nearby_node: bit(1),
                is_learning: bit(2),
                has_members: bit(3),
                doubt_until: bit(4).then(Instant::now),
            };

            let lacks_something = bit(0) || bit(1) || bit(2) || (bit(4) && !bit(3));
            let standing = Standing::of(facts);
            assert_eq!(standing == Standing::Met, !lacks_something, "{facts:?}");
            assert_eq!(standing.unseen().is_some(), lacks_something, "{facts:?}");
            assert_eq!(standing.interest() != RealmInterest::Known, lacks_something, "{facts:?}");
        }
    }
}
