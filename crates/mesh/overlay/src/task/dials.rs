//! Starts dials and handles their failures.

use std::io;
use std::time::{Duration, Instant};

use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use libp2p::{Multiaddr, PeerId as Libp2pId, TransportError};
use rand::seq::SliceRandom;
use sinew_wire::PeerId;

use super::demand::STARTING;
use super::detours::DIRECT_FIRST;
use super::peer::{Connection, Peer};
use super::{Task, count};
use crate::gate::DenyReason;
use crate::handshakes::retries::Rank;
use crate::limits::Exceeded;
use crate::quic_first::SUPERSEDED;
use crate::{Nat, address, peer_id};

/// A suspected peer is redialled after this much silence. Also the minimum time between two such dials.
const DOUBTFUL: Duration = Duration::from_millis(600);

/// A peer that is considered dead is disconnected after this much silence.
const SILENT: Duration = Duration::from_secs(4);

/// How long after its start a node that has peers still dials remembered members. Its peers may have restarted too.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Nodes from multicast DNS or an earlier run that are dialled at a time. One that answers names all the others.
pub(super) const CANDIDATES: u32 = 8;

/// How long the first candidate has to answer, before others are dialled too.
const CANDIDATE_FIRST: Duration = Duration::from_millis(150);

/// After a handshake, the introduction and the list of members take at most as long as this many handshakes.
const MEETING: u32 = 12;

/// What a retry costs besides its knocks, which the transport counts: mostly a request to a relay.
const RETRY_BYTES: u32 = 150;

impl Task {
    /// Dials a bootstrap address.
    pub(super) fn dial_address(&mut self, index: usize, at: Multiaddr, expected: Option<Libp2pId>, now: Instant) {
        if let Some((peer, is_member)) = self.connected_at(&at) {
            self.bootstrap.found(index, peer, is_member);
            return;
        }
        let options = match expected {
            Some(peer) => {
                DialOpts::peer_id(peer).condition(PeerCondition::Disconnected).addresses(vec![at.clone()]).build()
            }
            None => DialOpts::unknown_peer_id().address(at.clone()).build(),
        };
        let connection = options.connection_id();
        let known = expected.and_then(|peer| peer_id::from_libp2p(&peer));
        match self.dial(options) {
            Ok(()) => self.bootstrap.dialling(index, at, connection),
            Err(DialError::DialPeerConditionFalse(_)) => {
                // The peer is connected or being dialled. The bootstrap will get the outcome of that dial too.
                if let Some(peer) = known {
                    self.bootstrap.found(index, peer, self.peers.get(&peer).is_some_and(Peer::is_member));
                }
            }
            Err(DialError::NoAddresses) => {
                // The swarm leaves out addresses that it listens on itself.
                self.bootstrap.dialling(index, at, connection);
                self.bootstrap.failed(connection, true, String::new, now);
            }
            Err(error) => self.bootstrap.not_dialled(index, problem(&error), now),
        }
    }

    /// Starts a dial and lets it pass the gate.
    pub(super) fn dial(&mut self, options: DialOpts) -> Result<(), DialError> {
        let connection = options.connection_id();
        self.swarm.behaviour_mut().gate.expect(connection);
        self.swarm.dial(options)?;
        self.swarm.behaviour_mut().limits.hold(connection, self.shared.dials.budget.take());
        count!(self, dials);
        Ok(())
    }

    /// The connected peer that we dialled at this host and port over any transport, and whether it is a member.
    fn connected_at(&self, at: &Multiaddr) -> Option<(PeerId, bool)> {
        let target = address::host_and_port(at)?;
        let leads_there = |one: &Connection| {
            one.dialled && !one.relayed && address::host_and_port(&one.remote).as_ref() == Some(&target)
        };
        let peer = self.peers.values().find(|peer| peer.connections.iter().any(leads_there))?;
        Some((peer.id, peer.is_member()))
    }

    /// Dials a peer that has queued work, unless it is connected or being dialled.
    pub(super) fn connect(&mut self, peer: PeerId, now: Instant) {
        let Some(entry) = self.peers.get(&peer).filter(|entry| entry.awaits_dial()) else { return };
        let libp2p_id = entry.libp2p_id;
        let is_gone = self.shared.remote(&peer).is_gone();
        self.stirred = now;
        if !is_gone && self.must_wait(entry, now) {
            return;
        }

        let may_dial = self.shared.remote(&peer).dials.may_dial(now) && (!is_gone || self.take_retry(peer, now));
        if may_dial || !is_gone {
            // A peer with anchors has said that a dial will probably fail.
            let has_anchors =
                !self.shared.remote(&peer).approach().anchors.is_empty() && !self.may_dial_through_relay(&peer);
            self.seek_detour(peer, if has_anchors { now } else { now + DIRECT_FIRST * self.slowness_towards(&peer) });
        }
        if !may_dial {
            count!(self, dials_held_back);
            self.give_up(peer);
            return;
        }
        // The addresses come from the peer's state machine, identify and the routing table.
        let options = DialOpts::peer_id(libp2p_id).build();
        match self.dial(options) {
            Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => {
                if let Some(entry) = self.peers.get_mut(&peer) {
                    entry.dialling = true;
                    entry.since = now;
                }
            }
            Err(error) => {
                tracing::debug!(%peer, %error, "cannot dial");
                if !matches!(error, DialError::NoAddresses) {
                    self.shared.remote_mut(peer).dials.failed(now);
                }
                self.give_up(peer);
            }
        }
    }

