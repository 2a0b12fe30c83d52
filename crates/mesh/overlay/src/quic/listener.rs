//! Turns the peers of an endpoint, and the addresses of its host, into the swarm's events.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, ready};

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use if_watch::IfEvent;
use if_watch::tokio::IfWatcher;
use libp2p::Multiaddr;
use libp2p::core::transport::{ListenerId, TransportEvent};
use libp2p::multiaddr::Protocol;
use sinew_link::MeshEndpoint;

use super::muxer::{Handshake, Muxer};

type Event = TransportEvent<Handshake, io::Error>;

pub(super) struct Listener {
    id: ListenerId,
    endpoint: MeshEndpoint,
    /// The address of a specific listener, or those of the host's interfaces.
    addresses: BoxStream<'static, io::Result<IfEvent>>,
    peers: BoxStream<'static, (SocketAddr, Handshake)>,
}

impl Listener {
    pub(super) fn new(id: ListenerId, endpoint: MeshEndpoint) -> io::Result<Self> {
        let ip = endpoint.address().ip();
        let addresses = match ip.is_unspecified() {
            true => IfWatcher::new()?.boxed(),
            false => stream::iter([Ok(IfEvent::Up(ip.into()))]).boxed(),
        };

        let accept = async |endpoint: MeshEndpoint| {
            let (from, handshake) = endpoint.accept().await?;
            Some(((from, Muxer::after(handshake).boxed()), endpoint))
        };
        Ok(Self { id, addresses, peers: stream::unfold(endpoint.clone(), accept).boxed(), endpoint })
    }

    pub(super) const fn id(&self) -> ListenerId {
        self.id
    }

    pub(super) const fn endpoint(&self) -> &MeshEndpoint {
        &self.endpoint
    }

    /// Must not be called again after `ListenerClosed`.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        let (listener_id, own) = (self.id, self.endpoint.address());
        let at = |ip: IpAddr| (ip.is_ipv4() == own.is_ipv4()).then(|| multiaddress(SocketAddr::new(ip, own.port())));

        while let Poll::Ready(Some(change)) = self.addresses.poll_next_unpin(cx) {
            let event = match change {
                Ok(IfEvent::Up(net)) => {
                    at(net.addr()).map(|listen_addr| Event::NewAddress { listener_id, listen_addr })
                }
                Ok(IfEvent::Down(net)) => {
                    at(net.addr()).map(|listen_addr| Event::AddressExpired { listener_id, listen_addr })
                }
                Err(error) => Some(Event::ListenerError { listener_id, error }),
            };
            if let Some(event) = event {
                return Poll::Ready(event);
            }
        }

        let Some((from, upgrade)) = ready!(self.peers.poll_next_unpin(cx)) else {
            return Poll::Ready(Event::ListenerClosed { listener_id, reason: Ok(()) });
        };
        let (local_addr, send_back_addr) = (multiaddress(own), multiaddress(from));
        Poll::Ready(Event::Incoming { listener_id, upgrade, local_addr, send_back_addr })
    }
}

fn multiaddress(socket: SocketAddr) -> Multiaddr {
    Multiaddr::from(socket.ip()).with(Protocol::Udp(socket.port())).with(Protocol::QuicV1)
}
