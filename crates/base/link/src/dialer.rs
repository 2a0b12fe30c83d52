use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Endpoint;
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use crate::address::WebAddress;
use crate::carrier::Carrier;
#[cfg(unix)]
use crate::local_socket::LocalSocket;
use crate::quic::Mark;
use crate::race::{ATTEMPT_DELAY, race};
use crate::resolver::resolve;
use crate::tls::Credentials;
#[cfg(unix)]
use crate::unix_auth::{Binding, Process};
use crate::web::dial::{Plane, first_host, open_websocket};
use crate::{Address, DialError, Identity, Link, LinkConfig, LinkError, memory, quic, socket, tcp};

/// A QUIC handshake ends within this many of TCP's round trips, even if its larger packets wait in a queue.
const QUIC_ROUND_TRIPS: u32 = 4;

/// A listener closes a TCP connection on which no handshake has started after 1.5 s.
const LONGEST_HOLD: Duration = Duration::from_secs(1);

/// A way in which a node may be reached.
#[derive(Debug, Clone)]
pub enum Candidate {
    /// Its socket for [the nodes of its host](Dialer::dial_local_node).
    #[cfg(unix)]
    LocalNode(std::path::PathBuf),
    /// One of its listeners for clients.
    Listener(Address),
    /// The path of the overlay's connection to it.
    Mesh(MeshPath),
}

/// The two UDP sockets of a connection of the overlay. A link between them passes the same holes in NATs and firewalls.
#[derive(Debug, Clone)]
pub struct MeshPath {
    pub(crate) endpoint: Endpoint,
    pub(crate) peer: SocketAddr,
}

/// What the attempts of one [`Dialer::dial_first`] have found out so far.
#[derive(Debug, Default)]
pub struct DialProgress {
    /// When the first QUIC attempt began, and how many are pending.
    quic: watch::Sender<(Option<Instant>, usize)>,
    round_trip: Mutex<Duration>,
    took: Mutex<Option<Duration>>,
}

impl DialProgress {
    /// How long a TCP connection took to open, or zero if none has opened.
    pub fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    /// How long the handshake of the successful attempt took, if it went over QUIC or TLS.
    pub fn took(&self) -> Option<Duration> {
        *self.took.lock()
    }

    /// A slow TCP connection shows that QUIC is probably slow too, and not blocked. A second handshake would delay it.
    async fn yield_to_quic(&self, round_trip: Duration) {
        *self.round_trip.lock() = round_trip;

        let mut quic = self.quic.subscribe();
        let Some(begun) = quic.borrow().0 else { return };
        let until = (begun + QUIC_ROUND_TRIPS * round_trip).min(Instant::now() + LONGEST_HOLD);
        let _is_silent = timeout_at(until, quic.wait_for(|(_, pending)| *pending == 0)).await;
    }
}

/// Waits until the name that a dial of `address` needs is [resolved](resolve). Cancel safe.
///
/// Call it just before a dial that has a timeout of its own, so that a slow name server does not use up that time.
pub async fn look_up(address: &Address) -> Result<(), DialError> {
    let host = match (address.web(), address) {
        (Some(target), _) => first_host(target),
        (None, Address::Quic { host, .. } | Address::Tls { host, .. }) => Some(host.clone()),
        (None, Address::Unix(_) | Address::Memory(_)) => None,
    };

    let Some(host) = host else { return Ok(()) };
    let resolved = resolve(&host, 0).await;
    resolved.map(drop).map_err(|source| DialError::Resolve { host, source })
}

/// Opens links. Cheap to clone: clones share one UDP socket per address family, which is bound on first use.
#[derive(Debug, Clone)]
pub struct Dialer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    identity: Identity,
    config: LinkConfig,
    resources: Mutex<Resources>,
}

/// Resources that are created on first use.
#[derive(Debug, Default)]
struct Resources {
    credentials: Option<Arc<Credentials>>,
    v4: Option<Endpoint>,
    v6: Option<Endpoint>,
}

