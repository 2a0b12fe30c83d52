//! Finds connections whose path has broken while the peer lives, and replaces them.
//!
//! The transports take 30 s and more to notice that, and the membership never does while others reach the peer. So a
//! connection in doubt gets a *probe*: a stream is opened on it, which takes a round trip. Without an answer in time it
//! is *stalled*. It stays open until another one works or needs its place, because it may only be congested.

use std::time::{Duration, Instant};

use libp2p::swarm::ConnectionId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use sinew_wire::PeerId;

use super::detours::DIRECT_FIRST;
use super::peer::{Connection, Operation, Peer};
use super::sweep::SWEEP;
use super::{Opening, Task, count, pings};
use crate::limits::PER_PEER;
use crate::streams::Kind;

/// A connection that answered this recently is not probed.
const FRESH: Duration = Duration::from_millis(500);

/// The time that a probe gets, besides four round trips.
const PATIENCE: Duration = Duration::from_secs(1);

/// How long a detour stays open beside a direct connection, so that links can move without a break.
const HANDOVER: Duration = Duration::from_secs(15);

impl Task {
    /// Probes the connections to a peer that have been silent for a moment.
    pub(super) fn probe(&mut self, peer: PeerId, now: Instant) {
        self.probe_if(peer, now, |connection| now.saturating_duration_since(connection.heard) > FRESH);
    }

    pub(super) fn probe_if(&mut self, id: PeerId, now: Instant, in_doubt: impl Fn(&Connection) -> bool) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let mut probed = Vec::new();
        for connection in peer.connections.iter_mut().filter(|one| !one.closing && !one.probing && in_doubt(one)) {
            connection.probing = true;
            connection.asked.get_or_insert(now);
            probed.push(connection.id);
        }
        for connection in probed {
            // Nodes of every release accept a stream of messages that ends at once.
            self.open_stream_on(id, connection, Kind::Message, Opening::Probe(id, connection));
        }
    }

    pub(super) fn on_probed(&mut self, peer: PeerId, id: ConnectionId, answered: bool, now: Instant) {
        if let Some(connection) = self.peers.get_mut(&peer).and_then(|peer| peer.connection(id)) {
            connection.probing = false;
        }
        if answered {
            self.on_answer(peer, id, now);
        }
    }

    /// A ping or a probe was answered.
    pub(super) fn on_answer(&mut self, peer: PeerId, id: ConnectionId, now: Instant) {
        let Some(connection) = self.peers.get_mut(&peer).and_then(|peer| peer.connection(id)) else { return };
        (connection.heard, connection.asked) = (now, None);
        if std::mem::take(&mut connection.stalled) {
            self.path_changed(peer);
        }
        self.judge_rivals(peer, now);
    }

    fn path_changed(&mut self, peer: PeerId) {
        self.dirty = true;
        self.event_queue.peer_changed(peer);
    }

    /// Marks, replaces and closes stalled connections. `pause` is how long this task itself did not run.
    pub(super) fn watch_connections(&mut self, pause: Duration, now: Instant) {
        let overdue = SWEEP + PATIENCE * self.slowness();
        let is_late = |peer: &Peer, one: &Connection| pings::silent_at(one, &peer.messages) + overdue < now;
        let in_doubt = |peer: &Peer, one: &Connection| one.asked.is_some() || is_late(peer, one);
        let needs_care = |peer: &&Peer| {
            peer.is_member()
                && (peer.connections.len() > 1
                    || peer.connections.iter().any(|one| one.rival.is_some() || in_doubt(peer, one)))
        };
        let doubts = self.peers.values().filter(needs_care).map(|peer| {
            let doubted = peer.connections.iter().filter(|one| in_doubt(peer, one));
            (peer.id, doubted.map(|one| one.id).collect::<Vec<_>>())
        });

        for (id, doubted) in doubts.collect::<Vec<_>>() {
            // A relay and its client keep all their connections, which alone is no reason to stay awake.
            if !doubted.is_empty() {
                self.stirred = now;
            }

            self.mark_stalled(id, pause, now);
            self.probe_if(id, now, |one| doubted.contains(&one.id));
            self.judge_rivals(id, now);
            self.replace_stalled(id, now);
        }
    }

    fn mark_stalled(&mut self, id: PeerId, pause: Duration, now: Instant) {
        let slowness = self.slowness_towards(&id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let (patience, mut stalled) = (patience(peer) * slowness, 0);
        for connection in peer.connections.iter_mut().filter(|one| !one.stalled) {
            let Some(asked) = &mut connection.asked else { continue };
            *asked = now.min(*asked + pause);
            connection.stalled = now.saturating_duration_since(*asked) > patience;
            stalled += u64::from(connection.stalled);
        }
        if stalled > 0 {
            tracing::debug!(peer = %id, "a connection has stalled");
            count!(self, connections_stalled, stalled);
            self.path_changed(id);
            // The others may share its path.
            self.probe(id, now);
        }
    }

    fn replace_stalled(&mut self, id: PeerId, now: Instant) {
        let slowness = self.slowness_towards(&id);
        let may_dial = self.has_spare_handshakes();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !peer.answers() {
            for connection in surplus(peer, self.own) {
                tracing::debug!(peer = %id, "closing a stalled connection to make room for a new one");
                self.swarm.close_connection(connection);
            }

            // While its bytes arrive, the probe probably only waits in a queue, which a handshake would make longer.
            let is_silent = peer.last_received + PATIENCE * slowness < now && !peer.is_queued(now);
            if may_dial && is_silent && self.shared.remote_mut(id).take_redial(slowness, now) {
                let options = DialOpts::peer_id(peer.libp2p_id).condition(PeerCondition::Always).build();
                let _tried_again = self.dial(options);
                self.seek_detour(id, now + DIRECT_FIRST / 2 * slowness);
            }
            return;
        }
        peer.move_message_stream(self.own);
        let replaced = replaced(peer, now);
        for connection in &replaced {
            count!(self, closed_duplicate);
            self.swarm.close_connection(*connection);
        }
        // Links that were being opened there start again on the best connection.
        let is_stuck = |opening: &Opening| matches!(opening, Opening::Link(_, on, _) if replaced.contains(on));
        for (_, opening) in self.opening.extract_if(|_, opening| is_stuck(opening)).collect::<Vec<_>>() {
            if let Opening::Link(to, _, reply) = opening {
                self.submit(to, Operation::Link { reply }, now);
            }
        }
    }
}

