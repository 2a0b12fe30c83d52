//! Handles swarm events: connections, identification and realm checks.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use libp2p::core::ConnectedPoint;
use libp2p::swarm::{ConnectionId, ListenError, SwarmEvent};
use libp2p::{Multiaddr, PeerId as Libp2pId, autonat, identify, kad, mdns, relay};
use sinew_wire::PeerId;

use super::dials::CANDIDATES;
use super::messages::State;
use super::peer::{Connection, Peer, Rival};
use super::{Task, count};
use crate::behaviour::BehaviourEvent;
use crate::gate::DenyReason;
use crate::limits::Exceeded;
use crate::remote::addresses::PER_PEER;
use crate::{Purpose, address, agent, peer_id};

/// How long a peer of another realm is denied before it may identify itself again.
const FOREIGN: Duration = Duration::from_secs(5);

/// The protocol that a relay lists in identify.
const HOP: &str = "/libp2p/circuit/relay/0.2.0/hop";

/// Maximum number of mDNS peers that are remembered for redialling.
const NEARBY: usize = 256;

impl Task {
    pub(super) fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) {
        let now = Instant::now();
        self.stirred = now;
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event, now),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_established(peer_id, connection_id, &endpoint, now);
                self.pass_turn(now);
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, cause, .. } => {
                tracing::debug!(peer = %peer_id, ?cause, "connection closed");
                self.on_closed(peer_id, connection_id, cause.is_some(), now);
                self.addresses_dirty |= self.own_addresses.has_outer_ones();
            }
            SwarmEvent::OutgoingConnectionError { connection_id, peer_id, error } => {
                self.on_dial_failed(connection_id, peer_id, &error, now);
                self.pass_turn(now);
            }
            SwarmEvent::IncomingConnectionError { error: ListenError::Denied { cause }, peer_id, .. }
                if cause.downcast_ref::<Exceeded>().is_some() =>
            {
                count!(self, refused_connections);

                // The connections that fill its share may lead to a process that is gone.
                if let Some(peer) = peer_id.as_ref().and_then(peer_id::from_libp2p) {
                    self.probe(peer, now);
                }
            }
            SwarmEvent::Dialing { .. } => count!(self, dials),
            SwarmEvent::NewListenAddr { listener_id, address } => {
                if self.config.relay_server
                    && self.config.external.is_empty()
                    && self.listeners.contains_key(&listener_id)
                    && !address::is_local_only(&address)
                {
                    self.is_public = true;
                }
                self.review_mdns();
                self.addresses_dirty = true;
            }
            SwarmEvent::ExpiredListenAddr { .. } => self.addresses_dirty = true,
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                if self.relays.closed(listener_id, now) {
                    count!(self, reservations_lost);
                    tracing::debug!(?reason, "lost a relay reservation");
                } else if let Some(address) = self.listeners.remove(&listener_id) {
                    tracing::error!(address, ?reason, "no longer listening");
                }
                self.addresses_dirty = true;
                self.dirty = true;
            }
            SwarmEvent::ExternalAddrConfirmed { address } => {
                if !address::is_relayed(&address) {
                    self.own_addresses.confirmed(address::split_peer(address).0);
                }
                self.addresses_dirty = true;
                self.dirty = true;
            }
            SwarmEvent::ListenerError { error, .. } => {
                // This concerns one connection attempt. The listener keeps running.
                tracing::debug!(%error, "an incoming connection failed");
            }
            _ => {}
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent, now: Instant) {
        match event {
            BehaviourEvent::Identify(identify::Event::Received { peer_id, connection_id, info }) => {
                self.on_identified(peer_id, connection_id, info, now);
            }
            BehaviourEvent::Streams(event) => self.on_stream(event, now),
            BehaviourEvent::Membership(event) => self.on_requests(Purpose::Membership, event, now),
            BehaviourEvent::Discovery(event) => self.on_requests(Purpose::Discovery, event, now),
            BehaviourEvent::Kad(event) => self.on_kad(event, now),
            BehaviourEvent::RelayClient(relay::client::Event::ReservationReqAccepted { relay_peer_id, .. }) => {
                count!(self, reservations_granted);
                if let Some(relay) = peer_id::from_libp2p(&relay_peer_id) {
                    self.relays.granted(relay);
                }
                self.addresses_dirty = true;
                self.dirty = true;
            }
            BehaviourEvent::RelayServer(event) => self.on_relay_server(event),
            BehaviourEvent::Dcutr(event) => match event.result {
                Ok(_) => count!(self, holes_punched),
                Err(error) => {
                    count!(self, holes_failed);
                    tracing::debug!(peer = %event.remote_peer_id, %error, "hole punching failed");
                }
            },
            BehaviourEvent::AutonatClient(event) => self.on_autonat(&event),
            BehaviourEvent::Mdns(mdns::Event::Discovered(found)) => {
                self.dirty = true;
                for (peer, at) in found {
                    if self.nearby.len() < NEARBY || self.nearby.contains_key(&peer) {
                        let known = self.nearby.entry(peer).or_default();
                        if known.len() < PER_PEER {
                            known.insert(at);
                        }
                    }
                    if self.handshakes() < CANDIDATES
                        && !self.leaves_dial_to(&peer)
                        && !peer_id::from_libp2p(&peer).is_some_and(|id| self.is_on_demand(&id))
                    {
                        self.dial_nearby(peer, now);
                    }
                }
            }
            BehaviourEvent::Mdns(mdns::Event::Expired(expired)) => {
                for (peer, at) in expired {
                    if let Some(known) = self.nearby.get_mut(&peer) {
                        known.remove(&at);
                        if known.is_empty() {
                            self.nearby.remove(&peer);
                        }
                    }
                }
            }
            _ => {}
        }
    }

    fn on_established(&mut self, libp2p_id: Libp2pId, id: ConnectionId, point: &ConnectedPoint, now: Instant) {
        count!(self, connections_opened);
        self.dirty = true;
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else {
            self.swarm.close_connection(id);
            return;
        };
        let entry = self.peers.entry(peer).or_insert_with(|| Peer::new(peer, now));
        if entry.connections.is_empty() {
            entry.since = now;
            entry.used = now;
        }
        let unaided = point.is_listener() && entry.connections.is_empty() && !entry.dialling;
        entry.dialling = false;
        entry.detour_until = None;
        entry.last_received = now;
        let connection = Connection { unaided, ..Connection::new(id, point, now) };
        if let Some(relay) = connection.relay {
            *self.through.entry(relay).or_default() += 1;
        }
        entry.connections.push(connection);
        tracing::debug!(%peer, ?point, "connected");
        self.bootstrap.established(id, peer);
        if self.peers.get(&peer).is_some_and(Peer::is_member) {
            self.bootstrap.member(peer);
            self.event_queue.peer_changed(peer);
        }
    }

    fn on_closed(&mut self, libp2p_id: Libp2pId, id: ConnectionId, broke: bool, now: Instant) {
        count!(self, connections_closed);
        self.dirty = true;
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else { return };
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        let was_dialled = entry.connection(id).is_some_and(|closed| closed.dialled && closed.from_listener);
        if let Some(index) = entry.connections.iter().position(|connection| connection.id == id)
            && let Some(relay) = entry.connections.remove(index).relay
        {
            count_down(&mut self.through, &relay);
        }
        if entry.member.is_some() {
            self.event_queue.peer_changed(peer);
        }
        if !entry.is_direct() {
            self.reserved.remove(&libp2p_id);
        }
        if !entry.connections.is_empty() {
            entry.early.retain(|early| early.connection() != id);
            return;
        }
        // A peer whose access list refuses this node closes the connection right after the handshake, before it
        // identifies itself. That counts as a failed dial, so that this node does not redial in a tight loop. A peer
        // that has dialled also hangs up if it meant another node, such as one with this address at another site.
        match entry.member.take() {
            Some(_) => self.shared.remote_mut(peer).set_path(None),
            None if was_dialled => self.shared.remote_mut(peer).dials.failed(now),
            None => {}
        }
        entry.foreign = None;
        entry.early.clear();
        entry.rtt = None;
        let unwanted = entry.has_nothing_queued();
        entry.since = now;

        let is_on_demand = self.is_on_demand(&peer);
        if !is_on_demand {
            self.bootstrap.hung_up(peer, now);
        } else if self.bootstrap.wants(peer) && !self.resting.contains(&peer) {
            self.resting.push(peer);
        }
        if broke && !is_on_demand {
            // Only a broken connection suggests that the peer is dead. A clean or idle close does not.
            self.forget_route(&libp2p_id);
        }
        if unwanted {
            self.peers.remove(&peer);
        } else {
            self.connect(peer, now);
        }
    }

    pub(super) fn forget_route(&mut self, libp2p_id: &Libp2pId) {
        if self.swarm.behaviour_mut().kad.remove_peer(libp2p_id).is_some() {
            self.count_table();
        }
    }

    /// Handles a peer's identify message.
    pub(super) fn on_identified(
        &mut self,
        libp2p_id: Libp2pId,
        connection: ConnectionId,
        info: identify::Info,
        now: Instant,
    ) {
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else { return };
        if info.protocol_version != self.names.version {
            return self.on_foreign(peer, &info.protocol_version, now);
        }
        if let Some(incarnation) = agent::split(&info.agent_version).1
            && self.is_rival(peer, connection, incarnation)
        {
            return self.hold_rival(peer, connection, Rival { since: now, incarnation, info });
        }
        let number = self.number();
        let Some(entry) = self.peers.get_mut(&peer).filter(|entry| !entry.connections.is_empty()) else { return };
        let same_host = entry.connections.iter().any(|connection| address::is_loopback(&connection.remote));
        entry.listen = listen_addresses(&libp2p_id, &info.listen_addrs, same_host);
        entry.relays = info.protocols.iter().any(|protocol| protocol.as_ref() == HOP);
        let (agent, incarnation) = agent::split(&info.agent_version);
        entry.agent = agent.chars().filter(|char| !char.is_control()).take(64).collect();
        let former = incarnation.map(|incarnation| entry.set_incarnation(connection, incarnation)).unwrap_or_default();
        let mut routes = entry.listen.clone();
        // A further connection over TCP is mostly a test of AutoNAT, and its handshake has no fixed number of round trips.
        let is_fresh_quic = entry.connection(connection).is_some_and(|one| !one.admitted && one.quic);
        if let Some(connection) = entry.connection(connection) {
            connection.seen_at = address::ip(&info.observed_addr).filter(|_| !connection.relayed);
            (connection.admitted, connection.rival) = (true, None);
            routes.extend((connection.dialled && !connection.is_detour()).then(|| connection.remote.clone()));
        }

        // Until the first ping is answered, this exchange stands in for it. It takes about two round trips.
        let estimate = entry.connection(connection).map(|one| now.saturating_duration_since(one.opened) / 2);
        entry.rtt = entry.rtt.or(estimate);
        let is_remote = entry.connection(connection).is_some_and(|one| !one.is_web()) && !same_host;

        let new = entry.member.is_none();
        let early: Vec<_> = entry.early.extract_if(.., |early| early.connection() == connection).collect();
        if new {
            entry.member = Some(number);
            entry.since = now;
            entry.used = now;
        }
        self.dirty = true;
        if let Some(estimate) = estimate.filter(|_| (new || is_fresh_quic) && is_remote) {
            self.note_setup(peer, connection, 2 * estimate, now);
        }
        self.set_routes(&libp2p_id, routes);
        self.learn_addresses(peer, connection, &info.observed_addr, now);
        if !former.is_empty() {
            tracing::debug!(%peer, connections = former.len(), "the peer has restarted");
            self.close_previous_incarnation(peer, &former);
        }
        if new {
            self.shared.remote_mut(peer).dials.reset();
            self.bootstrap.member(peer);
            self.bootstrap.retry_now(now);
            self.cancel_retries(peer);
            self.event_queue.peer_changed(peer);
        }
        for early in early {
            self.on_early(peer, early, now);
        }
        if new {
            self.now_connected(peer, now);
        }
        self.start_pings(now);
    }

    /// Denies a peer of another realm. It is disconnected a little later, so that it can learn and report our realm.
    fn on_foreign(&mut self, peer: PeerId, version: &str, now: Instant) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if entry.foreign.replace(now).is_some() {
            return;
        }
        count!(self, refused_realm);
        let reason = DenyReason::for_version(version);
        tracing::debug!(%peer, %reason, "denied a peer outside the realm");
        self.is_meeting_port_foreign |=
            self.bootstrap.entry_of(peer).is_some_and(|index| index < self.config.meeting_port.len());
        self.dirty = true;
        self.bootstrap.lost(peer, Some(&reason.to_string()), now);
        self.swarm.behaviour_mut().gate.remember(entry.libp2p_id, now + FOREIGN, reason);
    }

    /// Closes the connections to a peer's previous incarnation. Otherwise anything sent on them would be lost until
    /// they time out.
    fn close_previous_incarnation(&mut self, peer: PeerId, former: &[ConnectionId]) {
        if let Some(entry) = self.peers.get(&peer)
            && let State::Open { connection, stop, .. } = &entry.messages.state
            && former.contains(connection)
        {
            stop.cancel();
        }
        for id in former {
            count!(self, closed_duplicate);
            self.swarm.close_connection(*id);
        }
    }

    /// Replaces a peer's addresses in the routing table, which would otherwise keep all its old ones.
    pub(super) fn set_routes(&mut self, libp2p_id: &Libp2pId, routes: Vec<Multiaddr>) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let key = kad::KBucketKey::from(*libp2p_id);
        let mut old: Vec<Multiaddr> = Vec::new();
        if let Some(bucket) = kad.kbucket(*libp2p_id) {
            let entry = bucket.iter().find(|entry| *entry.node.key == key);
            old.extend(entry.into_iter().flat_map(|entry| entry.node.value.iter().cloned()));
        }
        for address in &routes {
            kad.add_address(libp2p_id, address.clone());
        }
        for address in old {
            if !routes.contains(&address::split_peer(address.clone()).0) {
                kad.remove_address(libp2p_id, &address);
            }
        }
    }

    /// Handles the result of an AutoNAT test of one of our addresses.
    fn on_autonat(&mut self, event: &autonat::v2::client::Event) {
        match &event.result {
            Ok(()) => tracing::debug!(address = %event.tested_addr, by = %event.server, "can be dialled"),
            // An address that failed the test is not tested again. If the testing peer was at fault, this node at worst
            // reserves a relay address that it does not need.
            Err(error) => {
                tracing::debug!(address = %event.tested_addr, by = %event.server, %error, "can't be dialled");
            }
        }
        let server = peer_id::from_libp2p(&event.server).and_then(|server| self.peers.get(&server));
        let seen = server.and_then(|server| server.connections.iter().find_map(|connection| connection.seen_at));
        self.reach.tested(&event.tested_addr, seen, event.result.is_ok());
        self.update_nat_status();
        self.dirty = true;
    }

    pub(super) fn circuit_opened(&mut self, ends: [Libp2pId; 2]) {
        for end in ends {
            *self.circuits.entry(end).or_default() += 1;
        }
    }

    pub(super) fn circuit_closed(&mut self, ends: [Libp2pId; 2]) {
        for end in ends {
            count_down(&mut self.circuits, &end);
        }
    }

    fn on_relay_server(&mut self, event: relay::Event) {
        match event {
            relay::Event::ReservationReqAccepted { src_peer_id, .. } => {
                self.reserved.insert(src_peer_id);
            }
            relay::Event::ReservationTimedOut { src_peer_id } => {
                self.reserved.remove(&src_peer_id);
            }
            // libp2p reports this for every closed connection, even one without the reservation. See `on_closed`.
            relay::Event::ReservationClosed { .. } => {}
            relay::Event::CircuitReqAccepted { src_peer_id, dst_peer_id } => {
                self.circuit_opened([src_peer_id, dst_peer_id])
            }
            relay::Event::CircuitClosed { src_peer_id, dst_peer_id, .. } => {
                self.circuit_closed([src_peer_id, dst_peer_id])
            }
            _ => {}
        }
        self.dirty = true;
    }
}

fn count_down(counts: &mut HashMap<Libp2pId, u32>, of: &Libp2pId) {
    if let Some(count) = counts.get_mut(of) {
        *count = count.saturating_sub(1);
        if *count == 0 {
            counts.remove(of);
        }
    }
}

/// The addresses that a peer reports, without those that cannot be dialled from here.
fn listen_addresses(libp2p_id: &Libp2pId, reported: &[Multiaddr], same_host: bool) -> Vec<Multiaddr> {
    let mut listen: Vec<Multiaddr> = Vec::new();
    for one in reported {
        if address::check(one).is_err() || address::is_local_only(one) || (address::is_loopback(one) && !same_host) {
            continue;
        }
        let (bare, of) = address::split_peer(one.clone());
        if of.is_none_or(|of| of == *libp2p_id) && listen.len() < PER_PEER && !listen.contains(&bare) {
            listen.push(bare);
        }
    }
    listen
}
