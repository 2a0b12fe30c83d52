//! Notices that this node's link is thin, and gives dials over a thin link more time.
//!
//! Such a link carries two or three handshakes at once. The other nodes cannot see that: their dials would meet there,
//! and each slow dial would bring a second transport and detours. So the node says in its record that its link is
//! thin, and opens the connections to its neighbours itself, one after the other.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Task;
use super::peer::Peer;
use crate::address;

/// A link is thin if its first handshake and the exchange after it take longer. A handshake alone may have waited for
/// a peer that was still starting. The link of a far node counts as thin too, which only makes the others patient.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(250);
const SLOW_EXCHANGE: Duration = Duration::from_millis(50);

/// A quick connection ends that verdict only after this time, because a shaped link lets short bursts through.
const THIN_FOR: Duration = Duration::from_secs(60);

/// The factor by which the timeouts of dials and probes grow on a thin link.
const SLOWNESS: u32 = 4;

/// How long a node waits for the dial of a neighbour on a thin link, which may have 15 others to dial.
const TIME_TO_DIAL: Duration = Duration::from_secs(12);

impl Task {
    /// Judges the link by a new connection to another host, whose ends have needed `exchange` to identify themselves.
    pub(super) fn judge_link(&mut self, peer: PeerId, exchange: Duration, now: Instant) {
        let handshake = self.shared.dials.take_longest_handshake();
        let is_slow = handshake > SLOW_HANDSHAKE && exchange > SLOW_EXCHANGE;

        // Later connections are as likely to be slow because of the peer.
        let is_first = !self.peers.values().any(|other| other.id != peer && other.is_member() && other.answers());
        if is_slow && is_first && self.slowness() == 1 && !self.shared.book.lock().is_thin(&peer) {
            tracing::debug!(?handshake, ?exchange, "this node's link is thin");
            self.thin_since = Some(now);
        } else if handshake < SLOW_HANDSHAKE / 4 && exchange < SLOW_EXCHANGE {
            self.thin_since.take_if(|since| *since + THIN_FOR < now);
        }

        let is_thin = self.thin_since.is_some();
        self.shared.is_thin.store(is_thin, Ordering::Relaxed);
        self.shared.dials.budget.set_narrow(is_thin);
        self.swarm.behaviour_mut().gate.is_thin = is_thin;
        self.swarm.behaviour_mut().autonat_client.is_thin = is_thin;
    }

    /// Until when this node leaves its link to the dials of its neighbours. Kademlia's dials know no budget.
    pub(super) fn busy_until(&self, now: Instant) -> Option<Instant> {
        self.thin_since.map(|since| since + 2 * TIME_TO_DIAL).filter(|until| now < *until)
    }

    /// The factor for the timeouts that concern this peer.
    pub(super) fn slowness_towards(&self, peer: &PeerId) -> u32 {
        self.slowness().max(if self.shared.is_path_thin(peer) { SLOWNESS } else { 1 })
    }

    /// Whether an early detour would only double the dial through the peer's relay, which a thin link cannot afford.
    pub(super) fn may_dial_through_relay(&self, peer: &PeerId) -> bool {
        self.thin_since.is_some() && self.shared.book.lock().get(peer).iter().any(address::is_relayed)
    }

    /// Whether the peer was lost on a thin link. It dials its neighbours when it returns, so retries can be rare.
    pub(super) fn leaves_return_to(&self, peer: &PeerId) -> bool {
        let book = self.shared.book.lock();
        self.thin_since.is_none() && book.is_thin(peer) && book.is_gone(peer)
    }

    /// Whether the peer is a neighbour on a thin link, and may still get round to dialling this node.
    pub(super) fn awaits_dial_of(&self, peer: &Peer, now: Instant) -> bool {
        let is_its_turn = self.thin_since.is_none() || self.own > peer.id;

        is_its_turn
            && now < peer.since + TIME_TO_DIAL
            && self.is_neighbour(&peer.id)
            && self.shared.book.lock().is_thin(&peer.id)
    }
}
