//! Chooses the addresses that this node advertises. This does no I/O.

use std::net::IpAddr;

use hashbrown::HashSet;
use libp2p::Multiaddr;

use crate::address;

/// The most addresses to advertise, and their bytes. The rest of an identify message has less than 2,048 bytes.
const ADDRESSES: usize = 16;
const BYTES: usize = 1_800;

/// How many of them may lead through one relay, which has as many addresses as its host.
const PER_RELAY: usize = 4;

/// The most addresses of this host that always have a place: QUIC and TCP, on two ports.
const LOCAL: usize = 4;

/// Maximum number of mapped addresses. The oldest is dropped.
const MAPPED: usize = 4;

/// The same for confirmed ones. A router may get an earlier address again, which AutoNAT would not test anew.
const CONFIRMED: usize = 32;

/// What peers have told this node about its addresses.
#[derive(Default)]
pub(super) struct OwnAddresses {
    /// The addresses of this host at which a peer has seen it.
    seen: HashSet<IpAddr>,
    /// Addresses of a router at which a peer has dialled it. AutoNAT tests only through connections that this node has
    /// opened, and the first node of a realm may have none.
    mapped: Vec<Multiaddr>,
    /// Addresses of a router that have passed a test of AutoNAT, the newest first.
    confirmed: Vec<Multiaddr>,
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

    pub(super) fn confirmed(&mut self, at: Multiaddr) {
        self.confirmed.retain(|known| *known != at);
        self.confirmed.insert(0, at);
        self.confirmed.truncate(CONFIRMED);
    }

    pub(super) fn has_outer_ones(&self) -> bool {
        !self.confirmed.is_empty() || !self.mapped.is_empty()
    }

    /// The addresses to advertise, the most promising first. `is_current` says whether a router still has an address.
    pub(super) fn advertised(
        &self,
        mut listening: Vec<Multiaddr>,
        configured: &HashSet<Multiaddr>,
        is_current: impl Fn(IpAddr) -> bool,
    ) -> Vec<Multiaddr> {
        let mut configured: Vec<&Multiaddr> = configured.iter().filter(|one| !listening.contains(one)).collect();
        configured.sort();
        let outer = self.confirmed.iter().chain(&self.mapped).filter(|one| address::ip(one).is_none_or(&is_current));

        // A host can have many bridges and IPv6 addresses, which must not crowd out the others.
        let rank = |ip: IpAddr| (ip.is_loopback(), is_like_a_bridge(ip), !self.seen.contains(&ip), ip.is_ipv6());
        listening.sort_by_cached_key(|one| (!address::is_relayed(one), address::ip(one).map(rank), one.clone()));

        let mut candidates: Vec<&Multiaddr> = configured.iter().copied().chain(outer).chain(&listening).collect();
        candidates.retain(|one| !address::is_local_only(one));
        let only_loopback = candidates.iter().all(|one| address::is_relayed(one) || address::is_loopback(one));
        candidates.retain(|one| only_loopback || address::is_relayed(one) || !address::is_loopback(one));

        // These have a place whatever the number of the others: the local network, and one through each relay.
        let (relayed, own): (Vec<_>, Vec<_>) =
            listening.iter().filter(|one| candidates.contains(one)).partition(|one| address::is_relayed(one));
        let local = own.iter().filter(|one| address::ip(one) == address::ip(own[0])).take(LOCAL);
        let mut relays = HashSet::new();
        let one_for_each_relay = relayed.iter().filter(|one| relays.insert(address::relay_of(one)));

        let mut chosen = within_limits(local.chain(one_for_each_relay).chain(&candidates).copied());
        let place = |one: &Multiaddr| candidates.iter().position(|candidate| *candidate == one);
        chosen.sort_by_cached_key(|one| (address::is_relayed(one), !address::is_quic(one), place(one)));
        chosen
    }
}

fn within_limits<'a>(by_priority: impl Iterator<Item = &'a Multiaddr>) -> Vec<Multiaddr> {
    let mut chosen: Vec<Multiaddr> = Vec::new();
    for one in by_priority {
        let relay = address::relay_of(one);
        let through_relay = chosen.iter().filter(|other| relay.is_some() && address::relay_of(other) == relay).count();
        let bytes = one.len() + chosen.iter().map(Multiaddr::len).sum::<usize>();

        if chosen.len() < ADDRESSES && bytes <= BYTES && through_relay < PER_RELAY && !chosen.contains(one) {
            chosen.push(one.clone());
        }
    }
    chosen
}

/// Docker, Podman, libvirt and Kubernetes all give the host the first address of each private network that they make.
fn is_like_a_bridge(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() && ip.octets()[3] == 1,
        IpAddr::V6(ip) => ip.is_unique_local() && ip.segments()[7] == 1,
    }
}

#[cfg(test)]
mod tests {
    use libp2p::PeerId;

    use super::*;

    fn at(host: &str) -> [Multiaddr; 2] {
        [format!("{host}/udp/4500/quic-v1"), format!("{host}/tcp/4500")].map(|text| text.parse().unwrap())
    }

    #[test]
    fn the_list_is_short_and_keeps_the_local_network_and_each_relay() {
        let relays = [PeerId::random(), PeerId::random()];
        let circuit = |relay: &PeerId, host| format!("/ip4/203.0.113.{host}/tcp/4500/p2p/{relay}/p2p-circuit");
        let circuits = relays.iter().flat_map(|relay| (1..20).map(move |host| circuit(relay, host).parse().unwrap()));
        let bridges = (0..80).flat_map(|bridge| at(&format!("/ip4/172.16.{bridge}.1")));
        let listening: Vec<_> = bridges.chain(circuits).chain(at("/ip4/192.168.1.7")).collect();
        let configured: HashSet<_> = (0..20).flat_map(|name| at(&format!("/dns/{name:0>200}.example"))).collect();

        let chosen = OwnAddresses::default().advertised(listening, &configured, |_| true);
        assert!(chosen.len() <= ADDRESSES && chosen.iter().map(Multiaddr::len).sum::<usize>() <= BYTES);
        assert!(at("/ip4/192.168.1.7").iter().all(|local| chosen.contains(local)));
        assert!(relays.iter().all(|relay| chosen.iter().any(|one| address::relay_of(one) == Some(*relay))));
        assert!(configured.contains(&chosen[0]));
    }

    #[test]
    fn only_the_current_address_of_a_router_is_advertised() {
        let mut own = OwnAddresses::default();
        (1..25).flat_map(|day| at(&format!("/ip4/203.0.113.{day}"))).for_each(|outer| own.confirmed(outer));

        let is_current = |ip: IpAddr| ip == IpAddr::from([203, 0, 113, 20]);
        let chosen = own.advertised(at("/ip4/192.168.1.7").into(), &HashSet::new(), is_current);
        let ([outer_quic, outer_tcp], [quic, tcp]) = (at("/ip4/203.0.113.20"), at("/ip4/192.168.1.7"));
        assert_eq!(chosen, [outer_quic, quic, outer_tcp, tcp]);
    }
}
