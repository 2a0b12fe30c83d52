//! Notices when the addresses that a node joins by have outlived their machines.

use std::net::IpAddr;

use sinew_join::{direct_ip, silent_addresses};
use sinew_link::Address;

use crate::realm::Others;

/// Whether the node has members, although neither its invite nor its bootstrap addresses lead to the realm any more.
///
/// The node itself does not suffer, because it remembers its members. A new node with the same settings finds nobody.
/// Silence alone does not show that, because an address may be unreachable only from here.
pub(crate) fn are_outdated(Others { overlay, mesh, access, .. }: &Others) -> bool {
    let hosts = access.invitation.hosts();
    let seeds = overlay.status().bootstrap;
    if mesh.peer_count() == 0 || mesh.is_cut_off() || (hosts.count == 0 && seeds.is_empty()) {
        return false;
    }

    let missing = mesh.missing();
    let may_be_running = |node| mesh.is_member(node) || missing.iter().any(|member| member.node == *node);
    if hosts.includes_own || hosts.answered.iter().any(may_be_running) {
        return false;
    }

    let members: Vec<_> = mesh.peers().into_iter().flat_map(|peer| peer.info.mesh).collect();
    if silent_addresses(&seeds, &members).len() < seeds.len() {
        return false;
    }

    // Many routers forward a port only from outside, and a private address is silent everywhere else.
    let places = mesh.places();
    let routers = places.iter().filter_map(|(_, place)| place.router);
    let in_use: Vec<_> = members.iter().filter_map(|address| direct_ip(address)).chain(routers).collect();

    let silent_hosts = hosts.silent.iter().filter_map(|address| ip_of(address));
    let mut silent = silent_hosts.chain(seeds.iter().filter_map(|seed| direct_ip(&seed.address)));
    if silent.any(|ip| !ip.is_loopback() && in_use.contains(&ip)) {
        return false;
    }

    // A bootstrap address with a host name may stand for this node's own router.
    let own_router = places.first().and_then(|(_, place)| place.router);
    let is_forwarded = own_router.is_some() && places.iter().any(|(_, it)| it.is_public && it.router == own_router);
    !(is_forwarded && seeds.iter().any(|seed| direct_ip(&seed.address).is_none()))
}

fn ip_of(url: &str) -> Option<IpAddr> {
    let (Address::Quic { host, .. } | Address::Tls { host, .. }) = url.parse().ok()? else { return None };
    host.parse().ok()
}