fn patience(peer: &Peer) -> Duration {
    PATIENCE + 4 * peer.rtt.unwrap_or(PATIENCE)
}

/// Marks and returns the unused stalled connections of a peer that is at its limit. They would keep out their own
/// replacement, and the peer itself after a restart.
fn surplus(peer: &mut Peer, own: PeerId) -> Vec<ConnectionId> {
    if peer.connections.len() < PER_PEER {
        return Vec::new();
    }

    let best = peer.best(own).map(|best| best.id);
    mark_closing(peer, |one| one.stalled && Some(one.id) != best && one.links() == 0)
}

/// Marks and returns the stalled connections that another has outlived, and the detours that are no longer needed.
fn replaced(peer: &mut Peer, now: Instant) -> Vec<ConnectionId> {
    let working = || peer.connections.iter().filter(|one| one.works() && one.incarnation.is_some());
    let heard = working().map(|one| one.heard).max();
    let has_direct = working().any(|one| !one.relayed && now.saturating_duration_since(one.opened) > HANDOVER);
    mark_closing(peer, |one| (one.stalled && one.asked < heard) || (one.is_detour() && has_direct))
}

fn mark_closing(peer: &mut Peer, is_chosen: impl Fn(&Connection) -> bool) -> Vec<ConnectionId> {
    let chosen = peer.connections.iter_mut().filter(|one| !one.closing && is_chosen(one));
    chosen
        .map(|one| {
            one.closing = true;
            one.id
        })
        .collect()
}
