//! Limits the number of connections.
//!
//! libp2p's `connection_limits` does the same, but keeps an entry for every peer that has ever connected.

use std::convert::Infallible;
use std::task::{Context, Poll};

use hashbrown::{HashMap, HashSet};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
    dummy,
};
use libp2p::{Multiaddr, PeerId};
use sinew_link::HandshakeTurn;

/// Maximum connections to one peer. There are briefly two when both sides dial, and more during hole punching or an
/// AutoNAT test.
pub(crate) const PER_PEER: usize = 6;

/// Maximum pending handshakes in each direction.
const PENDING: usize = 256;

/// The cause of a denied connection.
#[derive(Debug, thiserror::Error)]
#[error("connection limit exceeded: at most {limit} {what} are allowed")]
pub(crate) struct Exceeded {
    limit: usize,
    what: &'static str,
}

fn check(count: usize, limit: usize, what: &'static str) -> Result<(), ConnectionDenied> {
    if count < limit { Ok(()) } else { Err(ConnectionDenied::new(Exceeded { limit, what })) }
}

/// Denies the connections that would exceed a limit. It keeps nothing of a connection that has closed.
#[derive(Default)]
pub(crate) struct Behaviour {
    max_connections: usize,
    pending_incoming: HashSet<ConnectionId>,
    /// Each with its turn, if the overlay task has started it.
    pending_outgoing: HashMap<ConnectionId, Option<HandshakeTurn>>,
    established: usize,
    established_incoming: usize,
    per_peer: HashMap<PeerId, usize>,
}

impl Behaviour {
    pub(crate) fn new(max_connections: usize) -> Self {
        Self { max_connections, ..Self::default() }
    }

    /// Keeps a turn until the dial has ended.
    pub(crate) fn hold(&mut self, dial: ConnectionId, turn: HandshakeTurn) {
        if let Some(held) = self.pending_outgoing.get_mut(&dial) {
            *held = Some(turn);
        }
    }

    fn admit(&self, peer: &PeerId) -> Result<dummy::ConnectionHandler, ConnectionDenied> {
        check(self.per_peer.get(peer).copied().unwrap_or(0), PER_PEER, "established connections per peer")?;
        check(self.established, self.max_connections, "established connections")?;
        Ok(dummy::ConnectionHandler)
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        check(self.pending_incoming.len(), PENDING, "pending incoming connections")?;
        self.pending_incoming.insert(connection);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.pending_incoming.remove(&connection);

        // Reserve an eighth for our own dials, in case of a flood of incoming connections.
        let max_incoming = (self.max_connections / 8 * 7).max(1);
        check(self.established_incoming, max_incoming, "established incoming connections")?;
        self.admit(&peer)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        _: Option<PeerId>,
        _: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        check(self.pending_outgoing.len(), PENDING, "pending outgoing connections")?;
        self.pending_outgoing.insert(connection, None);
        Ok(Vec::new())
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.pending_outgoing.remove(&connection);
        self.admit(&peer)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(opened) => {
                self.established += 1;
                self.established_incoming += usize::from(opened.endpoint.is_listener());
                self.per_peer.insert(opened.peer_id, opened.other_established + 1);
            }
            // The swarm reports this exactly once for each connection that it has reported as established.
            FromSwarm::ConnectionClosed(closed) => {
                self.established -= 1;
                self.established_incoming -= usize::from(closed.endpoint.is_listener());

                match closed.remaining_established {
                    0 => self.per_peer.remove(&closed.peer_id),
                    remaining => self.per_peer.insert(closed.peer_id, remaining),
                };
            }
            FromSwarm::DialFailure(failure) => _ = self.pending_outgoing.remove(&failure.connection_id),
            FromSwarm::ListenFailure(failure) => _ = self.pending_incoming.remove(&failure.connection_id),
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::ConnectedPoint;
    use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};

    use super::*;

    fn incoming() -> ConnectedPoint {
        ConnectedPoint::Listener { local_addr: Multiaddr::empty(), send_back_addr: Multiaddr::empty() }
    }

    /// Takes an incoming connection through the steps of the swarm. Returns whether it was admitted.
    fn accept(limits: &mut Behaviour, peer_id: PeerId, other_established: usize) -> bool {
        let connection_id = ConnectionId::new_unchecked(0);
        let address = Multiaddr::empty();
        limits.handle_pending_inbound_connection(connection_id, &address, &address).unwrap();
        if limits.handle_established_inbound_connection(connection_id, peer_id, &address, &address).is_err() {
            return false;
        }

        let endpoint = &incoming();
        let opened =
            ConnectionEstablished { peer_id, connection_id, endpoint, failed_addresses: &[], other_established };
        limits.on_swarm_event(FromSwarm::ConnectionEstablished(opened));
        true
    }

    fn close(limits: &mut Behaviour, peer_id: PeerId, remaining_established: usize) {
        let connection_id = ConnectionId::new_unchecked(0);
        let endpoint = &incoming();
        let closed = ConnectionClosed { peer_id, connection_id, endpoint, cause: None, remaining_established };
        limits.on_swarm_event(FromSwarm::ConnectionClosed(closed));
    }

    #[test]
    fn a_peer_is_counted_only_while_it_has_connections() {
        let mut limits = Behaviour::new(64);
        let peer = PeerId::random();
        assert!((0..PER_PEER).all(|open| accept(&mut limits, peer, open)));
        assert!(!accept(&mut limits, peer, PER_PEER));

        (0..PER_PEER).rev().for_each(|remaining| close(&mut limits, peer, remaining));
        assert!(limits.per_peer.is_empty() && limits.pending_incoming.is_empty());
        assert_eq!((limits.established, limits.established_incoming), (0, 0));
    }

    #[test]
    fn incoming_connections_leave_room_for_dials() {
        let mut limits = Behaviour::new(16);
        assert_eq!((0..20).filter(|_| accept(&mut limits, PeerId::random(), 0)).count(), 14);
        assert!(limits.admit(&PeerId::random()).is_ok());
    }
}
