//! Turns WebSockets into connections of the swarm. The incoming ones come from the node's HTTP listener.

use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use sinew_link::{ByteStream, Plane, WebAddress, look_up, open_websocket};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use crate::address;

/// Incoming WebSockets that wait for the swarm. Further ones are refused.
const ARRIVALS: usize = 256;

/// The swarm dials all addresses of a peer and keeps the first connection. This lets QUIC, and then TCP, be first.
const DIRECT_FIRST: Duration = Duration::from_millis(900);

/// Timeout for opening a WebSocket, which takes up to five round trips.
const OPEN: Duration = Duration::from_secs(10);

pub(crate) type Arrival = (Box<dyn ByteStream>, SocketAddr);

pub(crate) struct WebTransport {
    arrivals: mpsc::Receiver<Arrival>,
    listener: ListenerId,
}

impl WebTransport {
    pub(crate) fn new() -> (Self, mpsc::Sender<Arrival>) {
        let (sender, arrivals) = mpsc::channel(ARRIVALS);
        (Self { arrivals, listener: ListenerId::next() }, sender)
    }
}

impl Transport for WebTransport {
    type Output = Compat<Box<dyn ByteStream>>;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Self::Output>>;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let url = address::url(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
        Ok(Box::pin(async move {
            sleep(DIRECT_FIRST).await;
            look_up(&url).await.map_err(io::Error::other)?;

            let target: WebAddress<'_> = url.web().ok_or(io::ErrorKind::InvalidInput)?;
            let stream = timeout(OPEN, open_websocket(target, Plane::Overlay)).await??;
            Ok(stream.compat())
        }))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let Poll::Ready(Some((stream, remote))) = self.arrivals.poll_recv(cx) else { return Poll::Pending };

        // `remote` is often a proxy. The peer is told this address and offers it for hole punching, and libp2p dials
        // whatever ends in a TCP port. With `/wss` at both ends, no transport takes it.
        let web = Multiaddr::from(Protocol::Wss("/".into()));
        Poll::Ready(TransportEvent::Incoming {
            listener_id: self.listener,
            upgrade: ready(Ok(stream.compat())),
            send_back_addr: web
                .clone()
                .with(remote.ip().into())
                .with(Protocol::Tcp(remote.port()))
                .with(Protocol::Wss("/".into())),
            local_addr: web,
        })
    }
}
