//! Connections on demand: the budget of handshakes, and what stands in for the connections that a large realm lacks.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Task;
use super::peer::Peer;
use crate::{handshakes, peer_id};

/// New neighbours learn of each other at the same time. The one with the greater id gives the other this long to dial.
const HEAD_START: Duration = Duration::from_millis(300);

/// In a large realm, an unused connection to another than a neighbour is closed after this time.
const IDLE: Duration = Duration::from_secs(20);

/// For this long after its start, a node does not leave its candidates to the next sweep.
pub(super) const STARTING: Duration = Duration::from_secs(8);

/// Members that one sweep enters into the DHT's routing table, or removes.
const ROUTES_PER_SWEEP: usize = 32;

impl Task {
    pub(super) fn is_large(&self) -> bool {
        self.shared.neighbours.load().is_some()
    }

    pub(super) fn slowness(&self) -> u32 {
        self.shared.slowness.load(Ordering::Relaxed)
    }

    /// Whether the membership watches this peer without needing a connection from here.
    pub(super) fn is_on_demand(&self, peer: &PeerId) -> bool {
        self.is_large() && self.shared.remote(peer).is_live()
    }

    pub(super) fn idle_timeout(&self, peer: &PeerId) -> Duration {
        let longest = self.config.idle_timeout;
        if self.shared.is_neighbour(peer) { longest } else { longest.min(IDLE) }
    }

    pub(super) fn handshakes(&self) -> u32 {
        self.swarm.network_info().connection_counters().num_pending_outgoing()
    }

    fn max_handshakes(&self) -> u32 {
        handshakes::budget(self.slowness())
    }

    /// Gives handshakes more time if this node is slow, or depends on bootstrap nodes that may be swamped.
    pub(super) fn update_patience(&self) {
        let is_slow = self.is_large() && self.slowness() > 2;
        let is_stuck = self.config.remembered.is_empty() && self.bootstrap.has_only_failed();
        self.shared.is_patient.store(is_slow || is_stuck, Ordering::Relaxed);
    }

    /// Whether there is room for a retry, a detour or a better path. Half of the budget is kept for first dials.
    pub(super) fn has_spare_handshakes(&self) -> bool {
        let link = &self.shared.dials.budget;
        self.handshakes() < self.max_handshakes() / 2 && link.in_use() < link.limit().div_ceil(2)
    }

    /// Whether the dial of a peer has to wait for a later tick.
    pub(super) fn must_wait(&self, peer: &Peer, now: Instant) -> bool {
        let yields =
            self.is_large() && self.own > peer.id && peer.waiting.is_empty() && self.shared.is_neighbour(&peer.id);
        (yields && now < peer.since + HEAD_START * self.slowness())
            || self.awaits_dial_of(peer, now)
            || !self.has_room_for_dial()
    }

    /// Whether both the CPU and the link have room for a first dial.
    pub(super) fn has_room_for_dial(&self) -> bool {
        self.handshakes() < self.max_handshakes() && self.shared.dials.has_room()
    }

    /// A handshake has ended, so a dial that waits for the budget need not wait for the next tick.
    pub(super) fn pass_turn(&mut self, now: Instant) {
        if self.shared.dials.take_waiting() {
            self.dial_waiting(now);
        }
    }

    /// Starts the dials that have waited, those of neighbours first.
    pub(super) fn dial_waiting(&mut self, now: Instant) {
        let waiting = self.peers.values().filter(|peer| peer.awaits_dial());
        let mut waiting: Vec<_> =
            waiting.map(|peer| (!self.shared.is_neighbour(&peer.id), peer.since, peer.id)).collect();
        waiting.sort_unstable();

        for (_, _, peer) in waiting {
            self.connect(peer, now);
        }

        if now.saturating_duration_since(self.started) < STARTING {
            self.dial_candidates(now);
        }
    }

    /// Dials a bootstrap address again once its node is gone, because another may have taken its place.
    pub(super) fn review_resting(&mut self, now: Instant) {
        let is_alone = !self.peers.values().any(Peer::is_member);
        for peer in std::mem::take(&mut self.resting) {
            if self.peers.get(&peer).is_some_and(Peer::is_member) {
                continue;
            }

            if is_alone || !self.is_on_demand(&peer) {
                self.bootstrap.lost(peer, None, now);
            } else {
                self.resting.push(peer);
            }
        }
    }

    /// Keeps the live members in the DHT's routing table, which connections alone fill only in a small realm.
    pub(super) fn update_routes(&mut self) {
        let changed = self.shared.remotes.lock().take_changed(ROUTES_PER_SWEEP / self.slowness() as usize);
        for peer in changed {
            let libp2p_id = peer_id::to_libp2p(&peer);
            if self.swarm.is_connected(&libp2p_id) {
                continue;
            }

            if self.is_on_demand(&peer) {
                // One is enough, because each dial also gets the peer's known addresses.
                let first = self.shared.remote(&peer).addresses.iter().take(1).cloned().collect();
                self.set_routes(&libp2p_id, first);
            } else {
                self.forget_route(&libp2p_id);
            }
        }
    }
}
