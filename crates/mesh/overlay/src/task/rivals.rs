//! Tells a restarted peer from a second process with the same key, such as one on a cloned host.
//!
//! A connection to another incarnation of a connected peer is a *rival*, and carries nothing while the earlier
//! connections are probed. If one answers, the rival is told so and closed. If none does, the peer has restarted.

use std::time::{Duration, Instant};

use libp2p::swarm::ConnectionId;
use sinew_wire::PeerId;

use super::peer::{Connection, Rival};
use super::{Opening, Task, count};
use crate::status::REMEDY;
use crate::streams::Kind;

/// How long a refusal is reported, and how often one is logged. A refused node dials again sooner than that.
pub(super) const REFUSAL: Duration = Duration::from_secs(60);

impl Task {
    /// Whether a connection that names this incarnation has to prove that the earlier one is gone.
    pub(super) fn is_rival(&self, peer: PeerId, id: ConnectionId, incarnation: u64) -> bool {
        let Some(peer) = self.peers.get(&peer) else { return false };
        let Some(new) = peer.connections.iter().find(|one| one.id == id && one.incarnation.is_none()) else {
            return false;
        };
        let earlier = || peer.connections.iter().filter(|one| leads_elsewhere(one, incarnation));
        // Two processes can't have one address.
        let has_its_address = |one: &Connection| !one.relayed && one.remote == new.remote;
        earlier().next().is_some() && !earlier().any(has_its_address)
    }

    pub(super) fn hold_rival(&mut self, peer: PeerId, id: ConnectionId, rival: Rival) {
        let now = rival.since;
        if let Some(connection) = self.peers.get_mut(&peer).and_then(|peer| peer.connection(id)) {
            connection.rival.get_or_insert_with(|| Box::new(rival));
        }
        self.probe_if(peer, now, |one| one.incarnation.is_some());
    }

    /// Refuses or admits the rivals of a peer, if its earlier connections have answered or stalled.
    pub(super) fn judge_rivals(&mut self, id: PeerId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let decided = peer.connections.iter().filter(|one| !one.closing).find_map(|one| {
            let rival = one.rival.as_ref()?;
            let earlier = peer.connections.iter().filter(|other| leads_elsewhere(other, rival.incarnation));
            match earlier.max_by_key(|other| other.heard) {
                Some(earlier) if earlier.heard <= rival.since => None,
                earlier => Some((one.id, earlier.map(|earlier| earlier.remote.clone()))),
            }
        });
        let (Some((connection_id, first)), libp2p_id) = (decided, peer.libp2p_id) else { return };
        let Some(connection) = peer.connection(connection_id) else { return };
        let Some(first) = first else {
            let Some(rival) = connection.rival.take() else { return };
            return self.on_identified(libp2p_id, connection_id, rival.info, now);
        };
        connection.closing = true;
        let second = connection.remote.clone();
        if peer.cloned.is_none_or(|logged| now.saturating_duration_since(logged) > REFUSAL) {
            peer.cloned = Some(now);
            tracing::warn!(peer = %id, %first, %second, "two running nodes have the same identity: the second is refused");
        }
        peer.early.retain(|early| early.connection() != connection_id);
        count!(self, refused_clones);
        self.open_stream_on(id, connection_id, Kind::Cloned, Opening::Refusal(connection_id));
    }

    /// A peer has refused this node as a rival.
    pub(super) fn on_refused_as_clone(&mut self, by: PeerId, now: Instant) {
        if self.refused.is_none_or(|(_, before)| now.saturating_duration_since(before) > REFUSAL) {
            tracing::error!(%by, "this node is refused, because {REMEDY}");
        }
        self.refused = Some((by, now));
        self.shared.remote_mut(by).dials.failed(now);
        self.dirty = true;
    }
}

/// Whether a connection works, and leads to another incarnation than this one.
fn leads_elsewhere(connection: &Connection, incarnation: u64) -> bool {
    connection.works() && connection.incarnation.is_some_and(|other| other != incarnation)
}
