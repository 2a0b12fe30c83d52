use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use quinn::Endpoint;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tracing::debug;

use crate::carrier::{ByteStream, Carrier};
#[cfg(unix)]
use crate::local_socket;
use crate::memory::Pipe;
#[cfg(feature = "proxy")]
use crate::proxy::{Proxies, read_proxy_header};
use crate::quic::{ListenError, Mark, ServerConfigs};
use crate::resolver::resolve;
use crate::shared_port::{Handed, OVERLAY_FIRST_BYTE, SharedPort, TcpArrival, canonical};
use crate::socket::Families;
use crate::tls::Credentials;
#[cfg(unix)]
use crate::unix_auth::{Binding, Process};
use crate::web::unproven;
use crate::{
    AcceptError, Address, BindError, Identity, Link, LinkConfig, LinkError, Transport, memory, quic, socket, tcp,
};

/// With more pending handshakes than this, a QUIC peer must first validate its address (a Retry packet).
const RETRY_ABOVE: usize = 64;

/// Waits for peers on one address.
///
/// Dropping it stops listening. Established links stay open.
#[derive(Debug)]
pub struct Listener {
    socket: Socket,
    address: Address,
    families: Families,
    config: Arc<LinkConfig>,
    /// One permit per pending handshake.
    handshakes: Arc<Semaphore>,
    #[cfg(feature = "proxy")]
    proxies: Proxies,
}

#[derive(Debug)]
enum Socket {
    Quic {
        endpoint: Endpoint,
        configs: Arc<ServerConfigs>,
    },
    /// The links that arrive on the overlay's own sockets.
    Mesh {
        attempts: mpsc::Receiver<quinn::Incoming>,
        configs: Arc<ServerConfigs>,
    },
    Tls {
        listener: TcpListener,
        tls: Arc<rustls::ServerConfig>,
        overlay: Option<mpsc::Sender<TcpArrival>>,
    },
    #[cfg(unix)]
    Unix {
        bound: crate::unix::Bound,
        identity: Box<Identity>,
        binding: Binding,
    },
    Memory(memory::Bound),
}

/// An attempt to connect. Dropping it refuses it.
#[derive(Debug)]
pub struct Incoming {
    attempt: Attempt,
    remote: String,
    /// The load balancer that has yet to name its client.
    proxy: Option<SocketAddr>,
    config: Arc<LinkConfig>,
    handshake: Option<OwnedSemaphorePermit>,
}

/// Makes attempts of the WebSockets that an HTTP server has accepted. The caller bounds their number.
#[derive(Debug)]
pub struct WebAcceptor {
    tls: Arc<rustls::ServerConfig>,
    config: Arc<LinkConfig>,
}

impl WebAcceptor {
    /// Fails if no certificate can be made for the identity.
    pub fn new(identity: &Identity, config: LinkConfig) -> io::Result<Self> {
        let tls = Credentials::new(identity).map_err(io::Error::other)?.server_config().map_err(io::Error::other)?;
        Ok(Self { tls: Arc::new(tls), config: Arc::new(config) })
    }

    /// `stream` is the payload of a WebSocket from `remote`.
    pub fn incoming(&self, stream: Box<dyn ByteStream>, remote: SocketAddr) -> Incoming {
        // The buffer is only for the byte that `spoken` waits for.
        let attempt = Attempt::Web { stream: BufReader::with_capacity(1, stream), tls: Arc::clone(&self.tls) };
        Incoming { attempt, remote: text_of(remote), proxy: None, config: Arc::clone(&self.config), handshake: None }
    }

    /// Makes a link of a WebSocket with the subprotocol [`CLIENT_SUBPROTOCOL`](crate::CLIENT_SUBPROTOCOL), within
    /// [`LinkConfig::handshake_timeout`]. Dropping the future closes the connection.
    ///
    /// The link's peer id is a hash of secret bytes that the client has chosen. It identifies the client across
    /// reconnects, but **it is no proven key**, and the link adds no encryption although its transport is `wss`.
    pub async fn unproven(&self, stream: Box<dyn ByteStream>, remote: SocketAddr) -> Result<Link, LinkError> {
        let limit = self.config.handshake_timeout;
        let accepted = timeout(limit, unproven::accept(stream, text_of(remote), &self.config)).await;
        accepted.map_err(|_| LinkError::HandshakeTimeout(limit))?
    }
}

