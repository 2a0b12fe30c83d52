//! Periodic maintenance: closes dead and unused connections, keeps up reservations and publishes snapshots.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId as Libp2pId};
use sinew_wire::PeerId;

use super::messages::State;
use super::peer::{Connection, Peer};
use super::rivals::REFUSAL;
use super::{Task, count};
use crate::shortlist::Addresses;
use crate::{Nat, OverlayPeer, Reserve, Status, Unreached, address, peer_id};

/// Interval between sweeps.
pub(super) const SWEEP: Duration = Duration::from_secs(1);

/// A connection is dead after this long without a ping reply. (QUIC's own timeout is a little shorter.)
const DEAD: Duration = Duration::from_secs(40);

/// Timeout for a peer to identify itself.
const UNIDENTIFIED: Duration = Duration::from_secs(8);

/// How long a peer of another realm stays connected, so that it can learn our realm.
const FOREIGN_GRACE: Duration = Duration::from_millis(500);

/// A dial without a result after this time counts as failed.
const STUCK: Duration = Duration::from_secs(30);

/// How long a redundant connection stays open, so that both sides can move to the better one.
const DUPLICATE: Duration = Duration::from_secs(3);

/// How long a node waits for an AutoNAT result before it reserves at a relay anyway.
const UNDECIDED: Duration = Duration::from_secs(5);

/// The action that a peer needs.
enum Due {
    /// Its dial never reported a result.
    Stuck,
    /// It has not identified itself in time.
    Unidentified,
    /// It belongs to another realm.
    Foreign,
    /// Close its dead connections and move messages to the best one.
    Maintain,
}

impl Task {
    pub(super) fn sweep(&mut self, now: Instant) {
        self.discount_own_pause(now);
        self.sweep_peers(now);
        self.close_duplicates(now);
        self.sweep_requests();
        self.disconnect_idle(now);
        self.test_link(now);
        self.start_pings(now);
        self.review_resting(now);
        if self.lacks_mdns {
            self.review_mdns();
        }
        if self.is_large() {
            self.update_routes();
        }
        if self.has_spare_handshakes() {
            self.upgrade_paths(now);
            self.review_carriers(now);
            self.punch_again(now);
        }
        self.dial_candidates(now);
        self.dial_last_neighbours(now);

        if !self.is_quiet(now) {
            self.update_nat_status();
            self.dirty = true;
        }
        // These parts of the snapshot expire.
        self.dirty |= self.refused.is_some() || !self.shared.status.load().unreached.is_empty();
    }

    /// Does not count a stall of this task as silence of the peers.
    fn discount_own_pause(&mut self, now: Instant) {
        let late = now.saturating_duration_since(self.next_sweep);
        self.next_sweep = now + SWEEP;
        if late > SWEEP {
            for connection in self.peers.values_mut().flat_map(|peer| &mut peer.connections) {
                connection.heard += late;
            }
        }
    }

    fn sweep_peers(&mut self, now: Instant) {
        let slowness = self.slowness();
        let due: Vec<(PeerId, Due)> =
            self.peers.values_mut().filter_map(|peer| Some((peer.id, due_action(peer, slowness, now)?))).collect();
        for (id, due) in due {
            match due {
                Due::Stuck => self.give_up(id),
                Due::Unidentified => {
                    count!(self, refused_unidentified);
                    let _was_connected = self.swarm.disconnect_peer_id(peer_id::to_libp2p(&id));
                }
                Due::Foreign => {
                    let _was_connected = self.swarm.disconnect_peer_id(peer_id::to_libp2p(&id));
                }
                Due::Maintain => {
                    let Some(peer) = self.peers.get_mut(&id) else { continue };
                    for connection in dead(peer, DEAD * slowness, now) {
                        count!(self, pings_lost);
                        self.swarm.close_connection(connection);
                    }
                    peer.move_message_stream(self.own);
                    self.open_message_stream(id, now);
                }
            }
        }
    }

    fn close_duplicates(&mut self, now: Instant) {
        if self.peers.values().all(|peer| peer.connections.len() <= 1) {
            return;
        }

        let own = self.own;
        // Keep all connections to a relay or relay client: we cannot tell which one carries a circuit or reservation.
        let relay_partners: HashSet<PeerId> =
            self.peers.values().filter(|peer| self.is_relay_partner(peer)).map(|peer| peer.id).collect();
        let several =
            self.peers.values_mut().filter(|peer| peer.connections.len() > 1 && !relay_partners.contains(&peer.id));
        for connection in several.flat_map(|peer| duplicates(peer, own, now)) {
            count!(self, closed_duplicate);
            self.swarm.close_connection(connection);
        }
    }

