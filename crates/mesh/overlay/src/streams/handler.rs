use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::PeerId;
use libp2p::core::upgrade::{InboundUpgrade, ReadyUpgrade, UpgradeInfo};
use libp2p::swarm::handler::{ConnectionEvent, DialUpgradeError, FullyNegotiatedInbound, FullyNegotiatedOutbound};
use libp2p::swarm::{
    ConnectionHandler, ConnectionHandlerEvent, ConnectionId, Stream, StreamProtocol, StreamUpgradeError,
    SubstreamProtocol,
};

use super::{Event, Kind, Names, Problem};

/// Timeout for negotiating a stream's protocol.
const NEGOTIATION: Duration = Duration::from_secs(10);

/// Maximum inbound streams queued between two polls.
const WAITING: usize = 64;

/// A stream to open.
#[derive(Debug)]
pub(crate) struct OpenStream {
    pub(super) kind: Kind,
    pub(super) token: u64,
}

/// Opens and accepts the streams of one connection.
pub(crate) struct Handler {
    peer: PeerId,
    connection: ConnectionId,
    protocols: Protocols,
    wanted: VecDeque<OpenStream>,
    events: VecDeque<Event>,
}

impl Handler {
    pub(super) fn new(peer: PeerId, connection: ConnectionId, protocols: Names) -> Self {
        Self { peer, connection, protocols: Protocols(protocols), wanted: VecDeque::new(), events: VecDeque::new() }
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = OpenStream;
    type ToBehaviour = Event;
    type InboundProtocol = Protocols;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = u64;

    fn listen_protocol(&self) -> SubstreamProtocol<Protocols> {
        SubstreamProtocol::new(self.protocols.clone(), ()).with_timeout(NEGOTIATION)
    }

    /// The overlay task closes idle connections, because only it knows which ones are needed.
    fn connection_keep_alive(&self) -> bool {
        true
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, u64, Event>> {
        if let Some(event) = self.events.pop_front() {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(event));
        }
        if let Some(OpenStream { kind, token }) = self.wanted.pop_front() {
            let upgrade = ReadyUpgrade::new(self.protocols.0[kind as usize].clone());
            let protocol = SubstreamProtocol::new(upgrade, token).with_timeout(NEGOTIATION);
            return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol });
        }
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, event: OpenStream) {
        self.wanted.push_back(event);
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Protocols, Self::OutboundProtocol, (), u64>) {
        match event {
            // Only a misbehaving peer exceeds the limit. Its extra streams are reset.
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound { protocol: (stream, kind), .. })
                if self.events.len() < WAITING =>
            {
                self.events.push_back(Event::Inbound { peer: self.peer, connection: self.connection, kind, stream });
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound { protocol: stream, info: token }) => {
                self.events.push_back(Event::Opened { token, connection: self.connection, stream });
            }
            ConnectionEvent::DialUpgradeError(DialUpgradeError { info: token, error }) => {
                let problem = match error {
                    StreamUpgradeError::NegotiationFailed => Problem::Unsupported,
                    StreamUpgradeError::Timeout => Problem::Io(io::ErrorKind::TimedOut.into()),
                    StreamUpgradeError::Io(error) => Problem::Io(error),
                    StreamUpgradeError::Apply(never) => match never {},
                };
                self.events.push_back(Event::Failed { token, problem });
            }
            _ => {}
        }
    }
}

/// The protocol names, indexed by [`Kind`]. As an upgrade, it returns the stream unchanged with its kind.
#[derive(Clone)]
pub(crate) struct Protocols(Names);

impl UpgradeInfo for Protocols {
    type Info = StreamProtocol;
    type InfoIter = Names;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.clone()
    }
}

impl InboundUpgrade<Stream> for Protocols {
    type Output = (Stream, Kind);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, protocol: StreamProtocol) -> Self::Future {
        let kind = Kind::ALL.into_iter().find(|kind| self.0[*kind as usize] == protocol);
        ready(Ok((stream, kind.expect("only these protocols are offered"))))
    }
}