#[derive(Debug)]
enum Attempt {
    Quic {
        incoming: quinn::Incoming,
        configs: Arc<ServerConfigs>,
    },
    Tls {
        stream: TcpStream,
        tls: Arc<rustls::ServerConfig>,
        overlay: Option<mpsc::Sender<TcpArrival>>,
    },
    /// The overlay has taken it.
    HandedOver,
    #[cfg(unix)]
    Unix {
        stream: tokio::net::UnixStream,
        identity: Identity,
        binding: Binding,
    },
    Memory(Pipe),
    Web {
        stream: BufReader<Box<dyn ByteStream>>,
        tls: Arc<rustls::ServerConfig>,
    },
}

impl Listener {
    /// Listens on an address. Needs a tokio runtime for the listener's whole lifetime.
    ///
    /// For a host name, uses the first resolved address that can be bound. Replaces a stale Unix socket file. `[::]`
    /// serves both IPv4 and IPv6.
    pub async fn bind(address: &Address, identity: &Identity, config: &LinkConfig) -> Result<Self, BindError> {
        Self::bind_for(address, Families::Both, identity, config).await
    }

    /// Binds all addresses or none. Unlike in [`Listener::bind`], `[::]` serves only IPv6 if the list also has an IPv4
    /// address with the same port.
    pub async fn bind_all(
        addresses: &[Address],
        identity: &Identity,
        config: &LinkConfig,
    ) -> Result<Vec<Self>, BindError> {
        let mut listeners = Vec::with_capacity(addresses.len());
        for address in addresses {
            let families = if address.shares_port_with_ipv4(addresses) { Families::V6Only } else { Families::Both };
            listeners.push(Self::bind_for(address, families, identity, config).await?);
        }
        Ok(listeners)
    }

    async fn bind_for(
        address: &Address,
        families: Families,
        identity: &Identity,
        config: &LinkConfig,
    ) -> Result<Self, BindError> {
        let (socket, address) = match address {
            _ if address.web().is_some() => {
                let problem = "listen on http:// or https://, which also serve wss://".to_owned();
                return Err(BindError::Setup { address: address.clone(), problem });
            }
            Address::Quic { host, port } => {
                bind_ip(address, host, *port, |at| listen_quic(at, families, identity, config)).await?
            }
            Address::Tls { host, port } => {
                bind_ip(address, host, *port, |at| listen_tls(at, families, identity)).await?
            }
            #[cfg(unix)]
            Address::Unix(path) => {
                let bound = crate::unix::bind(path)?;
                (Socket::Unix { bound, identity: Box::new(identity.clone()), binding: Binding::None }, address.clone())
            }
            #[cfg(not(unix))]
            Address::Unix(_) => return Err(BindError::Unsupported(address.clone())),
            Address::Memory(name) => {
                let bound = memory::bind(name, identity.peer_id());
                (Socket::Memory(bound.map_err(|error| BindError::from_io(address, error))?), address.clone())
            }
        };
        Ok(Self { families, ..Self::new(socket, address, config) })
    }

    /// A listener for the attempts that are sent to it. It has no address of its own.
    pub(crate) fn on_mesh_sockets(
        configs: ServerConfigs,
        config: &LinkConfig,
    ) -> (mpsc::Sender<quinn::Incoming>, Self) {
        let (sender, attempts) = mpsc::channel(config.max_pending_handshakes.clamp(1, Semaphore::MAX_PERMITS));
        let socket = Socket::Mesh { attempts, configs: Arc::new(configs) };
        (sender, Self::new(socket, Address::Quic { host: "mesh".to_owned(), port: 0 }, config))
    }

    /// Lets the overlay use this port too, if it is the socket for one of these addresses. See [`SharedPort::serves`].
    pub fn share(&mut self, addresses: &[(Transport, SocketAddr)]) -> Option<SharedPort> {
        let is_wanted = |port: &SharedPort| addresses.iter().any(|(transport, at)| port.serves(*transport, *at));
        match &mut self.socket {
            Socket::Quic { endpoint, configs } => {
                let (port, sender) = SharedPort::quic(endpoint.clone(), endpoint.local_addr().ok()?, self.families);
                is_wanted(&port).then_some(())?;
                *configs = Arc::new(configs.shared_with(sender, &self.config).ok()?);
                Some(port)
            }
            Socket::Tls { listener, overlay, .. } => {
                let (port, sender) = SharedPort::tcp(listener.local_addr().ok()?, self.families);
                *overlay = is_wanted(&port).then_some(sender);
                overlay.as_ref().and(Some(port))
            }
            _ => None,
        }
    }

