//! The UDP sockets of the overlay. They speak libp2p's QUIC, and carry links between nodes on the same paths.

mod connection;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Endpoint, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig};
use tokio::sync::mpsc;

use self::connection::FIRST_STREAMS;
pub use self::connection::{MESH_STREAMS, MeshConnection, MeshStream};
use crate::dialer::MeshPath;
use crate::quic::{Mark, OVERLAY_ALPN, ServerConfigs};
use crate::shared_port::{Handed, SharedPort, canonical};
use crate::socket::{self, Families};
use crate::tls::{Credentials, SERVER_NAME};
use crate::{Identity, LinkConfig, Listener, quic};

/// The membership detects a killed peer sooner.
const IDLE: Duration = Duration::from_secs(30);

/// Only a last resort: the membership's probes and the overlay's pings come sooner.
const KEEP_ALIVE: Duration = Duration::from_secs(27);

/// The receive windows of a stream and of a connection, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// The sockets of one node.
#[derive(Debug)]
pub struct MeshQuic {
    client: ClientConfig,
    server: Arc<ServerConfig>,
    socket_buffer: usize,
    links: mpsc::Sender<quinn::Incoming>,
    /// Those that listen, and one for each address family that none of these can dial.
    endpoints: Mutex<Vec<MeshEndpoint>>,
}

impl MeshQuic {
    /// Also returns the listener for the links that arrive on the overlay's own sockets. It must serve only members.
    /// Fails if no certificate can be made.
    pub fn new(identity: &Identity, config: &LinkConfig) -> io::Result<(Self, Listener)> {
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(FIRST_STREAMS.into())
            .max_concurrent_uni_streams(0u32.into())
            .datagram_receive_buffer_size(None)
            .max_idle_timeout(IdleTimeout::try_from(IDLE).ok())
            .keep_alive_interval(Some(KEEP_ALIVE))
            .stream_receive_window(STREAM_WINDOW.into())
            .receive_window(CONNECTION_WINDOW.into())
            .enable_segmentation_offload(config.segmentation_offload)
            .allow_spin(false)
            // The probes for a larger packet size would cost more than the handshake.
            .mtu_discovery_config(None);
        let transport = Arc::new(transport);
        let credentials = Credentials::new(identity).map_err(io::Error::other)?;

        let mut tls = credentials.client_config(Arc::default()).map_err(io::Error::other)?;
        tls.alpn_protocols = vec![OVERLAY_ALPN.to_vec()];
        let mut client = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).map_err(io::Error::other)?));
        client.transport_config(Arc::clone(&transport));
        Mark::Overlay.put_on(&mut client);

        let mut tls = credentials.server_config().map_err(io::Error::other)?;
        let for_links = ServerConfigs::new(tls.clone(), config)?;
        tls.alpn_protocols = vec![OVERLAY_ALPN.to_vec()];
        let mut server =
            ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).map_err(io::Error::other)?));
        // The overlay judges a peer's path by the address at which the connection began.
        server.transport_config(transport).migration(false);

        let (links, listener) = Listener::on_mesh_sockets(for_links, config);
        let (server, socket_buffer) = (Arc::new(server), config.socket_buffer);
        Ok((Self { client, server, socket_buffer, links, endpoints: Mutex::default() }, listener))
    }

    /// Accepts and dials at an address: on `shared` if that is given, and otherwise on a new socket, which serves only
    /// IPv6 at an IPv6 address. Needs a tokio runtime.
    pub fn listen(&self, at: SocketAddr, shared: Option<&SharedPort>) -> io::Result<MeshEndpoint> {
        let endpoint = match shared.and_then(SharedPort::endpoint) {
            Some(endpoint) => MeshEndpoint { shared: shared.cloned(), ..self.wrap(endpoint.clone(), at) },
            None => self.bind(at, Some(ServerConfig::clone(&self.server)))?,
        };
        self.endpoints.lock().push(endpoint.clone());
        Ok(endpoint)
    }

    /// Binds an endpoint on a new port, which only dials peers of the same address family. Needs a tokio runtime.
    pub fn on_new_port(&self, peer: SocketAddr) -> io::Result<MeshEndpoint> {
        self.bind(socket::wildcard_for(peer), None)
    }

    /// The endpoint from which a peer is dialled. A dial from a listening port opens a hole for that port in a NAT. A
    /// shared port goes first, because it may be the only one that a firewall lets through. But one that is bound to a
    /// single address goes last, because that may be in a network for clients. Needs a tokio runtime.
    pub fn towards(&self, peer: SocketAddr) -> io::Result<MeshEndpoint> {
        let mut endpoints = self.endpoints.lock();
        let usable = endpoints.iter().filter(|endpoint| can_reach(endpoint.address.ip(), peer.ip()));
        let rank = |one: &&MeshEndpoint| {
            let (is_shared, ip) = (one.shared.is_some(), one.address.ip());
            (is_shared && ip.is_unspecified(), !is_shared, common_prefix(ip, peer.ip()))
        };
        if let Some(endpoint) = usable.max_by_key(rank) {
            return Ok(endpoint.clone());
        }

        let endpoint = self.on_new_port(peer)?;
        endpoints.push(endpoint.clone());
        Ok(endpoint)
    }

    /// The path of a connection to `peer`, which this node has dialled or has accepted at `accepted_at`.
    pub fn path(&self, peer: SocketAddr, accepted_at: Option<SocketAddr>) -> Option<MeshPath> {
        let endpoint = match accepted_at {
            Some(at) => self.endpoints.lock().iter().find(|endpoint| endpoint.address == at).cloned(),
            None => self.towards(peer).ok(),
        };
        endpoint.map(|from| MeshPath { endpoint: from.endpoint, peer })
    }

    /// Lets each socket close once its connections have ended.
    pub fn release(&self) {
        self.endpoints.lock().clear();
    }

    fn bind(&self, at: SocketAddr, server: Option<ServerConfig>) -> io::Result<MeshEndpoint> {
        let socket = socket::udp(at, Families::V6Only, self.socket_buffer)?;
        let address = socket.local_addr()?;
        Ok(self.wrap(quic::endpoint_on(socket, EndpointConfig::default(), server)?, address))
    }

    fn wrap(&self, mut endpoint: Endpoint, address: SocketAddr) -> MeshEndpoint {
        endpoint.set_default_client_config(self.client.clone());
        MeshEndpoint { endpoint, address, server: Arc::clone(&self.server), links: self.links.clone(), shared: None }
    }
}

