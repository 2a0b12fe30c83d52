//! Tells servers from laptops, and the sites of a realm apart, when nodes are chosen for replicas.
//!
//! A site is a local network behind one router. The round trip does not show it, because a laptop may be near today.

use std::net::IpAddr;

use sinew_wire::PeerId;

use super::calls::Info;
use crate::consensus::members::DEFAULT_REPLICAS;
use crate::network::NodeLocation;
use crate::shared::{Offer, Shared};

/// How good a node's location is for the first replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// It is alone behind its NAT, like a laptop or a phone, in a realm that has a public node.
    Lone,
    /// It cannot be dialled, and its site is not known.
    Unknown,
    Ordinary,
    Public,
}

#[derive(Debug)]
struct Node {
    location: NodeLocation,
    host: String,
    is_willing: bool,
}

/// The realm as this node sees it.
#[derive(Debug)]
pub(super) struct Sites {
    /// This node comes first.
    nodes: Vec<Node>,
    has_public: bool,
    /// This node's site is the whole realm, or could hold all replicas by itself. Then no other site is preferred.
    is_own_site_enough: bool,
}

impl Sites {
    /// `others` are the members that have answered.
    pub(super) fn of<'a>(shared: &Shared, own: &'a Info, others: impl Iterator<Item = (PeerId, &'a Info)>) -> Self {
        let locations = shared.locations();
        let node = |(node, info): (PeerId, &Info)| {
            let location = *locations.iter().find(|location| location.node == node)?;
            let is_willing = info.offer == Offer::Auto && info.obstacle(shared).is_none();
            Some(Node { location, host: info.host.clone(), is_willing })
        };
        let nodes: Vec<_> = [(shared.config.node, own)].into_iter().chain(others).filter_map(node).collect();

        let is_at_own_site = |node: &&Node| node.location.shares_site(&nodes[0].location);
        let willing_here = nodes.iter().filter(is_at_own_site).filter(|node| node.is_willing).count();
        let is_one_site = nodes.iter().all(|node| is_at_own_site(&node));
        let is_own_site_enough = is_one_site || willing_here >= DEFAULT_REPLICAS.into();
        Self { has_public: locations.iter().any(|location| location.is_public), is_own_site_enough, nodes }
    }

    pub(super) fn rank(&self, node: PeerId) -> Rank {
        let Some(node) = self.find(node) else { return Rank::Ordinary };
        let NodeLocation { is_public, router, is_nearby, .. } = node.location;

        if self.has_public && !is_public && router.is_some() && !self.has_company(node) {
            Rank::Lone
        } else if self.is_own_site_enough {
            Rank::Ordinary
        } else if is_public {
            Rank::Public
        } else if router.is_some() || is_nearby {
            Rank::Ordinary
        } else {
            Rank::Unknown
        }
    }

    /// The router of a node, if the replicas are to be spread over the sites.
    pub(super) fn router(&self, node: PeerId) -> Option<IpAddr> {
        self.find(node).filter(|_| !self.is_own_site_enough)?.location.router
    }

    fn find(&self, node: PeerId) -> Option<&Node> {
        self.nodes.iter().find(|other| other.location.node == node)
    }

    /// A program with an embedded node travels with its laptop, so it is no company.
    fn has_company(&self, node: &Node) -> bool {
        let others = self.nodes.iter().filter(|other| other.location.node != node.location.node);
        let mut neighbours = others.filter(|other| other.location.shares_site(&node.location));
        neighbours.any(|other| other.host != node.host || other.is_willing)
    }
}
