//! Chooses the addresses that this node advertises. This does no I/O.

use std::net::IpAddr;

use hashbrown::HashSet;
use libp2p::Multiaddr;

use crate::address;

/// Maximum number of addresses to advertise.
const ADDRESSES: usize = 16;

/// How many of them may lead through one relay, which has as many addresses as its host.
const PER_RELAY: usize = 4;

/// Maximum number of mapped addresses. The oldest is dropped.
const MAPPED: usize = 4;

/// What peers have told this node about its addresses.
#[derive(Default)]
pub(super) struct OwnAddresses {
    /// The addresses of this host at which a peer has seen it.
    seen: HashSet<IpAddr>,
    /// Addresses of a router at which a peer has dialled it. AutoNAT tests only through connections that this node has
    /// opened, and the first node of a realm may have none.
    mapped: Vec<Multiaddr>,
}

impl OwnAddresses {
    /// Notes where a peer sees this node. `unaided` means that it got through by dialling, without a punched hole.
    /// Returns whether that is news.
    pub(super) fn observed(&mut self, at: &Multiaddr, unaided: bool, own: &HashSet<IpAddr>) -> bool {
        let Some(ip) = address::ip(at).filter(|ip| !ip.is_loopback()) else { return false };

        if own.contains(&ip) {
            self.seen.retain(|ip| own.contains(ip));
            return self.seen.insert(ip);
        }

        let is_new = unaided && !self.mapped.contains(at);
        if is_new {
            self.mapped.insert(0, at.clone());
            self.mapped.truncate(MAPPED);
        }
        is_new
    }

    /// The addresses to advertise, the most promising first.
    pub(super) fn advertised(&self, mut listening: Vec<Multiaddr>, external: &HashSet<Multiaddr>) -> Vec<Multiaddr> {
        let mut outer: Vec<Multiaddr> = external.iter().filter(|one| !listening.contains(one)).cloned().collect();
        outer.sort();
        outer.extend(self.mapped.iter().cloned());

        // A host can have many bridges and IPv6 addresses, which must not crowd out the others.
        let rank = |ip: IpAddr| (ip.is_loopback(), is_like_a_bridge(ip), !self.seen.contains(&ip), ip.is_ipv6());
        listening.sort_by_cached_key(|one| (!address::is_relayed(one), address::ip(one).map(rank), one.clone()));

        let candidates = || outer.iter().chain(&listening);
        let only_loopback = candidates().filter(|one| !address::is_relayed(one)).all(address::is_loopback);

        let mut chosen: Vec<Multiaddr> = Vec::new();
        for one in candidates().filter(|one| !address::is_local_only(one)) {
            let is_useful = match address::relay_of(one) {
                None => only_loopback || !address::is_loopback(one),
                relay => chosen.iter().filter(|other| address::relay_of(other) == relay).count() < PER_RELAY,
            };
            if is_useful && chosen.len() < ADDRESSES && !chosen.contains(one) {
                chosen.push(one.clone());
            }
        }

        chosen.sort_by_key(|one| (address::is_relayed(one), !address::is_quic(one)));
        chosen
    }
}

/// Docker, Podman, libvirt and Kubernetes all give the host the first address of each private network that they make.
fn is_like_a_bridge(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() && ip.octets()[3] == 1,
        IpAddr::V6(ip) => ip.is_unique_local() && ip.segments()[7] == 1,
    }
}
