//! Learns from each direct connection where its two ends can be reached.

use std::time::Instant;

use hashbrown::HashSet;
use libp2p::Multiaddr;
use libp2p::swarm::{ConnectionId, FromSwarm, NetworkBehaviour, NewExternalAddrCandidate};
use sinew_wire::PeerId;

use super::Task;
use super::peer::Connection;
use crate::address;
use crate::reach::Origin;

/// Maximum number of addresses at which a hole is punched.
pub(super) const HOLES: usize = 4;

impl Task {
    /// A member has identified itself on a connection, and sees this node at `observed`.
    pub(super) fn learn_addresses(&mut self, peer: PeerId, id: ConnectionId, observed: &Multiaddr, now: Instant) {
        let known = self.holes();
        let connection = self.peers.get_mut(&peer).and_then(|peer| peer.connection(id));
        let Some(connection) = connection.filter(|connection| !connection.relayed) else { return };

        self.shared.remote_mut(peer).addresses.clear_failures();
        if connection.dialled && address::ip(&connection.remote).is_some_and(|ip| !ip.is_loopback()) {
            self.shared.remote_mut(peer).addresses.answered(connection.remote.clone());
        }

        let observed = address::split_peer(observed.clone()).0;
        if address::check(&observed).is_err() || address::is_relayed(&observed) {
            return;
        }

        let listeners = self.swarm.listeners().filter(|one| !address::is_relayed(one));
        let own: HashSet<_> = listeners.filter_map(address::ip).collect();
        self.addresses_dirty |= self.own_addresses.observed(&observed, connection.unaided, &own);

        if let Some(seen) = address::ip(&observed).filter(|_| connection.from_listener) {
            let origin = match (connection.dialled, connection.unaided) {
                (true, _) => Origin::Dialled,
                (false, true) => Origin::Unaided,
                (false, false) => Origin::Aided,
            };
            self.reach.observed(seen, origin, &own, now);
            let former = std::mem::replace(&mut *self.shared.router.lock(), self.reach.router());
            self.addresses_dirty |= former != self.reach.router();
        }

        let socket = address::quic_socket(&observed).filter(|socket| !socket.ip().is_loopback());
        if socket.is_none() || !connection.from_listener {
            return;
        }

        // A hole opens only for the port from which this node dials.
        let from = address::quic_socket(&connection.remote).and_then(|peer| self.quic.towards(peer).ok());
        if connection.accepted_at.zip(from).is_some_and(|(at, from)| at.port() != from.address().port()) {
            return;
        }
        connection.observed = Some(observed.clone());

        // libp2p-identify puts our own port in place of one that a router has changed, and no hole opens there.
        if self.holes().contains(&observed) {
            if !known.contains(&observed) {
                self.holes_changed = now;
            }
            let candidate = NewExternalAddrCandidate { addr: &observed };
            self.swarm.behaviour_mut().dcutr.on_swarm_event(FromSwarm::NewExternalAddrCandidate(candidate));
        }
    }

    /// Where the peers see our QUIC listeners, from the oldest connection on.
    fn observations(&self) -> impl Iterator<Item = &Multiaddr> {
        let connections = self.peers.values().flat_map(|peer| &peer.connections);
        let mut working: Vec<&Connection> = connections.filter(|one| one.works() && one.observed.is_some()).collect();
        working.sort_by_key(|one| one.opened);
        working.into_iter().filter_map(|one| one.observed.as_ref())
    }

    /// The addresses at which a hole to this node may open. One port per host is enough: if a router has given out
    /// several, it gives the next peer yet another.
    pub(super) fn holes(&self) -> Vec<Multiaddr> {
        let mut holes: Vec<Multiaddr> = Vec::new();
        for one in self.observations() {
            if holes.len() < HOLES && holes.iter().all(|hole| address::ip(hole) != address::ip(one)) {
                holes.push(one.clone());
            }
        }
        holes
    }

    pub(super) fn is_behind_symmetric_nat(&self) -> bool {
        let holes = self.holes();
        self.observations().any(|one| holes.iter().any(|hole| hole != one && address::ip(hole) == address::ip(one)))
    }
}
