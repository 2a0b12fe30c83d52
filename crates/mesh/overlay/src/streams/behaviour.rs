use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll};

use hashbrown::HashMap;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};

use super::handler::{Handler, OpenStream};
use super::{Event, Kind, Names, Problem};

/// Maximum number of streams being opened per connection.
const OPENING: usize = 32;

pub(crate) struct Behaviour {
    names: Names,
    events: VecDeque<ToSwarm<Event, OpenStream>>,
    /// Tokens of the streams being opened.
    opening: HashMap<ConnectionId, Vec<u64>>,
}

impl Behaviour {
    pub(crate) fn new(names: Names) -> Self {
        Self { names, events: VecDeque::new(), opening: HashMap::new() }
    }

    /// Opens a stream on an established connection. An event with this token always follows.
    pub(crate) fn open(&mut self, peer: PeerId, connection: ConnectionId, kind: Kind, token: u64) {
        let opening = self.opening.entry(connection).or_default();
        if opening.len() >= OPENING {
            self.events.push_back(ToSwarm::GenerateEvent(Event::Failed { token, problem: Problem::Busy }));
            return;
        }
        opening.push(token);
        let handler = NotifyHandler::One(connection);
        self.events.push_back(ToSwarm::NotifyHandler { peer_id: peer, handler, event: OpenStream { kind, token } });
    }

    fn opened(&mut self, connection: ConnectionId, token: u64) {
        if let Some(opening) = self.opening.get_mut(&connection) {
            opening.retain(|other| *other != token);
            if opening.is_empty() {
                self.opening.remove(&connection);
            }
        }
    }

    fn handler(&self, peer: PeerId, connection: ConnectionId) -> Handler {
        Handler::new(peer, connection, self.names.clone())
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Event;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(peer, connection))
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(peer, connection))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ConnectionClosed(ConnectionClosed { connection_id, .. }) = event {
            for token in self.opening.remove(&connection_id).into_iter().flatten() {
                let problem = Problem::Io(io::ErrorKind::ConnectionReset.into());
                self.events.push_back(ToSwarm::GenerateEvent(Event::Failed { token, problem }));
            }
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        if let Event::Opened { token, .. } | Event::Failed { token, .. } = event {
            self.opened(connection, token);
        }
        self.events.push_back(ToSwarm::GenerateEvent(event));
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.events.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}
