//! A router that translates addresses.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::packet::{Packet, Protocol};

/// How a router chooses public ports. Both kinds admit packets only from where a host inside has sent to, and neither
/// turns a packet around that a host inside sends to the public address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NatKind {
    /// A socket has one public port for all its peers, and keeps its own number if that is free.
    HomeRouter,
    /// A socket has another random port for each peer, as at a mobile carrier.
    Symmetric,
}

#[derive(Debug)]
pub(super) struct Nat {
    kind: NatKind,
    address: Ipv4Addr,
    /// The public ports, by the socket inside. A symmetric NAT adds the peer to the key.
    ports: BTreeMap<(Protocol, SocketAddrV4, Option<SocketAddrV4>), u16>,
    owners: BTreeMap<(Protocol, u16), SocketAddrV4>,
    /// When each flow was last used, by its public port and its peer.
    flows: BTreeMap<(Protocol, u16, SocketAddrV4), Duration>,
}

impl Nat {
    pub(super) const fn new(kind: NatKind, address: Ipv4Addr) -> Self {
        Self { kind, address, ports: BTreeMap::new(), owners: BTreeMap::new(), flows: BTreeMap::new() }
    }

    /// Forgets all flows, and takes the next address of its range.
    pub(super) fn renumber(&mut self) {
        *self = Self::new(self.kind, Ipv4Addr::from(self.address.to_bits() + 1));
    }

    /// Gives an outgoing packet its public source.
    pub(super) fn send(&mut self, packet: &mut Packet, now: Duration, random: &mut SmallRng) {
        let protocol = packet.protocol();
        let key = (protocol, packet.from, (self.kind == NatKind::Symmetric).then_some(packet.to));
        let port = match self.ports.get(&key) {
            Some(port) if self.owners.get(&(protocol, *port)) == Some(&packet.from) => *port,
            _ => self.free_port(protocol, packet.from.port(), now, random),
        };

        self.ports.insert(key, port);
        self.owners.insert((protocol, port), packet.from);
        self.flows.insert((protocol, port, packet.to), now);
        packet.from = SocketAddrV4::new(self.address, port);
    }

    /// Gives an incoming packet its private destination. Returns whether the router admits the packet.
    pub(super) fn receive(&mut self, packet: &mut Packet, now: Duration) -> bool {
        if *packet.to.ip() != self.address {
            return false;
        }

        let protocol = packet.protocol();
        let timeout = self.timeout(protocol);
        let flow = self.flows.get_mut(&(protocol, packet.to.port(), packet.from));
        let Some(last_used) = flow.filter(|last_used| now < **last_used + timeout) else { return false };

        *last_used = now;
        packet.to = self.owners[&(protocol, packet.to.port())];
        true
    }

    const fn timeout(&self, protocol: Protocol) -> Duration {
        Duration::from_secs(match (protocol, self.kind) {
            (Protocol::Udp, NatKind::HomeRouter) => 120,
            (Protocol::Udp, NatKind::Symmetric) => 30,
            (Protocol::Tcp, _) => 1_800,
        })
    }

    fn free_port(&self, protocol: Protocol, own: u16, now: Duration, random: &mut SmallRng) -> u16 {
        let is_free = |port: &u16| {
            let flows = self.flows.range((protocol, *port, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))..);
            let mut flows = flows.take_while(|(flow, _)| (flow.0, flow.1) == (protocol, *port));
            flows.all(|(_, last_used)| now >= *last_used + self.timeout(protocol))
        };

        let preferred = (self.kind == NatKind::HomeRouter).then_some(own);
        let others = std::iter::repeat_with(|| random.random_range(1_024..=u16::MAX));
        preferred.into_iter().chain(others).find(is_free).expect("the candidates do not end")
    }
}
