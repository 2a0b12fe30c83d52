//! Kademlia, without its warning on a node that has not met another node yet.

use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};

use libp2p::core::Endpoint;
use libp2p::core::transport::{ListenerId, PortUse};
use libp2p::swarm::behaviour::NewListenAddr;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, kad};

use crate::store::Store;

type Inner = kad::Behaviour<Store>;

/// Tells Kademlia of this node's listen addresses only once the node has a connection.
///
/// A new address makes an unconnected Kademlia bootstrap, and warn that it knows no peers. That is normal for the first
/// node of a realm, and no setting turns it off. Kademlia needs the addresses only to answer peers.
pub(crate) struct Kademlia {
    inner: Inner,
    /// The current listen addresses, until the first connection.
    held: Option<Vec<(ListenerId, Multiaddr)>>,
}

impl Kademlia {
    pub(crate) const fn new(inner: Inner) -> Self {
        Self { inner, held: Some(Vec::new()) }
    }
}

impl Deref for Kademlia {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

impl DerefMut for Kademlia {
    fn deref_mut(&mut self) -> &mut Inner {
        &mut self.inner
    }
}

impl NetworkBehaviour for Kademlia {
    type ConnectionHandler = THandler<Inner>;
    type ToSwarm = kad::Event;

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.inner.handle_pending_outbound_connection(connection, peer, addresses, role)
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_inbound_connection(connection, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_outbound_connection(connection, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match (&mut self.held, event) {
            (Some(held), FromSwarm::NewListenAddr(new)) => held.push((new.listener_id, new.addr.clone())),
            (Some(held), FromSwarm::ExpiredListenAddr(expired)) => held.retain(|(_, address)| address != expired.addr),
            (Some(_), FromSwarm::ConnectionEstablished(_)) => {
                self.inner.on_swarm_event(event);

                for (listener_id, address) in self.held.take().unwrap_or_default() {
                    self.inner.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr { listener_id, addr: &address }));
                }
            }
            _ => self.inner.on_swarm_event(event),
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<kad::Event, THandlerInEvent<Self>>> {
        self.inner.poll(cx)
    }
}