    fn disconnect_idle(&mut self, now: Instant) {
        let idle: Vec<Libp2pId> =
            self.peers.values().filter(|peer| self.is_idle(peer, now)).map(|peer| peer.libp2p_id).collect();
        for libp2p_id in idle {
            count!(self, closed_idle);
            let _was_connected = self.swarm.disconnect_peer_id(libp2p_id);
        }
    }

    /// Whether the peer has been unused for the idle timeout, and nothing depends on it.
    fn is_idle(&self, peer: &Peer, now: Instant) -> bool {
        peer.is_member()
            && now.saturating_duration_since(peer.used.max(peer.since)) > self.idle_timeout(&peer.id)
            && peer.asked == 0
            && peer.links() == 0
            && peer.has_nothing_queued()
            && (!self.bootstrap.wants(peer.id) || self.is_on_demand(&peer.id))
            // It may be the only way to reach the side that has dialled.
            && !peer.connections.iter().any(Connection::is_web)
            && !self.is_relay_partner(peer)
    }

    /// Whether the peer relays for us, or we relay for it.
    fn is_relay_partner(&self, peer: &Peer) -> bool {
        self.relays.uses(peer.id)
            || self.reserved.contains(&peer.libp2p_id)
            || self.circuits.contains_key(&peer.libp2p_id)
            || self.through.contains_key(&peer.libp2p_id)
    }

    /// Decides whether others can dial this node.
    pub(super) fn update_nat_status(&mut self) {
        self.nat = if self.is_public {
            Nat::Public
        } else {
            let own = self.swarm.listeners().filter(|one| !address::is_relayed(one)).filter_map(address::ip).collect();
            let connections = || self.peers.values().flat_map(|peer| &peer.connections);
            let seen = connections().filter_map(|connection| connection.seen_at).collect();
            let dialled = connections().any(|one| !one.dialled && !one.relayed && !one.is_web());
            match self.reach.verdict(&own, &seen, dialled) {
                // Such a node runs no tests.
                Nat::Unknown if self.shared.is_link_thin() && self.reach.router().is_some() => Nat::Private,
                verdict => verdict,
            }
        };
    }

    /// Whether reachability has been unknown for too long. A needless reservation is harmless, and is released once an
    /// address is confirmed.
    fn is_undecided(&self, now: Instant) -> bool {
        let beyond_this_host = |one: &Multiaddr| !address::is_local_only(one) && !address::is_loopback(one);
        self.nat == Nat::Unknown
            && now.saturating_duration_since(self.started) > UNDECIDED
            && self.swarm.listeners().any(beyond_this_host)
    }

    /// Requests the reservations that are due, and releases those that are no longer needed.
    pub(super) fn maintain_relays(&mut self, now: Instant) {
        let wanted = match self.config.reserve {
            Reserve::Always => true,
            Reserve::WhenPrivate => self.nat == Nat::Private || self.is_undecided(now),
            Reserve::Never => false,
        };
        if wanted {
            for peer in self.peers.values().filter(|peer| peer.relays && peer.is_member() && peer.is_direct()) {
                self.relays.offer(peer.id, now);
            }
        }
        let peers = &self.peers;
        for listener in self.relays.prune(wanted, |id| peers.get(&id).is_some_and(Peer::is_member)) {
            self.swarm.remove_listener(listener);
        }
        for (id, circuit) in self.relays.due(now) {
            let Some(peer) = self.peers.get(&id).filter(|peer| peer.is_member() && peer.is_direct()) else { continue };
            let circuit = circuit.or_else(|| {
                let at = peer.connections.iter().find(|connection| connection.dialled && !connection.relayed);
                let at = at.map(|connection| &connection.remote).or_else(|| peer.listen.first())?;
                Some(at.clone().with(Protocol::P2p(peer.libp2p_id)).with(Protocol::P2pCircuit))
            });
            match circuit.map(|circuit| self.swarm.listen_on(circuit)) {
                Some(Ok(listener)) => self.relays.asked(id, listener),
                Some(Err(_)) | None => self.relays.refused(id, now),
            }
        }
    }

