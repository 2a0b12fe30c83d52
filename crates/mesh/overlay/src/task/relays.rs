//! This node's reservations at the relays of its realm.

use std::time::{Duration, Instant};

use libp2p::Multiaddr;
use libp2p::core::transport::ListenerId;
use sinew_wire::PeerId;

use crate::backoff::jittered;

/// Maximum relays to use in addition to the configured ones.
const AUTOMATIC: usize = 2;

/// Delay after the first failure. It doubles with each failure.
const FIRST: Duration = Duration::from_secs(1);

/// Maximum delay.
const LONGEST: Duration = Duration::from_secs(30);

struct Relay {
    peer: PeerId,
    /// `<relay>/p2p/ID/p2p-circuit`, if it is configured.
    configured: Option<Multiaddr>,
    listener: Option<ListenerId>,
    granted: bool,
    failures: u32,
    next: Instant,
}

#[derive(Default)]
pub(super) struct Relays {
    relays: Vec<Relay>,
}

impl Relays {
    pub(super) fn configure(&mut self, peer: PeerId, circuit: Multiaddr, now: Instant) {
        let configured = Some(circuit);
        self.relays.push(Relay { peer, configured, listener: None, granted: false, failures: 0, next: now });
    }

    /// Adds a directly connected relay as a candidate for a reservation.
    pub(super) fn offer(&mut self, peer: PeerId, now: Instant) {
        let automatic = self.relays.iter().filter(|relay| relay.configured.is_none()).count();
        if automatic < AUTOMATIC && !self.relays.iter().any(|relay| relay.peer == peer) {
            self.relays.push(Relay { peer, configured: None, listener: None, granted: false, failures: 0, next: now });
        }
    }

    /// The reservations to request now, each with its configured address, if any.
    pub(super) fn due(&self, now: Instant) -> Vec<(PeerId, Option<Multiaddr>)> {
        let due = self.relays.iter().filter(|relay| relay.listener.is_none() && relay.next <= now);
        due.map(|relay| (relay.peer, relay.configured.clone())).collect()
    }

    pub(super) fn asked(&mut self, peer: PeerId, listener: ListenerId) {
        if let Some(relay) = self.relays.iter_mut().find(|relay| relay.peer == peer && relay.listener.is_none()) {
            relay.listener = Some(listener);
        }
    }

    pub(super) fn refused(&mut self, peer: PeerId, now: Instant) {
        if let Some(relay) = self.relays.iter_mut().find(|relay| relay.peer == peer && relay.listener.is_none()) {
            relay.failures = relay.failures.saturating_add(1);
            relay.next = now + jittered(FIRST, relay.failures, LONGEST);
        }
    }

    pub(super) fn granted(&mut self, peer: PeerId) {
        for relay in self.relays.iter_mut().filter(|relay| relay.peer == peer && relay.listener.is_some()) {
            relay.granted = true;
            relay.failures = 0;
        }
    }

    /// Schedules a retry after a listener has closed. Returns whether the listener belonged to a reservation.
    pub(super) fn closed(&mut self, listener: ListenerId, now: Instant) -> bool {
        let Some(relay) = self.relays.iter_mut().find(|relay| relay.listener == Some(listener)) else { return false };
        relay.listener = None;
        relay.granted = false;
        relay.failures = relay.failures.saturating_add(1);
        relay.next = now + jittered(FIRST, relay.failures, LONGEST);
        true
    }

    /// Removes the automatic relays that have disconnected, or all automatic relays unless `wanted`. Returns the
    /// listeners to close.
    pub(super) fn prune(&mut self, wanted: bool, is_connected: impl Fn(PeerId) -> bool) -> Vec<ListenerId> {
        let mut close = Vec::new();
        self.relays.retain(|relay| {
            // libp2p panics if a relay grants a reservation whose listener has been closed.
            let is_pending = relay.listener.is_some() && !relay.granted;
            let is_useful = wanted && (relay.listener.is_some() || is_connected(relay.peer));

            let stays = relay.configured.is_some() || is_pending || is_useful;
            if !stays {
                close.extend(relay.listener);
            }
            stays
        });
        close
    }

    /// Whether one of our reservations depends on the connection to this peer.
    pub(super) fn uses(&self, peer: PeerId) -> bool {
        self.relays.iter().any(|relay| relay.peer == peer && relay.listener.is_some())
    }

    pub(super) fn all_granted(&self) -> Vec<PeerId> {
        self.relays.iter().filter(|relay| relay.granted).map(|relay| relay.peer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_needless_reservation_is_closed_only_after_the_relay_has_answered() {
        let peer = PeerId::from_public_key([1; 32]);
        let listener = ListenerId::next();
        let mut relays = Relays::default();
        relays.offer(peer, Instant::now());
        relays.asked(peer, listener);
        assert!(relays.prune(false, |_| true).is_empty());

        relays.granted(peer);
        assert_eq!(relays.prune(false, |_| true), [listener]);
    }
}