    /// Takes the bytes to retry a node that is probably gone. Returns whether both budgets allow that, and no peer is about to
    /// name the members.
    fn take_retry(&self, peer: PeerId, now: Instant) -> bool {
        if self.is_large() && self.peers.values().any(Peer::is_member) && self.awaits_candidate(now) {
            return false;
        }

        let mut retries = self.shared.dials.retries.lock();
        let rank = retries.rank(&peer);

        let has_room = if rank == Rank::Likely { self.has_room_for_dial() } else { self.has_spare_handshakes() };
        let is_allowed = has_room && retries.allows(rank, now);
        if is_allowed {
            retries.charge(RETRY_BYTES, now);
        }
        is_allowed
    }

    /// Retries the members that had a direct connection when they failed. The membership may take minutes to get to them.
    pub(super) fn dial_last_neighbours(&mut self, now: Instant) {
        let neighbours = self.shared.dials.retries.lock().last_neighbours();
        for peer in neighbours {
            let is_gone = self.shared.remote(&peer).is_gone();
            let is_admitted = !self.swarm.behaviour().gate.is_filtered(&peer_id::to_libp2p(&peer));

            if is_gone
                && is_admitted
                && !self.peers.contains_key(&peer)
                && self.shared.remote(&peer).dials.may_dial(now)
            {
                self.peer_mut(peer, now);
                self.connect(peer, now);
            }
        }
    }

    /// Ends the retries of lost members when a node of a large realm gets its first connection. That peer names the live
    /// members, and most of them need no connection. On a thin link, their handshakes would delay the answer.
    pub(super) fn cancel_retries(&mut self, first: PeerId) {
        if !self.is_large() || self.peers.values().any(|other| other.id != first && other.is_member()) {
            return;
        }

        let is_retried = |peer: &&Peer| peer.connections.is_empty() && self.shared.remote(&peer.id).is_gone();
        for libp2p_id in self.peers.values().filter(is_retried).map(|peer| peer.libp2p_id).collect::<Vec<_>>() {
            let _has_no_connection = self.swarm.disconnect_peer_id(libp2p_id);
        }
    }

    /// This host has a new address, from which the unreachable nodes may be in reach.
    pub(super) fn on_network_changed(&mut self, now: Instant) {
        self.shared.dials.retries.lock().network_changed(now);
        self.shared.dials.budget.restart();
        self.shared.remotes.lock().iter_mut().for_each(|remote| remote.network_changed(now));
        self.bootstrap.retry_now(now);
        self.dial_last_neighbours(now);
    }