fn can_reach(from: IpAddr, to: IpAddr) -> bool {
    from.is_ipv4() == to.is_ipv4() && (from.is_unspecified() || from.is_loopback() == to.is_loopback())
}

/// Of several addresses of this host, the one with the most bits in common is likeliest to be in the peer's network.
fn common_prefix(one: IpAddr, other: IpAddr) -> u32 {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    }
}

/// One UDP socket. It stays open as long as a clone or a connection exists.
#[derive(Debug, Clone)]
pub struct MeshEndpoint {
    endpoint: Endpoint,
    address: SocketAddr,
    server: Arc<ServerConfig>,
    links: mpsc::Sender<quinn::Incoming>,
    shared: Option<SharedPort>,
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

    /// Waits for a peer of the overlay, and answers it. Returns its address and the rest of the handshake, whose time the
    /// caller limits, or `None` once the endpoint is closed. Cancel safe.
    pub async fn accept(&self) -> Option<(SocketAddr, impl Future<Output = io::Result<MeshConnection>> + use<>)> {
        let (from, connecting) = match self.next_attempt().await? {
            Handed::Unanswered(incoming) => (incoming.remote_address(), incoming.accept_with(Arc::clone(&self.server))),
            Handed::Answered(connecting) => (connecting.remote_address(), Ok(connecting)),
        };
        Some((canonical(from), async move { MeshConnection::after(connecting?).await }))
    }

    async fn next_attempt(&self) -> Option<Handed> {
        // The listener of a shared port accepts for both, until the node drains.
        if let Some(port) = &self.shared
            && let Some(attempt) = port.next_quic().await
        {
            return Some(attempt);
        }

        loop {
            let incoming = self.endpoint.accept().await?;
            match Mark::of(&incoming) {
                // Dropping it refuses it.
                Some(Mark::Link) => _ = self.links.try_send(incoming),
                None if self.shared.is_some() => incoming.refuse(),
                Some(Mark::Overlay) | None => return Some(Handed::Unanswered(incoming)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