impl Dialer {
    /// Creates a dialer that authenticates as `identity`. Opens no socket yet.
    pub fn new(identity: Identity, config: LinkConfig) -> Self {
        Self(Arc::new(Inner { identity, config, resources: Mutex::default() }))
    }

    /// The identity that the dialer authenticates with.
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// The dialer's own peer id.
    pub fn peer_id(&self) -> PeerId {
        self.0.identity.peer_id()
    }

    /// Opens a link to `address` and accepts any peer there.
    ///
    /// Tries all IP addresses of a host name, 250 ms apart and each for at most [`LinkConfig::handshake_timeout`].
    /// The time of the name's [lookup](resolve) comes on top. Dropping the future cancels the dial.
    pub async fn dial(&self, address: &Address) -> Result<Link, DialError> {
        self.dial_boxed(address, None, &DialProgress::default()).await
    }

    /// Opens a link to `peer`. If a different peer answers, the dial fails before this side authenticates itself.
    pub async fn dial_peer(&self, address: &Address, peer: PeerId) -> Result<Link, DialError> {
        self.dial_boxed(address, Some(peer), &DialProgress::default()).await
    }

    /// Opens a link to a peer that has several candidates, some of which may be unreachable.
    ///
    /// Dials them in order. Each dial starts `stagger` after the previous one, or as soon as all earlier ones have
    /// failed. The first link wins and cancels the other dials. Dropping the future cancels them all. `progress` notes
    /// how slow the path is.
    ///
    /// # Errors
    ///
    /// The last error in the network, because an operator can act on that. `None` if there is none.
    pub async fn dial_first(
        &self,
        candidates: &[Candidate],
        peer: PeerId,
        stagger: Duration,
        progress: &DialProgress,
    ) -> Result<Link, Option<DialError>> {
        let dials: Vec<_> = candidates.iter().map(|candidate| self.dial_candidate(candidate, peer, progress)).collect();
        race(dials, stagger).await.map_err(|errors| errors.into_iter().flatten().last())
    }

    async fn dial_candidate(
        &self,
        candidate: &Candidate,
        peer: PeerId,
        progress: &DialProgress,
    ) -> Result<Link, Option<DialError>> {
        match candidate {
            Candidate::Listener(address) => self.dial_boxed(address, Some(peer), progress).await.map_err(Some),
            Candidate::Mesh(MeshPath { endpoint, peer: at }) => {
                let address = Address::Quic { host: at.ip().to_string(), port: at.port() };
                self.dial_quic(endpoint, &address, (*at, Some(Mark::Link)), Some(peer), progress).await.map_err(Some)
            }
            #[cfg(unix)]
            Candidate::LocalNode(path) => self.dial_local_node(path, peer).await.map_err(|error| {
                debug!(peer = %peer.short(), %error, "no link through the Unix socket");
                None
            }),
        }
    }

    /// Opens a link to the node `peer` on a socket of [`Listener::bind_for_nodes`](crate::Listener::bind_for_nodes).
    /// Dropping the future cancels the dial.
    #[cfg(unix)]
    pub async fn dial_local_node(&self, path: &std::path::Path, peer: PeerId) -> Result<Link, DialError> {
        self.dial_unix(&Address::Unix(path.to_owned()), path, Some(peer), Binding::Processes).await
    }

    /// Opens a link on a local socket, and accepts any peer there. The peer's key is that of the process that listens,
    /// because no third process can pass the handshake on. Dropping the future cancels the dial.
    #[cfg(unix)]
    pub async fn dial_local(&self, socket: LocalSocket) -> Result<Link, DialError> {
        let (stream, address) = socket.into_parts();
        self.with_timeout(&address, self.open_unix(&address, stream, None, Binding::Local(Process::this()))).await
    }