    /// Handles a peer that does not answer the failure detector. A peer that sent something recently is only busy and
    /// is left alone. Redials are rate-limited, in case this node is the overloaded one.
    pub(super) fn doubt(&mut self, peer: PeerId, gone: bool, now: Instant) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.suspected = Some(now);
        }
        if gone {
            let was_neighbour = self.peers.get(&peer).is_some_and(|entry| entry.is_member() && entry.is_direct());
            self.shared.dials.retries.lock().member_failed(peer, was_neighbour, now);

            // Its return will bring handshakes, and a thin link had better be known by then.
            if was_neighbour {
                self.doubt_link(peer);
            }
        }
        if gone && !self.peers.values().any(|other| other.id != peer && other.is_member() && other.answers()) {
            self.shared.dials.budget.restart();
        }

        self.probe(peer, now);
        let limit = if gone { SILENT } else { DOUBTFUL * self.slowness_towards(&peer).saturating_pow(2) };
        let silent = |entry: &&Peer| now.saturating_duration_since(entry.last_received) > limit;
        let Some(entry) = self.peers.get(&peer).filter(|entry| !entry.connections.is_empty()).filter(silent) else {
            return;
        };
        let libp2p_id = entry.libp2p_id;
        if !gone
            && (entry.is_queued(now)
                || now.saturating_duration_since(self.doubted) < limit
                || !self.has_spare_handshakes())
        {
            return;
        }
        self.doubted = now;
        if gone {
            self.forget_route(&libp2p_id);
            let _was_connected = self.swarm.disconnect_peer_id(libp2p_id);
        } else {
            let _under_way = self.dial(DialOpts::peer_id(libp2p_id).condition(PeerCondition::NotDialing).build());
        }
    }

    pub(super) fn apply_filter(&mut self) {
        // Dials that failed under the previous filter may succeed now.
        self.shared.remotes.lock().iter_mut().for_each(|remote| remote.dials.reset());
        let refused = self.swarm.connected_peers().filter(|peer| self.swarm.behaviour().gate.is_filtered(peer));
        for peer in refused.copied().collect::<Vec<_>>() {
            self.forget_route(&peer);
            let _was_connected = self.swarm.disconnect_peer_id(peer);
        }
    }

    /// Whether a node that multicast DNS has just found is left to [`Task::dial_candidates`]. A new node dials a member by
    /// itself, and must not get the access list and the members from all of them at once.
    pub(super) fn leaves_dial_to(&self, _: &Libp2pId) -> bool {
        let now = Instant::now();
        if self.peers.values().any(Peer::is_member) || self.awaits_candidate(now) {
            return true;
        }

        *self.shared.dials.last_candidate.lock() = Some(now);
        false
    }

    /// Whether a node that has been dialled may be about to name the members, which makes further candidates needless.
    fn awaits_candidate(&self, now: Instant) -> bool {
        let link = &self.shared.dials.budget;
        let is_meeting = link.last_answer().is_some_and(|at| now < at.into_std() + link.usual_time() * MEETING);
        let is_dialling = self.shared.dials.last_candidate.lock().is_some_and(|at| now < at + CANDIDATE_FIRST);

        (is_meeting || is_dialling) && !self.peers.keys().any(|peer| self.shared.remote(peer).is_live())
    }

    /// Dials an address once, unless a connection leads there already.
    pub(super) fn dial_once(&mut self, at: Multiaddr) {
        if self.connected_at(&at).is_none() && !self.bootstrap.is_dialling(&at) && self.handshakes() < CANDIDATES * 2 {
            let _own_address = self.dial(DialOpts::unknown_peer_id().address(at).build());
        }
    }

    /// Dials a node that may belong to the realm. Returns whether a dial has started.
    pub(super) fn dial_nearby(&mut self, libp2p_id: Libp2pId, now: Instant) -> bool {
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else { return false };

        libp2p_id != self.libp2p_id
            && !self.swarm.is_connected(&libp2p_id)
            && self.shared.remote(&peer).dials.may_dial(now)
            && self.dial(DialOpts::peer_id(libp2p_id).build()).is_ok()
    }

    /// Multicast DNS lists a node for minutes after its goodbye. By then its port may belong to the next program.
    pub(super) fn nearby_nodes(&self) -> impl Iterator<Item = PeerId> {
        self.nearby.keys().filter_map(peer_id::from_libp2p).filter(|peer| !self.shared.remote(peer).has_left())
    }

    /// Dials the nodes that multicast DNS has found, and the members of an earlier run that have not answered yet.
    pub(super) fn dial_candidates(&mut self, now: Instant) {
        let has_peers = self.peers.values().any(Peer::is_member);
        let is_over = has_peers && now.saturating_duration_since(self.started) > REMEMBERED;
        self.config.remembered.retain(|(peer, _)| !is_over && !self.peers.get(peer).is_some_and(Peer::is_member));

        if self.awaits_candidate(now) {
            return;
        }

        // The candidates would delay the answers that show most of them to be members.
        let is_thin = has_peers && self.shared.is_link_thin();
        let is_asking = (is_thin || now < self.joined + STARTING) && self.peers.values().any(|peer| peer.asked > 0);
        if is_asking || (is_thin && self.handshakes() > 0) {
            return;
        }

        let mut candidates = self.nearby_candidates_to_dial();
        candidates.extend(self.config.remembered.iter().map(|(peer, _)| *peer));
        candidates.retain(|peer| !self.is_on_demand(peer) && !self.peers.contains_key(peer));
        candidates.shuffle(&mut rand::rng());

        // The first candidate is likely to answer. While none does, each call tries more.
        let more = if has_peers && !is_thin { CANDIDATES } else { self.handshakes().clamp(1, CANDIDATES) };
        let limit = self.handshakes() + more;

        for peer in candidates {
            if self.handshakes() >= limit || !self.has_room_for_dial() {
                break;
            }

            let is_retry = self.shared.remote(&peer).dials.has_failed(now);
            if is_retry && !(self.has_spare_handshakes() && self.shared.dials.retries.lock().allows(Rank::Other, now)) {
                continue;
            }

            if self.dial_nearby(peer_id::to_libp2p(&peer), now) {
                *self.shared.dials.last_candidate.lock() = Some(now);
                self.shared.dials.retries.lock().charge(if is_retry { RETRY_BYTES } else { 0 }, now);
            }
        }
    }

    /// All members in a local network hear of a stranger at once. Each takes the chance that lets one of them dial it.
    fn nearby_candidates_to_dial(&self) -> Vec<PeerId> {
        let is_member = |peer: &PeerId| self.shared.remote(peer).is_live();
        let (mut members, mut strangers): (Vec<_>, Vec<_>) = self.nearby_nodes().partition(is_member);

        strangers.retain(|_| rand::random_range(0..=members.len()) == 0);
        members.append(&mut strangers);
        members
    }

    pub(super) fn on_dial_failed(
        &mut self,
        id: ConnectionId,
        libp2p_id: Option<Libp2pId>,
        error: &DialError,
        now: Instant,
    ) {
        self.dirty = true;
        if is_superseded(error) {
            return self.bootstrap.superseded(id, now);
        }

        count!(self, dials_failed);
        let to_ourselves = matches!(error, DialError::LocalPeerId { .. })
            || matches!(error, DialError::WrongPeerId { obtained, .. } if *obtained == self.libp2p_id);
        self.bootstrap.failed(id, to_ourselves, || problem(error), now);
        let refused = matches!(error, DialError::Denied { cause }
            if cause.downcast_ref::<Exceeded>().is_some());
        if refused {
            count!(self, refused_connections);
        }
        let Some(libp2p_id) = libp2p_id else { return };
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else { return };
        self.note_failures(peer, error);
        if self.swarm.is_connected(&libp2p_id) {
            return;
        }
        tracing::debug!(%peer, %error, "dial failed");
        // A dial that this node has refused or cancelled says nothing about the peer.
        if !refused && !matches!(error, DialError::Aborted) {
            self.shared.remote_mut(peer).dials.failed(now);
            if self.leaves_return_to(&peer) {
                self.shared.remote_mut(peer).dials.pause_longest();
            }
            if !self.is_on_demand(&peer) {
                self.forget_route(&libp2p_id);
            }
        }
        self.bootstrap.lost(peer, Some("cannot be dialled"), now);
        if !self.await_detour(peer, now) {
            self.give_up(peer);
        }
    }

    /// Keeps what each direct address has answered, for the operator.
    fn note_failures(&self, peer: PeerId, error: &DialError) {
        let DialError::Transport(errors) = error else { return };
        if self.peers.get(&peer).is_some_and(|peer| peer.answers() && peer.has_direct_quic()) {
            return;
        }

        let mut remote = self.shared.remote_mut(peer);
        for (at, error) in errors.iter().filter(|(at, _)| !address::is_relayed(at)) {
            remote.addresses.failed(address::split_peer(at.clone()).0, transport_problem(error));
        }
    }

    /// Dials the direct addresses of relayed peers, and the QUIC addresses of peers that are connected over TCP.
    pub(super) fn upgrade_paths(&mut self, now: Instant) {
        // The test of its address may end without a verdict.
        let is_behind_nat = self.nat == Nat::Private || (self.nat == Nat::Unknown && self.reach.router().is_some());

        let mut dials = Vec::new();
        for peer in self.peers.values().filter(|peer| peer.is_member()) {
            let is_idle = is_behind_nat && !self.is_in_use(peer);
            let better = self.shared.remote_mut(peer.id).take_upgrade(is_idle, now);
            if !better.is_empty() {
                dials.push(
                    DialOpts::peer_id(peer.libp2p_id).condition(PeerCondition::NotDialing).addresses(better).build(),
                );
            }
        }
        for options in dials {
            let _under_way = self.dial(options);
        }
    }
}

/// Whether the dial has given way to another, which has connected.
fn is_superseded(error: &DialError) -> bool {
    matches!(error, DialError::Transport(errors) if errors.iter().all(|(_, one)| transport_problem(one) == SUPERSEDED))
}

/// The error as one short line.
fn problem(error: &DialError) -> String {
    match error {
        DialError::Transport(errors) => match errors.first() {
            Some((_, error)) => transport_problem(error),
            None => "no transport".into(),
        },
        DialError::Denied { cause } => match cause.downcast_ref::<DenyReason>() {
            Some(reason) => reason.to_string(),
            None => short(&cause.to_string()),
        },
        other => short(&other.to_string()),
    }
}

fn transport_problem(error: &TransportError<io::Error>) -> String {
    match error {
        // The wrapper's own text is empty.
        TransportError::Other(error) => short(&error.to_string()),
        error => short(&error.to_string()),
    }
}

fn short(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(200).collect()
}