    /// Listens on a Unix socket for [`Dialer::dial_local_node`](crate::Dialer::dial_local_node). The handshake succeeds
    /// only with a process of the same user and the same [namespaces](crate::namespaces), and no third process can pass
    /// it on. Needs a tokio runtime.
    #[cfg(unix)]
    pub fn bind_for_nodes(path: &std::path::Path, identity: &Identity, config: &LinkConfig) -> Result<Self, BindError> {
        let bound = crate::unix::bind(path)?;
        let socket = Socket::Unix { bound, identity: Box::new(identity.clone()), binding: Binding::Processes };
        Ok(Self::new(socket, Address::Unix(path.to_owned()), config))
    }

    /// Binds the [local sockets](crate::LocalSocket) for the loopback addresses that this listener serves over TLS. Each
    /// may fail alone, as when another process has taken its name. Needs a tokio runtime.
    #[cfg(unix)]
    pub fn bind_local(&self, identity: &Identity) -> Vec<Result<Self, BindError>> {
        let Socket::Tls { listener, .. } = &self.socket else { return Vec::new() };
        let ports = listener.local_addr().into_iter().flat_map(|bound| local_socket::ports_of(bound, self.families));

        // Where a load balancer connects from loopback, the port gives nobody the rights of this host.
        #[cfg(feature = "proxy")]
        let ports = ports.filter(|port| {
            let sources = [port.ip(), std::net::Ipv4Addr::LOCALHOST.into()];
            !sources.into_iter().any(|source| self.proxies.includes(source, port.port()))
        });

        let bind = |port| {
            let address = local_socket::address_of(port);
            let bound = crate::unix::bind_abstract(&local_socket::path_of(port));
            let bound = bound.map_err(|error| BindError::from_io(&address, error))?;
            let socket =
                Socket::Unix { bound, identity: Box::new(identity.clone()), binding: Binding::Local(Process::this()) };
            Ok(Self::new(socket, address, &self.config))
        };
        ports.map(bind).collect()
    }

    fn new(socket: Socket, address: Address, config: &LinkConfig) -> Self {
        let handshakes = Arc::new(Semaphore::new(config.max_pending_handshakes.min(Semaphore::MAX_PERMITS)));
        Self {
            socket,
            address,
            families: Families::Both,
            config: Arc::new(config.clone()),
            handshakes,
            #[cfg(feature = "proxy")]
            proxies: Proxies::default(),
        }
    }

    /// Expects a PROXY header on the TCP connections of these load balancers. [`Incoming::spoken`] reads it.
    #[cfg(feature = "proxy")]
    #[must_use]
    pub fn behind(self, proxies: Proxies) -> Self {
        Self { proxies, ..self }
    }

