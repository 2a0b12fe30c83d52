//! Where this node and its members are.

use std::collections::HashMap;
use std::net::IpAddr;

use sinew_join::direct_ip;
use sinew_replica::NodeLocation;
use sinew_wire::PeerId;

use crate::realm::Others;

/// This node and the members that are up.
pub(crate) fn of(Others { overlay, mesh, .. }: &Others, own: PeerId) -> Vec<NodeLocation> {
    let connected = overlay.peers();
    let connected: HashMap<_, _> = connected.iter().map(|peer| (peer.peer, &peer.addresses)).collect();
    let listed: HashMap<_, _> = mesh.peers().into_iter().map(|peer| (peer.info.peer, peer.info.mesh)).collect();

    // A proxy also connects from a private address, but the member does not list that address as its own.
    let is_nearby = |node: &PeerId| {
        let Some((connected, listed)) = connected.get(node).zip(listed.get(node)) else { return false };
        let is_own = |ip: IpAddr| listed.iter().any(|address| direct_ip(address) == Some(ip));
        connected.iter().filter_map(|address| direct_ip(address)).any(|ip| is_private(ip) && is_own(ip))
    };

    let location = |(node, place): (PeerId, sinew_peers::Place)| NodeLocation {
        node,
        is_public: place.is_public,
        router: place.router,
        is_nearby: node == own || is_nearby(&node),
    };
    mesh.places().into_iter().map(location).collect()
}

const fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_link_local() || ip.is_loopback(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local() || ip.is_loopback(),
    }
}
