//! The QUIC connections of the overlay. They speak libp2p's QUIC, with the certificates and sockets of the links.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Connection, Endpoint, EndpointConfig, IdleTimeout, RecvStream, SendStream, ServerConfig,
    TransportConfig,
};
use sinew_wire::PeerId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::socket::{self, Families};
use crate::tls::{Credentials, SERVER_NAME};
use crate::{Identity, quic};

const ALPN: &[u8] = b"libp2p";

/// The membership detects a killed peer sooner.
const IDLE: Duration = Duration::from_secs(30);

/// Only a last resort: the membership's probes and the overlay's pings come sooner.
const KEEP_ALIVE: Duration = Duration::from_secs(27);

/// The receive windows of a stream and of a connection, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Opens the endpoints of one node.
#[derive(Debug)]
pub struct MeshQuic {
    client: ClientConfig,
    server: ServerConfig,
}

impl MeshQuic {
    /// `streams` is the number that a peer may have open on one connection. Fails if no certificate can be made.
    pub fn new(identity: &Identity, streams: u32) -> io::Result<Self> {
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(streams.into())
            .max_concurrent_uni_streams(0u32.into())
            .datagram_receive_buffer_size(None)
            .max_idle_timeout(IdleTimeout::try_from(IDLE).ok())
            .keep_alive_interval(Some(KEEP_ALIVE))
            .stream_receive_window(STREAM_WINDOW.into())
            .receive_window(CONNECTION_WINDOW.into())
            .allow_spin(false)
            // The probes for a larger packet size would cost more than the handshake.
            .mtu_discovery_config(None);
        let transport = Arc::new(transport);
        let credentials = Credentials::new(identity).map_err(io::Error::other)?;

        let mut tls = credentials.client_config(Arc::default()).map_err(io::Error::other)?;
        tls.alpn_protocols = vec![ALPN.to_vec()];
        let mut client = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).map_err(io::Error::other)?));
        client.transport_config(Arc::clone(&transport));

        let mut tls = credentials.server_config().map_err(io::Error::other)?;
        tls.alpn_protocols = vec![ALPN.to_vec()];
        let mut server =
            ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).map_err(io::Error::other)?));
        // The overlay judges a peer's path by the address at which the connection began.
        server.transport_config(transport).migration(false);

        Ok(Self { client, server })
    }

    /// Binds an endpoint that accepts and dials. An IPv6 address serves only IPv6. Needs a tokio runtime.
    pub fn listen(&self, at: SocketAddr) -> io::Result<MeshEndpoint> {
        self.endpoint(socket::plain_udp(at, Families::V6Only)?.into(), Some(self.server.clone()))
    }

    /// Binds an endpoint on a new port, which only dials peers of the same address family. Needs a tokio runtime.
    pub fn for_dials_to(&self, peer: SocketAddr) -> io::Result<MeshEndpoint> {
        self.endpoint(socket::plain_udp(socket::wildcard_for(peer), Families::V6Only)?.into(), None)
    }

    fn endpoint(&self, socket: UdpSocket, server: Option<ServerConfig>) -> io::Result<MeshEndpoint> {
        let address = socket.local_addr()?;
        let mut endpoint = quic::endpoint_on(socket, EndpointConfig::default(), server)?;
        endpoint.set_default_client_config(self.client.clone());
        Ok(MeshEndpoint { endpoint, address })
    }
}

/// One UDP socket. It stays open as long as a clone or a connection exists.
#[derive(Debug, Clone)]
pub struct MeshEndpoint {
    endpoint: Endpoint,
    address: SocketAddr,
}

impl MeshEndpoint {
    /// The bound address, with the actual port.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Connects to whichever peer answers there. The caller checks its id, and limits the time.
    pub async fn connect(self, to: SocketAddr) -> io::Result<MeshConnection> {
        MeshConnection::after(self.endpoint.connect(to, SERVER_NAME).map_err(io::Error::other)?).await
    }

    /// Waits for a peer, and answers it. Returns its address and the rest of the handshake, whose time the caller
    /// limits, or `None` once the endpoint is closed. Cancel safe.
    pub async fn accept(&self) -> Option<(SocketAddr, impl Future<Output = io::Result<MeshConnection>> + use<>)> {
        let incoming = self.endpoint.accept().await?;
        let (from, connecting) = (incoming.remote_address(), incoming.accept());
        Some((from, async move { MeshConnection::after(connecting?).await }))
    }

    /// Closes all connections of this endpoint, and accepts no more.
    pub fn close(&self) {
        self.endpoint.close(0u32.into(), b"");
    }
}

/// An authenticated connection with many streams.
#[derive(Debug, Clone)]
pub struct MeshConnection {
    connection: Connection,
    peer: PeerId,
}

impl MeshConnection {
    async fn after(handshake: quinn::Connecting) -> io::Result<Self> {
        let connection = handshake.await?;
        Ok(Self { peer: quic::peer_of(&connection).map_err(io::Error::other)?, connection })
    }

    /// The other end.
    pub const fn peer(&self) -> PeerId {
        self.peer
    }

    /// Waits until the peer allows another stream. The peer sees it once it carries data. Cancel safe.
    pub async fn open(self) -> io::Result<MeshStream> {
        let (send, receive) = self.connection.open_bi().await?;
        Ok(MeshStream { send, receive })
    }

    /// The peer's next stream, in the order in which it has opened them. Cancel safe.
    pub async fn accept(self) -> io::Result<MeshStream> {
        let (send, receive) = self.connection.accept_bi().await?;
        Ok(MeshStream { send, receive })
    }

    /// Ends the connection and all its streams at once.
    pub fn close(&self) {
        self.connection.close(0u32.into(), b"");
    }
}

/// A stream in both directions.
#[derive(Debug)]
pub struct MeshStream {
    send: SendStream,
    receive: RecvStream,
}

impl AsyncRead for MeshStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, room)
    }
}

impl AsyncWrite for MeshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// libp2p's protocols may close a stream twice, which is the only error here.
    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _was_closed = self.send.finish();
        Poll::Ready(Ok(()))
    }
}