    pub(super) fn publish_addresses(&mut self) {
        let listening: Vec<_> = self.swarm.listeners().cloned().collect();
        let advertised = self.own_addresses.advertised(listening.clone(), &self.external, |ip| self.is_current(ip));
        let shortlist = self.shortlist(listening, &advertised);
        self.swarm.behaviour_mut().advertise(&shortlist);

        let complete = advertised.into_iter().filter_map(|one| one.with_p2p(self.libp2p_id).ok());
        let texts: Vec<String> = complete.map(|one| one.to_string()).collect();
        if texts != **self.shared.addresses.load() {
            if self.has_new_interface(&texts) {
                self.on_network_changed(Instant::now());
            }
            self.shared.addresses.store(Arc::new(texts));
            self.event_queue.addresses_changed();
        }
    }

    /// Whether a router may still have this address. A site with two uplinks has two at a time.
    fn is_current(&self, ip: IpAddr) -> bool {
        let is_replaced = self.reach.router().is_some_and(|router| router != ip && router.is_ipv4() == ip.is_ipv4());
        let mut connections = self.peers.values().flat_map(|peer| &peer.connections);
        !is_replaced || !address::is_global(ip) || connections.any(|one| one.works() && one.seen_at == Some(ip))
    }

    /// The advertised addresses, as libp2p's protocols need them.
    fn shortlist(&self, mut listening: Vec<Multiaddr>, advertised: &[Multiaddr]) -> Addresses {
        // A relay's clients get a circuit address for each external address. Without configured ones, all are external.
        let is_all_external = self.config.relay_server && self.config.external.is_empty();
        let is_inner = |one: &Multiaddr| {
            !is_all_external && !address::is_relayed(one) && listening.contains(one) && !self.external.contains(one)
        };
        let external = advertised.iter().filter(|one| !is_inner(one)).cloned().collect();

        // Peers on this host also take a loopback address.
        let is_usual_loopback = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
        let is_for_this_host =
            |one: &Multiaddr| !address::is_relayed(one) && address::ip(one).is_some_and(is_usual_loopback);
        listening.retain(|one| advertised.contains(one) || is_for_this_host(one));
        Addresses { listening, external }
    }

    /// Whether the addresses to publish have a new one of this host itself, and not of its router or its relay.
    fn has_new_interface(&self, texts: &[String]) -> bool {
        let before = self.shared.addresses.load();
        let own = self.swarm.listeners().filter(|one| !address::is_relayed(one) && !address::is_loopback(one));
        let mut own = own.filter_map(|one| one.clone().with_p2p(self.libp2p_id).ok()).map(|one| one.to_string());
        own.any(|one| texts.contains(&one) && !before.contains(&one))
    }

    /// The peers whose dials fail, and those whose connections are all stalled.
    fn unreached(&self, now: Instant) -> Vec<Unreached> {
        let stalled = self.peers.values().filter(|peer| !peer.answers()).filter_map(|peer| {
            Some(Unreached {
                peer: peer.id,
                since: peer.connections.iter().filter_map(|one| one.asked).max()?,
                last: now,
            })
        });
        let is_connected = |peer: &PeerId| self.peers.get(peer).is_some_and(Peer::is_member);
        self.shared.remotes.lock().unreached(now).filter(|one| !is_connected(&one.peer)).chain(stalled).collect()
    }

    fn nearby_candidates(&self, now: Instant) -> Vec<PeerId> {
        let is_foreign = |peer: &PeerId| self.peers.get(peer).is_some_and(|entry| entry.foreign.is_some());
        self.nearby_nodes()
            .filter(|peer| !self.shared.remote(peer).dials.has_failed(now) && !is_foreign(peer))
            .collect()
    }