    /// Boxed so that it is compiled here, and not again in every crate that awaits it.
    fn dial_boxed<'a>(
        &'a self,
        address: &'a Address,
        expected: Option<PeerId>,
        progress: &'a DialProgress,
    ) -> Pin<Box<dyn Future<Output = Result<Link, DialError>> + Send + 'a>> {
        Box::pin(self.dial_any(address, expected, progress))
    }

    async fn dial_any(
        &self,
        address: &Address,
        expected: Option<PeerId>,
        progress: &DialProgress,
    ) -> Result<Link, DialError> {
        if let Some(target) = address.web() {
            return self.dial_web(address, target, expected).await;
        }

        let (host, port) = match address {
            Address::Quic { host, port } | Address::Tls { host, port } => (host, *port),
            #[cfg(unix)]
            Address::Unix(path) => return self.dial_unix(address, path, expected, Binding::None).await,
            #[cfg(not(unix))]
            Address::Unix(_) => return Err(DialError::Unsupported(address.clone())),
            Address::Memory(name) => return self.dial_memory(address, name, expected).await,
        };
        let resolved = resolve(host, port).await;
        let resolved = resolved.map_err(|source| DialError::Resolve { host: host.clone(), source })?;

        let mut dials = Vec::new();
        for at in resolved {
            dials.push(async move {
                match address {
                    Address::Quic { .. } => {
                        let endpoint = self.endpoint(at).map_err(|error| DialError::from_io(address, error))?;
                        self.dial_quic(&endpoint, address, (at, None), expected, progress).await
                    }
                    _ => self.dial_tls(address, host, at, expected, progress).await,
                }
            });
        }

        // What a node has answered says more than the silence of another address, which ends last.
        let has_answered = |error: &DialError| {
            !matches!(error, DialError::TimedOut { .. } | DialError::Refused(_) | DialError::Io { .. })
        };
        let dialled = race(dials, ATTEMPT_DELAY).await;
        dialled.map_err(|errors| errors.into_iter().max_by_key(has_answered).expect("a resolved host has an address"))
    }

    async fn dial_quic(
        &self,
        endpoint: &Endpoint,
        address: &Address,
        (at, mark): (SocketAddr, Option<Mark>),
        expected: Option<PeerId>,
        progress: &DialProgress,
    ) -> Result<Link, DialError> {
        let failed = |error| DialError::from_link(address, error, expected);
        let credentials = self.credentials().map_err(failed)?;
        let config = &self.0.config;

        let begun = Instant::now();
        progress.quic.send_modify(|(first, pending)| (*first, *pending) = (first.or(Some(begun)), *pending + 1));
        let established = quic::connect(endpoint, (at, mark), &credentials, expected, config).await;
        progress.quic.send_modify(|(_, pending)| *pending -= 1);

        let established = established.map_err(failed)?;
        *progress.took.lock() = Some(begun.elapsed());
        Ok(Link::quic(established, at.to_string(), config))
    }

    async fn dial_tls(
        &self,
        address: &Address,
        host: &str,
        at: SocketAddr,
        expected: Option<PeerId>,
        progress: &DialProgress,
    ) -> Result<Link, DialError> {
        let failed = |error| DialError::from_link(address, error, expected);
        let credentials = self.credentials().map_err(failed)?;
        let config = &self.0.config;
        let (begun, after) = (Instant::now(), config.handshake_timeout);
        let timed_out = |after| DialError::TimedOut { address: address.clone(), after };
        let connected = timeout(after, tokio::net::TcpStream::connect(at)).await.map_err(|_| timed_out(after))?;
        let stream = connected.map_err(|error| DialError::from_io(address, error))?;
        // Connecting took one round trip.
        let round_trip = begun.elapsed();
        let after = patience(after, round_trip);
        progress.yield_to_quic(round_trip).await;

        let resumed = Instant::now();
        let connecting = tcp::connect(Carrier::Tcp(stream), host, &credentials, expected);
        let established = timeout(after.saturating_sub(round_trip), connecting).await;
        let established = established.map_err(|_| timed_out(after))?.map_err(failed)?;
        *progress.took.lock() = Some(resumed.elapsed().max(round_trip));
        Ok(Link::tls(established, at.to_string(), config))
    }

    async fn dial_web(
        &self,
        address: &Address,
        target: WebAddress<'_>,
        expected: Option<PeerId>,
    ) -> Result<Link, DialError> {
        let failed = |error| DialError::from_link(address, error, expected);
        let credentials = self.credentials().map_err(failed)?;

        look_up(address).await?;

        // A proxy hides the round trip, and there are at least twice as many as over TLS.
        let after = self.0.config.handshake_timeout.saturating_mul(2);
        let timed_out = |_| DialError::TimedOut { address: address.clone(), after };
        let opened = timeout(after, open_websocket(target, Plane::Link)).await.map_err(timed_out)?;
        let stream = Carrier::nested(opened.map_err(|error| DialError::from_io(address, error))?);

        let established = timeout(after, tcp::connect(stream, target.host, &credentials, expected)).await;
        Ok(Link::wss(established.map_err(timed_out)?.map_err(failed)?, address.to_string(), &self.0.config))
    }

    #[cfg(unix)]
    async fn dial_unix(
        &self,
        address: &Address,
        path: &std::path::Path,
        expected: Option<PeerId>,
        binding: Binding,
    ) -> Result<Link, DialError> {
        let dialling = async {
            let stream = tokio::net::UnixStream::connect(path).await;
            let stream = stream.map_err(|error| DialError::from_io(address, error))?;
            self.open_unix(address, stream, expected, binding).await
        };
        self.with_timeout(address, dialling).await
    }

    #[cfg(unix)]
    async fn open_unix(
        &self,
        address: &Address,
        mut stream: tokio::net::UnixStream,
        expected: Option<PeerId>,
        binding: Binding,
    ) -> Result<Link, DialError> {
        let failed = |error| DialError::from_link(address, error, expected);
        let remote = crate::unix::name_of_peer(&stream);
        let peer = crate::unix_auth::connect(&mut stream, &self.0.identity, expected, binding).await.map_err(failed)?;
        Link::unix(peer, binding.transport(), stream, remote, &self.0.config).map_err(failed)
    }

    async fn dial_memory(&self, address: &Address, name: &str, expected: Option<PeerId>) -> Result<Link, DialError> {
        let dialling = async {
            let pipe = memory::dial(name, self.peer_id(), expected).await;
            let pipe = pipe.map_err(|error| DialError::from_link(address, error, expected))?;
            Ok(Link::memory(pipe, &self.0.config))
        };
        self.with_timeout(address, dialling).await
    }

    async fn with_timeout(
        &self,
        address: &Address,
        dialling: impl Future<Output = Result<Link, DialError>>,
    ) -> Result<Link, DialError> {
        let after = self.0.config.handshake_timeout;
        let timed_out = || Err(DialError::TimedOut { address: address.clone(), after });
        timeout(after, dialling).await.unwrap_or_else(|_| timed_out())
    }

    fn credentials(&self) -> Result<Arc<Credentials>, LinkError> {
        let mut resources = self.0.resources.lock();
        if let Some(credentials) = &resources.credentials {
            return Ok(Arc::clone(credentials));
        }
        let credentials = Arc::new(Credentials::new(&self.0.identity).map_err(LinkError::Handshake)?);
        resources.credentials = Some(Arc::clone(&credentials));
        Ok(credentials)
    }

    fn endpoint(&self, to: SocketAddr) -> io::Result<Endpoint> {
        let mut resources = self.0.resources.lock();
        let slot = if to.is_ipv4() { &mut resources.v4 } else { &mut resources.v6 };
        if let Some(endpoint) = slot {
            return Ok(endpoint.clone());
        }
        let endpoint = quic::dialling_endpoint(socket::wildcard_for(to), &self.0.config)?;
        *slot = Some(endpoint.clone());
        Ok(endpoint)
    }
}
