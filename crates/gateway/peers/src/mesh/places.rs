//! Where the nodes of the realm are, as far as their records tell.

use std::net::IpAddr;

use sinew_membership::NodeInfo;
use sinew_overlay::Rank;
use sinew_wire::PeerId;

use super::Mesh;
use crate::realm::anchors;

/// Where a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Whether all members can dial the node, as far as is known. In a realm within one network, that holds for all nodes.
    pub is_public: bool,
    /// The public address of the NAT that the node is behind. Nodes with the same router share a site. A node that has
    /// met only nodes of its own site does not name it.
    pub router: Option<IpAddr>,
}

impl Mesh {
    /// The places of this node and of the live members, with this node first. It reads the records of all members.
    pub fn places(&self) -> Vec<(PeerId, Place)> {
        let own = self.own_info();
        let records = self.records();
        let nodes = || std::iter::once(&own).chain(records.iter().map(|record| &record.info));

        // A private address is good enough unless the realm spans several networks.
        let has_websockets = self.context.overlay.peers().iter().any(anchors::is_on_websocket);
        let is_spread = has_websockets || nodes().any(|info| anchors::router(info).is_some());
        let worst = if is_spread { Rank::Public } else { Rank::Local };

        let place = |info| Place { is_public: anchors::rank(info) <= worst, router: anchors::router(info) };
        nodes().map(|info| (info.peer, place(info))).collect()
    }

    /// The tags and the mesh addresses of this node's next record.
    fn own_info(&self) -> NodeInfo {
        let context = &self.context;
        let mut own_tags = context.tags.borrow().clone();
        anchors::describe_place(context, &context.overlay.status(), &mut own_tags);

        NodeInfo {
            peer: context.peer,
            epoch: context.epoch(),
            data: own_tags.after(Vec::new()),
            mesh: context.overlay.listen_addresses(),
            region: String::new(),
            features: 0,
        }
    }
}