    pub(super) fn publish_snapshots(&mut self) {
        let now = Instant::now();
        let records = self.swarm.behaviour_mut().kad.store_mut().len();
        let members = self.peers.values().filter(|peer| peer.is_member());
        members.clone().for_each(|peer| self.shared.remote_mut(peer.id).set_path(peer.best_path(self.own)));
        let mut peers: Vec<OverlayPeer> = members.map(|peer| snapshot(peer, self.own)).collect();
        peers.sort_unstable_by_key(|peer| peer.peer);
        let mut meeting_port = self.bootstrap.status();
        let bootstrap = meeting_port.split_off(self.config.meeting_port.len());
        let status = Arc::new(Status {
            nat: self.nat,
            symmetric: self.nat != Nat::Public && self.is_behind_symmetric_nat(),
            firewalled: !self.is_public && self.reach.is_firewalled(),
            bootstrap,
            meeting_port,
            is_meeting_port_foreign: self.is_meeting_port_foreign,
            nearby: self.nearby_candidates(now),
            peers: peers.len(),
            connections: self.peers.values().map(|peer| peer.connections.len()).sum(),
            dials_waiting: self.peers.values().filter(|peer| peer.awaits_dial()).count(),
            table: self.dht.table,
            records,
            relays: self.relays.all_granted(),
            reservations: self.reserved.len(),
            unreached: self.unreached(now),
            cloned: self.refused.is_some_and(|(_, at)| now.saturating_duration_since(at) < REFUSAL),
            ..Status::default()
        });
        let before = self.shared.status.swap(Arc::clone(&status));
        self.shared.peers.store(Arc::new(peers));

        let contacts = |status: &Status| (status.peers > 0, status.connections > 0);
        if contacts(&before) != contacts(&status) || before.bootstrap != status.bootstrap {
            self.shared.contacts.send_replace(());
        }
    }
}

/// Returns the action that a peer needs. Also removes its cancelled operations.
fn due_action(peer: &mut Peer, slowness: u32, now: Instant) -> Option<Due> {
    peer.waiting.retain(|operation| !operation.is_cancelled());
    peer.suspected.take_if(|at| now.saturating_duration_since(*at) > DEAD);
    let after = |limit: Duration| now.saturating_duration_since(peer.since) > limit;
    match (peer.connections.is_empty(), peer.member) {
        (true, _) => (after(STUCK) || peer.detour_until.is_some_and(|until| until <= now)).then_some(Due::Stuck),
        (false, None) => match peer.foreign {
            Some(at) => (now.saturating_duration_since(at) > FOREIGN_GRACE).then_some(Due::Foreign),
            None => after(UNIDENTIFIED * slowness).then_some(Due::Unidentified),
        },
        (false, Some(_)) => Some(Due::Maintain),
    }
}

/// Marks and returns the connections whose pings have timed out.
fn dead(peer: &mut Peer, limit: Duration, now: Instant) -> impl Iterator<Item = ConnectionId> {
    peer.connections.iter_mut().filter_map(move |connection| {
        let silent = !connection.closing && now.saturating_duration_since(connection.heard) > limit;
        connection.closing |= silent;
        silent.then_some(connection.id)
    })
}

/// Marks and returns the redundant connections. Only the side that dialled a connection closes it, once it is unused.
fn duplicates(peer: &mut Peer, own: PeerId, now: Instant) -> impl Iterator<Item = ConnectionId> {
    // While the peer is suspected, the two sides may prefer different connections and would close both.
    let best = peer.best(own).filter(|_| peer.suspected.is_none()).map(|best| (best.id, best.relayed, best.opened));
    let messages = match &peer.messages.state {
        State::Open { connection, .. } => Some(*connection),
        State::Closed(_) | State::Opening(_) => None,
    };
    peer.connections.iter_mut().filter_map(move |connection| {
        let (best, best_is_relayed, since) = best?;
        let settled = |opened: Instant| now.saturating_duration_since(opened) > DUPLICATE;
        let needless = connection.id != best
            && !connection.closing
            && connection.dialled
            && connection.rival.is_none()
            && (connection.relayed || !best_is_relayed)
            && messages != Some(connection.id)
            && connection.links() == 0
            && settled(connection.opened)
            && settled(since);
        connection.closing |= needless;
        needless.then_some(connection.id)
    })
}

fn snapshot(peer: &Peer, own: PeerId) -> OverlayPeer {
    let best = peer.best(own).map(|best| best.id);
    let mut connections: Vec<&Connection> = peer.connections.iter().collect();
    connections.sort_by_key(|connection| Some(connection.id) != best);
    OverlayPeer {
        peer: peer.id,
        addresses: connections.iter().map(|connection| connection.remote.to_string()).collect(),
        direct: peer.is_direct(),
        rtt: peer.rtt,
        since: peer.since,
        agent: peer.agent.clone(),
    }
}
