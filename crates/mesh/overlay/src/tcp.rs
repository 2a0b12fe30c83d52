//! The swarm's TCP transport, on ports of its own and on those of the listeners for clients.
//!
//! libp2p's transport cannot listen on all interfaces without netlink, and misreads the address of a VPN's interface.

use std::future::{Ready, ready};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt, stream};
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::tcp::tokio::TcpStream;
use sinew_link::SharedPort;
use sinew_link::Transport::Tls as TCP;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::sleep;

use crate::address;
use crate::listener::Listeners;

/// Connections that the kernel queues until they are accepted.
const BACKLOG: u32 = 1024;

/// The pause after a failed accept, which usually means that the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Accepted = Ready<io::Result<TcpStream>>;

pub(crate) struct Tcp {
    shared: Vec<SharedPort>,
    own: Vec<SocketAddr>,
    listeners: Listeners<Accepted>,
}

impl Tcp {
    pub(crate) fn new(shared: Vec<SharedPort>) -> Self {
        Self { shared, own: Vec::new(), listeners: Listeners::new() }
    }

    fn listen(&mut self, id: ListenerId, at: SocketAddr) -> io::Result<()> {
        if let Some(port) = self.shared.iter().find(|port| port.serves(TCP, at)) {
            let accept = async |port: SharedPort| Some((port.next_tcp().await?, port));
            self.listeners.add(id, (TCP, at), peers(stream::unfold(port.clone(), accept)));
            return Ok(());
        }

        let listener = bound_socket(at)?.listen(BACKLOG)?;
        let at = listener.local_addr()?;
        self.own.push(at);

        let accept = async |listener: TcpListener| Some((accept(&listener).await, listener));
        self.listeners.add(id, (TCP, at), peers(stream::unfold(listener, accept)));
        Ok(())
    }

    /// A dial from a listener's port shows the peer where this node can be reached, and can punch a hole.
    fn source_for(&self, to: SocketAddr) -> Option<SocketAddr> {
        let reaches = |own: &&SocketAddr| {
            own.is_ipv4() == to.is_ipv4()
                && (own.ip().is_unspecified() || own.ip().is_loopback() == to.ip().is_loopback())
        };

        let port = self.own.iter().find(reaches)?.port();
        Some(if to.is_ipv4() { (Ipv4Addr::UNSPECIFIED, port).into() } else { (Ipv6Addr::UNSPECIFIED, port).into() })
    }
}

impl Transport for Tcp {
    type Output = TcpStream;
    type Error = io::Error;
    type ListenerUpgrade = Accepted;
    type Dial = BoxFuture<'static, io::Result<TcpStream>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        let at = socket_of(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
        self.listen(id, at).map_err(TransportError::Other)
    }

    /// The overlay removes only its reservations at relays.
    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let to = socket_of(&address).filter(|to| to.port() != 0 && !to.ip().is_unspecified());
        let to = to.ok_or(TransportError::MultiaddrNotSupported(address))?;

        let from = self.source_for(to).filter(|_| options.port_use == PortUse::Reuse);
        Ok(Box::pin(async move { prepared(connect(from, to).await?) }))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Accepted, io::Error>> {
        self.listeners.poll(cx)
    }
}

fn socket_of(address: &Multiaddr) -> Option<SocketAddr> {
    address::socket(address).filter(|(transport, _)| *transport == TCP).map(|(_, at)| at)
}

fn new_socket(like: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if like.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if like.is_ipv6() {
        SockRef::from(&socket).set_only_v6(true)?;
    }

    socket.set_reuseaddr(true)?;
    Ok(socket)
}

/// A listener and the dials from its port share that port.
fn bound_socket(at: SocketAddr) -> io::Result<TcpSocket> {
    let socket = new_socket(at)?;
    #[cfg(unix)]
    socket.set_reuseport(true)?;
    socket.bind(at)?;
    Ok(socket)
}

async fn connect(from: Option<SocketAddr>, to: SocketAddr) -> io::Result<tokio::net::TcpStream> {
    if let Some(from) = from {
        match bound_socket(from)?.connect(to).await {
            // These two ports already have a connection.
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
            connected => return connected,
        }
    }
    new_socket(to)?.connect(to).await
}

async fn accept(listener: &TcpListener) -> (tokio::net::TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::debug!(%error, "an incoming connection failed"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

fn peers(
    accepted: impl Stream<Item = (tokio::net::TcpStream, SocketAddr)>,
) -> impl Stream<Item = (SocketAddr, Accepted)> {
    accepted.map(|(stream, from)| (from, ready(prepared(stream))))
}

fn prepared(stream: tokio::net::TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(TcpStream(stream))
}