    #[cfg(feature = "proxy")]
    fn proxy_of(&self, attempt: &Attempt) -> Option<SocketAddr> {
        let (Attempt::Tls { stream, .. }, Address::Tls { port, .. }) = (attempt, &self.address) else { return None };
        stream.peer_addr().ok().filter(|peer| self.proxies.includes(peer.ip(), *port))
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> Address {
        self.address.clone()
    }

    /// The file of a Unix socket, for an owner that wants to put it back after its removal.
    #[cfg(unix)]
    pub fn socket_file(&self) -> Option<crate::unix::SocketFile> {
        if let Socket::Unix { bound, .. } = &self.socket { Some(bound.file()) } else { None }
    }

    /// Waits for the next attempt. Run its handshake, [`Incoming::establish`], in another task.
    ///
    /// Attempts beyond [`LinkConfig::max_pending_handshakes`] are refused and not returned. Cancel safe.
    pub async fn accept(&mut self) -> Result<Incoming, AcceptError> {
        loop {
            let (attempt, remote) = match self.socket.accept().await {
                Err(AcceptError::Io(error)) if is_transient(&error) => continue,
                accepted => accepted?,
            };
            let Ok(handshake) = Arc::clone(&self.handshakes).try_acquire_owned() else {
                debug!(%remote, limit = self.config.max_pending_handshakes, "refused: too many pending handshakes");
                attempt.refuse();
                continue;
            };
            let pending = self.config.max_pending_handshakes.saturating_sub(self.handshakes.available_permits());
            if let Some(attempt) = attempt.validated(pending) {
                #[cfg(feature = "proxy")]
                let proxy = self.proxy_of(&attempt);
                #[cfg(not(feature = "proxy"))]
                let proxy = None;
                return Ok(Incoming {
                    attempt,
                    remote,
                    proxy,
                    config: Arc::clone(&self.config),
                    handshake: Some(handshake),
                });
            }
        }
    }
}

/// Binds the first address of a host that can be bound.
async fn bind_ip(
    address: &Address,
    host: &str,
    port: u16,
    listen: impl Fn(SocketAddr) -> Result<(Socket, SocketAddr), ListenError>,
) -> Result<(Socket, Address), BindError> {
    let resolved = resolve(host, port).await;
    let resolved = resolved.map_err(|source| BindError::Resolve { host: host.to_owned(), source })?;
    let mut failed = None;
    for at in resolved {
        match listen(at) {
            Ok((socket, at)) => return Ok((socket, address.with_port(at.port()))),
            Err(ListenError::Setup(problem)) => return Err(BindError::Setup { address: address.clone(), problem }),
            Err(ListenError::Io(error)) => failed = Some(error),
        }
    }
    Err(BindError::from_io(address, failed.expect("a resolved host has an address")))
}

fn listen_quic(
    at: SocketAddr,
    families: Families,
    identity: &Identity,
    config: &LinkConfig,
) -> Result<(Socket, SocketAddr), ListenError> {
    let credentials = Credentials::new(identity).map_err(ListenError::Setup)?;
    let (endpoint, configs) = quic::listen(at, families, &credentials, config)?;
    let at = endpoint.local_addr()?;
    Ok((Socket::Quic { endpoint, configs: Arc::new(configs) }, at))
}

fn listen_tls(at: SocketAddr, families: Families, identity: &Identity) -> Result<(Socket, SocketAddr), ListenError> {
    let credentials = Credentials::new(identity).map_err(ListenError::Setup)?;
    let tls = credentials.server_config().map_err(|error| ListenError::Setup(error.to_string()))?;
    let listener = socket::tcp_listener(at, families, None)?;
    let at = listener.local_addr()?;
    Ok((Socket::Tls { listener, tls: Arc::new(tls), overlay: None }, at))
}

impl Socket {
    async fn accept(&mut self) -> Result<(Attempt, String), AcceptError> {
        Ok(match self {
            Self::Quic { endpoint, configs } => loop {
                let incoming = endpoint.accept().await.ok_or(AcceptError::Closed)?;
                match configs.overlay.as_ref().filter(|_| Mark::of(&incoming) == Some(Mark::Overlay)) {
                    // It takes no place among the clients' handshakes, so a crowd of clients cannot keep members out.
                    Some(overlay) => _ = overlay.try_send(Handed::Unanswered(incoming)),
                    None => break Attempt::quic(incoming, configs),
                }
            },
            Self::Mesh { attempts, configs } => {
                Attempt::quic(attempts.recv().await.ok_or(AcceptError::Closed)?, configs)
            }
            Self::Tls { listener, tls, overlay } => {
                let (stream, remote) = listener.accept().await?;
                (Attempt::Tls { stream, tls: Arc::clone(tls), overlay: overlay.clone() }, text_of(remote))
            }
            #[cfg(unix)]
            Self::Unix { bound, identity, binding } => {
                let stream = bound.accept().await?;
                let remote = crate::unix::name_of_peer(&stream);
                (Attempt::Unix { stream, identity: Identity::clone(identity), binding: *binding }, remote)
            }
            Self::Memory(bound) => {
                let pipe = bound.accept().await.ok_or(AcceptError::Closed)?;
                (Attempt::Memory(pipe), memory::REMOTE.to_owned())
            }
        })
    }
}

/// Formats an address, with IPv4-mapped addresses as plain IPv4.
fn text_of(address: SocketAddr) -> String {
    canonical(address).to_string()
}

/// Whether the error affects only one attempt, such as a peer that disconnected before it was accepted.
fn is_transient(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}

impl Attempt {
    fn quic(incoming: quinn::Incoming, configs: &Arc<ServerConfigs>) -> (Self, String) {
        let remote = text_of(incoming.remote_address());
        (Self::Quic { incoming, configs: Arc::clone(configs) }, remote)
    }

    fn refuse(self) {
        if let Self::Quic { incoming, .. } = self {
            incoming.refuse();
        }
    }

    /// Under load, answers an unvalidated QUIC peer with a stateless Retry and returns `None`.
    fn validated(self, pending: usize) -> Option<Self> {
        match self {
            Self::Quic { incoming, configs } if pending > RETRY_ABOVE && !incoming.remote_address_validated() => {
                let incoming = incoming.retry().err()?.into_incoming();
                Some(Self::Quic { incoming, configs })
            }
            attempt => Some(attempt),
        }
    }
}

impl Incoming {
    /// The peer's location for display, as in [`Link::remote`]. Not authenticated.
    pub fn remote(&self) -> &str {
        &self.remote
    }

