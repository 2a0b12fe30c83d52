//! Sites, hosts and the paths between them. It reads no clock, and has only IPv4.
//!
//! A packet crosses the sender's link. If it leaves the site, it crosses that site's router and the way to the other
//! site, and then that site's router. Last, it crosses the receiver's link. Multicast reaches the hosts of one site.

mod link;
mod nat;
pub(crate) mod packet;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;

pub(crate) use self::link::Link;
use self::link::Pipe;
use self::nat::Nat;
pub(crate) use self::nat::NatKind;
use self::packet::{Packet, Protocol, Purpose};

pub(crate) type HostId = usize;
pub(crate) type SiteId = usize;

/// The public addresses are from the range for benchmarks, 198.18.0.0/15, with 256 for each site.
const PUBLIC: u32 = Ipv4Addr::new(198, 18, 0, 0).to_bits();

/// Every site behind a NAT has the same private range, as most homes do.
const PRIVATE: u32 = Ipv4Addr::new(192, 168, 1, 0).to_bits();

#[derive(Debug)]
struct Site {
    nat: Option<Nat>,
    /// The delay between the site and the middle of the internet.
    distance: Duration,
    hosts: BTreeMap<Ipv4Addr, HostId>,
}

/// A host's place in the network.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) address: Ipv4Addr,
    pub(crate) link: Link,
    /// False during a dropout. The host keeps its interface and its address.
    pub(crate) is_in_range: bool,
    /// The bytes that the host has sent and received, with their IP headers.
    pub(crate) traffic: BTreeMap<(Protocol, Purpose), (u64, u64)>,
    site: SiteId,
    up: Pipe,
    down: Pipe,
}

impl Port {
    /// The sums of its [`Self::traffic`].
    pub(crate) fn bytes(&self) -> (u64, u64) {
        self.traffic.values().fold((0, 0), |sums, (sent, received)| (sums.0 + sent, sums.1 + received))
    }

    fn counts(&mut self, packet: &Packet) -> &mut (u64, u64) {
        self.traffic.entry((packet.protocol(), packet.purpose())).or_default()
    }
}

/// A packet that has left its sender's link.
#[derive(Debug)]
pub(crate) struct Flight {
    sender: HostId,
    site: SiteId,
    packet: Packet,
}

#[derive(Debug)]
pub(crate) struct Network {
    sites: Vec<Site>,
    pub(crate) ports: Vec<Port>,
    /// The senders and receivers between which all packets are lost.
    pub(crate) cuts: BTreeSet<(HostId, HostId)>,
    random: SmallRng,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self { sites: Vec::new(), ports: Vec::new(), cuts: BTreeSet::new(), random: SmallRng::seed_from_u64(seed) }
    }

    /// Without a NAT, the hosts of the site have public addresses.
    pub(crate) fn add_site(&mut self, nat: Option<NatKind>, distance: Duration) -> SiteId {
        let id = self.sites.len();
        let nat = nat.map(|kind| Nat::new(kind, Ipv4Addr::from(public_range(id) + 1)));

        self.sites.push(Site { nat, distance, hosts: BTreeMap::new() });
        id
    }

    pub(crate) fn add_host(&mut self, site: SiteId, link: Link) -> HostId {
        let id = self.ports.len();
        let Site { nat, hosts, .. } = &mut self.sites[site];
        assert!(hosts.len() < 250, "a site has room for 250 hosts");

        let range = if nat.is_some() { PRIVATE } else { public_range(site) };
        let address = Ipv4Addr::from(range + 2 + hosts.len() as u32);
        hosts.insert(address, id);

        let (up, down) = Default::default();
        self.ports.push(Port { address, link, is_in_range: true, traffic: BTreeMap::new(), site, up, down });
        id
    }

    /// The router of the host's site restarts, and gets another public address.
    pub(crate) fn renumber(&mut self, host: HostId) {
        if let Some(nat) = &mut self.sites[self.ports[host].site].nat {
            nat.renumber();
        }
    }

    /// Returns when the packet reaches the site of its destination, or `None` if it is lost before.
    pub(crate) fn send(&mut self, sender: HostId, mut packet: Packet, now: Duration) -> Option<(Duration, Flight)> {
        let port = &mut self.ports[sender];
        port.counts(&packet).0 += packet.size() as u64;
        if !port.is_in_range {
            return None;
        }

        let left = port.up.carry(&port.link, now, packet.size(), &mut self.random)?;
        let own = &mut self.sites[port.site];
        if packet.to.ip().is_multicast() || own.hosts.contains_key(packet.to.ip()) {
            return Some((left, Flight { sender, site: port.site, packet }));
        }

        let site = (packet.to.ip().to_bits().checked_sub(PUBLIC)? >> 8) as SiteId;
        if let Some(nat) = &mut own.nat {
            nat.send(&mut packet, now, &mut self.random);
        }

        let distance = own.distance + self.sites.get(site).filter(|_| site != port.site)?.distance;
        Some((left + distance, Flight { sender, site, packet }))
    }

    /// Returns which hosts get the packet, and when.
    pub(crate) fn arrive(&mut self, flight: Flight, now: Duration) -> Vec<(Duration, HostId, Packet)> {
        let Flight { sender, site, mut packet } = flight;
        let is_from_outside = self.ports[sender].site != site;
        let Site { nat, hosts, .. } = &mut self.sites[site];
        if is_from_outside && nat.as_mut().is_some_and(|nat| !nat.receive(&mut packet, now)) {
            return Vec::new();
        }

        let receivers: Vec<HostId> = match packet.to.ip().is_multicast() {
            true => hosts.values().copied().filter(|host| *host != sender).collect(),
            false => hosts.get(packet.to.ip()).copied().into_iter().collect(),
        };

        let carry = |receiver: HostId| {
            let port = &mut self.ports[receiver];
            if !port.is_in_range || self.cuts.contains(&(sender, receiver)) {
                return None;
            }

            let arrival = port.down.carry(&port.link, now, packet.size(), &mut self.random)?;
            port.counts(&packet).1 += packet.size() as u64;
            Some((arrival, receiver, packet.clone()))
        };
        receivers.into_iter().filter_map(carry).collect()
    }
}

const fn public_range(site: SiteId) -> u32 {
    PUBLIC + ((site as u32) << 8)
}
