//! A port that serves both the clients and the overlay.
//!
//! Its [`Listener`](crate::Listener) accepts everything, and hands the overlay's connections over. Over TCP it knows them
//! by their first byte. Over QUIC it knows them by the mark of their first packet, or else by their ALPN.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use quinn::{Connecting, Endpoint};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc};

use crate::Transport;
use crate::socket::Families;

/// Connections that wait for the overlay, which paces its handshakes. Further ones are refused, and dial again.
const WAITING: usize = 512;

/// libp2p begins a TCP connection with the length of `/multistream/1.0.0\n`, and TLS begins with 0x16.
pub(crate) const OVERLAY_FIRST_BYTE: u8 = 0x13;

/// A QUIC connection for the overlay.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(crate) enum Handed {
    Unanswered(quinn::Incoming),
    /// Only its ALPN has shown what it is.
    Answered(Connecting),
}

pub(crate) type TcpArrival = (TcpStream, SocketAddr);

/// The overlay's side of a port that [`Listener::share`](crate::Listener::share) has shared.
#[derive(Debug, Clone)]
pub struct SharedPort {
    bound: SocketAddr,
    families: Families,
    arrivals: Arrivals,
}

#[derive(Debug, Clone)]
enum Arrivals {
    Quic(Endpoint, Arc<Mutex<mpsc::Receiver<Handed>>>),
    Tcp(Arc<Mutex<mpsc::Receiver<TcpArrival>>>),
}

impl SharedPort {
    pub(crate) fn quic(endpoint: Endpoint, bound: SocketAddr, families: Families) -> (Self, mpsc::Sender<Handed>) {
        let (sender, receiver) = mpsc::channel(WAITING);
        (Self { bound, families, arrivals: Arrivals::Quic(endpoint, Arc::new(receiver.into())) }, sender)
    }

    pub(crate) fn tcp(bound: SocketAddr, families: Families) -> (Self, mpsc::Sender<TcpArrival>) {
        let (sender, receiver) = mpsc::channel(WAITING);
        (Self { bound, families, arrivals: Arrivals::Tcp(Arc::new(receiver.into())) }, sender)
    }

    /// Whether this is the socket for an address. [`Transport::Tls`] stands for TCP.
    pub fn serves(&self, transport: Transport, at: SocketAddr) -> bool {
        let takes_ipv4 = self.families == Families::Both && self.bound.ip().is_unspecified();
        transport == self.transport()
            && (at == self.bound || (takes_ipv4 && at == (Ipv4Addr::UNSPECIFIED, self.bound.port()).into()))
    }

    /// [`Transport::Quic`] or [`Transport::Tls`].
    pub const fn transport(&self) -> Transport {
        if self.endpoint().is_some() { Transport::Quic } else { Transport::Tls }
    }

    /// The port number.
    pub const fn number(&self) -> u16 {
        self.bound.port()
    }

    /// The next TCP connection and its peer, or `None` once the listener has gone. Cancel safe.
    pub async fn next_tcp(&self) -> Option<TcpArrival> {
        let Arrivals::Tcp(arrivals) = &self.arrivals else { return None };
        arrivals.lock().await.recv().await
    }

    pub(crate) async fn next_quic(&self) -> Option<Handed> {
        let Arrivals::Quic(_, arrivals) = &self.arrivals else { return None };
        arrivals.lock().await.recv().await
    }

    pub(crate) const fn endpoint(&self) -> Option<&Endpoint> {
        if let Arrivals::Quic(endpoint, _) = &self.arrivals { Some(endpoint) } else { None }
    }
}

/// An IPv4-mapped address as plain IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