    /// The peer's IP address, or `None` for Unix and in-process peers and a load balancer. Over QUIC it may be spoofed, because addresses
    /// are validated only under load.
    pub fn ip(&self) -> Option<IpAddr> {
        match &self.attempt {
            Attempt::Quic { incoming, .. } => Some(incoming.remote_address().ip().to_canonical()),
            Attempt::Tls { stream, .. } if self.proxy.is_none() => {
                stream.peer_addr().ok().map(|address| address.ip().to_canonical())
            }
            _ => None,
        }
    }

    /// Waits, without a timeout, for the peer's first byte. Call it before giving the peer a handshake slot, so that
    /// silent peers cannot occupy the slots. Returns `false` if the peer has left without one, as a health check does,
    /// or if it has come for the overlay of a [shared port](Listener::share).
    ///
    /// # Errors
    /// The peer is a load balancer, and has sent no valid PROXY header.
    pub async fn spoken(&mut self) -> Result<bool, LinkError> {
        match &mut self.attempt {
            Attempt::Tls { stream, .. } => {
                #[cfg(feature = "proxy")]
                if let Some(proxy) = self.proxy.take() {
                    let client = read_proxy_header(stream, proxy).await;
                    let Some(client) = client.map_err(|error| LinkError::Handshake(error.to_string()))? else {
                        return Ok(false);
                    };
                    self.remote = text_of(client);
                }
                let mut first = [0];
                let has_spoken = matches!(stream.peek(&mut first).await, Ok(1));
                Ok(has_spoken && !(first == [OVERLAY_FIRST_BYTE] && self.hand_over()))
            }
            // A client that cannot use this socket goes on to the port, so this is no failure.
            #[cfg(unix)]
            Attempt::Unix { stream, binding: Binding::Local(_), .. } => {
                Ok(Process::at_other_end(stream).is_ok() && crate::unix::spoken(stream).await.unwrap_or(false))
            }
            #[cfg(unix)]
            Attempt::Unix { stream, .. } => {
                // The handshake will report any error.
                let _error = crate::unix::spoken(stream).await;
                Ok(true)
            }
            Attempt::Web { stream, .. } => Ok(matches!(stream.fill_buf().await, Ok([_]))),
            Attempt::Quic { .. } | Attempt::Memory(_) => Ok(true),
            Attempt::HandedOver => Ok(false),
        }
    }

    /// Gives a TCP connection to the overlay. Returns whether that shares the port.
    fn hand_over(&mut self) -> bool {
        match (std::mem::replace(&mut self.attempt, Attempt::HandedOver), self.remote.parse()) {
            (Attempt::Tls { stream, overlay: Some(overlay), .. }, Ok(remote)) => {
                let _refused_if_full = overlay.try_send((stream, remote));
                true
            }
            (attempt, _) => {
                self.attempt = attempt;
                false
            }
        }
    }

    /// Runs the handshake, including mutual authentication, within [`LinkConfig::handshake_timeout`].
    ///
    /// Over QUIC it completes when the dialer has written its first bytes, and a far dialer gets six round trips.
    /// Dropping the future closes the connection.
    pub async fn establish(self) -> Result<Link, LinkError> {
        let Self { attempt, remote, config, handshake, proxy: _ } = self;
        let limit = config.handshake_timeout;
        let timed_out = |_| LinkError::HandshakeTimeout(limit);
        let link = match attempt {
            Attempt::Quic { incoming, configs } => {
                Link::quic(quic::accept(incoming, &configs, limit).await?, remote, &config)
            }
            Attempt::HandedOver => return Err(LinkError::ForOverlay),
            Attempt::Tls { stream, tls, .. } => {
                let accepted = timeout(limit, tcp::accept(Carrier::Tcp(stream), &tls)).await;
                Link::tls(accepted.map_err(timed_out)??, remote, &config)
            }
            Attempt::Web { stream, tls } => {
                let accepted = timeout(limit, tcp::accept(Carrier::nested(stream), &tls)).await;
                Link::wss(accepted.map_err(timed_out)??, remote, &config)
            }
            #[cfg(unix)]
            Attempt::Unix { mut stream, identity, binding } => {
                let accepted = timeout(limit, crate::unix_auth::accept(&mut stream, &identity, binding)).await;
                Link::unix(accepted.map_err(timed_out)??, binding.transport(), stream, remote, &config)?
            }
            Attempt::Memory(pipe) => Link::memory(pipe, &config),
        };
        drop(handshake);
        Ok(link)
    }

    /// Refuses the attempt: with `CONNECTION_REFUSED` over QUIC, otherwise by closing the socket.
    pub fn refuse(self) {
        self.attempt.refuse();
    }
}
