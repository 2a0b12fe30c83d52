//! Notices that this node's link is thin, and gives the dials over such a link more time. `burst` notices the end.
//!
//! Such a link carries two or three handshakes at once. The other nodes cannot see that: their dials would meet there,
//! and each slow dial would bring a second transport and detours. So the node says in its record that its link is
//! thin, and opens the connections to its neighbours itself, one after the other.

use std::time::{Duration, Instant};

use libp2p::swarm::ConnectionId;
use sinew_wire::PeerId;

use super::Task;
use super::peer::{Connection, Peer};
use crate::address;
use crate::setup::Setup;

/// The factor by which the timeouts of dials and probes grow on a thin link.
const SLOWNESS: u32 = 4;

/// How long a node waits for the dial of a neighbour on a thin link, which may have 15 others to dial.
const TIME_TO_DIAL: Duration = Duration::from_secs(12);

/// A node has wanted all its neighbours within this time after its first connection.
const SETTLED: Duration = Duration::from_secs(2);

impl Task {
    /// Notes a new connection to another host, whose ends have needed `exchange` to identify themselves.
    pub(super) fn note_setup(&mut self, peer: PeerId, id: ConnectionId, exchange: Duration, now: Instant) {
        let is_earlier = |one: &Connection| one.id != id && one.admitted && one.works();
        let was_alone = !self.peers.values().any(|other| other.connections.iter().any(is_earlier));
        if was_alone {
            self.joined = now;
        }

        let Some(connection) = self.peers.get_mut(&peer).and_then(|peer| peer.connection(id)) else { return };
        let Some(handshake) = self.shared.dials.take_handshake(&connection.remote) else { return };
        let is_local = !connection.relayed && address::ip(&connection.remote).is_some_and(|ip| !address::is_global(ip));
        let setup = Setup { handshake, exchange, ping: None, is_local, was_alone };
        connection.setup = Some(setup);

        // Only the first ping can show that there was no delay.
        if setup.is_delayed(self.slowness()) {
            self.judge_link(peer, &setup);
        }
    }

    pub(super) fn judge_link(&mut self, peer: PeerId, setup: &Setup) {
        if self.is_public || self.shared.remote(&peer).approach().is_thin {
            return;
        }

        // The others dial a node as soon as they get its record, so its first connection cannot wait for a second opinion.
        let is_delayed = setup.is_delayed(self.slowness());
        self.shared.dials.budget.connected(peer, is_delayed, setup.was_alone);

        let is_thin = self.shared.is_link_thin();
        tracing::debug!(%peer, ?setup, is_delayed, is_thin, "judged this node's link");
        self.swarm.behaviour_mut().autonat_client.is_thin = is_thin;
    }

    /// Until when this node leaves its link to the dials of its neighbours. Kademlia's dials know no budget.
    pub(super) fn busy_until(&self, now: Instant) -> Option<Instant> {
        Some(self.joined + 2 * TIME_TO_DIAL).filter(|until| self.shared.is_link_thin() && now < *until)
    }

    /// The factor for the timeouts that concern this peer.
    pub(super) fn slowness_towards(&self, peer: &PeerId) -> u32 {
        self.slowness().max(if self.shared.is_path_thin(peer) { SLOWNESS } else { 1 })
    }

    /// Whether an early detour would only double the dial through the peer's relay, which a thin link cannot afford.
    pub(super) fn may_dial_through_relay(&self, peer: &PeerId) -> bool {
        self.shared.is_link_thin() && self.shared.remote(peer).addresses.iter().any(address::is_relayed)
    }

    /// Whether the peer was lost on a thin link. It dials its neighbours when it returns, so retries can be rare.
    pub(super) fn leaves_return_to(&self, peer: &PeerId) -> bool {
        let remote = self.shared.remote(peer);
        !self.shared.is_link_thin() && remote.approach().is_thin && remote.is_gone()
    }

    /// Whether the peer is a neighbour on a thin link, and may still get round to dialling this node.
    pub(super) fn awaits_dial_of(&self, peer: &Peer, now: Instant) -> bool {
        // A node that has just joined is the only one that dials, and its clients are waiting.
        let is_settled = self.joined + SETTLED < peer.since;
        let is_its_turn = is_settled && (!self.shared.is_link_thin() || self.own > peer.id);

        is_its_turn
            && now < peer.since + TIME_TO_DIAL
            && self.shared.is_neighbour(&peer.id)
            && self.shared.remote(&peer.id).approach().is_thin
    }
}
