//! Accepts TCP connections, and runs TLS handshakes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use sinew_link::{ByteStream, ListenAddress, Proxies, ServerTls, listen_tcp, read_proxy_header};
use sinew_observe::Beats;
use sinew_peers::{HandshakeLimiter, Queued};
use sinew_wire::Limit;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::certificate::{self, CertificateField, Names};
use crate::connection::{Connection, Remote};
use crate::context::Context;

/// Pause after a failed accept, so that a lack of file descriptors does not cause a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The certificate of the listeners with TLS.
#[derive(Debug, Clone)]
pub struct TlsConfig {
    /// The loaded files.
    pub server: ServerTls,
    /// Whether clients need a certificate too.
    pub verifies_clients: bool,
    /// If they need one only on some ports: these ports, and the server for the others.
    pub only_on: Option<(Arc<[u16]>, ServerTls)>,
    /// The fields of a client's certificate that are its login. If empty, it logs in as without a certificate.
    pub login: Arc<[CertificateField]>,
    /// The ports to which `login` applies. If empty, all.
    pub login_ports: Arc<[u16]>,
}

impl TlsConfig {
    /// When the node's certificate expires, in seconds since 1970.
    pub fn valid_until(&self) -> Option<u64> {
        Some(certificate::valid_until(&self.server.certificate())?.unix())
    }

    fn for_port(&self, port: u16) -> Self {
        match &self.only_on {
            Some((ports, server)) if !ports.contains(&port) => {
                Self { server: server.clone(), verifies_clients: false, login: Arc::default(), ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    /// `None` if certificates are no logins on this port.
    fn names_in(&self, certificate: Option<Vec<u8>>, port: u16) -> Option<Names> {
        let applies = !self.login.is_empty() && (self.login_ports.is_empty() || self.login_ports.contains(&port));
        applies.then(|| certificate::names(&certificate.unwrap_or_default(), &self.login))
    }
}

/// A bound port. [`Server::serve`](crate::Server::serve) accepts its clients.
#[derive(Debug)]
pub struct Listener {
    address: ListenAddress,
    socket: TcpListener,
    tls: Option<TlsConfig>,
    proxies: Proxies,
}

/// A new connection, before any handshake.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) stream: TcpStream,
    pub(crate) remote: Remote,
    pub(crate) tls: Option<TlsConfig>,
    pending: Queued,
    is_proxied: bool,
}

impl Listener {
    /// Binds `address`, which is one of the node's `all`. A scheme with TLS needs `tls`.
    pub async fn bind(address: &ListenAddress, all: &[ListenAddress], tls: Option<&TlsConfig>) -> io::Result<Self> {
        let tls = tls.map(|tls| tls.for_port(address.port()));
        let tls = address.is_tls().then(|| tls.ok_or_else(|| io::Error::other("there is no certificate")));
        let neighbours =
            || all.iter().filter(|other| address.port() != 0 && other.port() == address.port() && *other != address);
        let shares_port = neighbours().any(|other| other.interface() == address.interface());
        // Beside a wildcard on some interface, the kernel gives the port only to a socket on another one.
        let needs_loopback = address.is_local() && neighbours().any(|other| other.interface().is_some());
        let interface = address.interface().or_else(|| needs_loopback.then_some("lo"));

        let socket = listen_tcp(address.host(), address.port(), shares_port, interface).await?;
        Ok(Self {
            address: address.with_port(socket.local_addr()?.port()),
            socket,
            tls: tls.transpose()?,
            proxies: Proxies::default(),
        })
    }

    /// Expects a PROXY header on the connections of these load balancers.
    #[must_use]
    pub fn behind(self, proxies: Proxies) -> Self {
        Self { proxies, ..self }
    }

    /// The address, with the real port.
    pub const fn address(&self) -> &ListenAddress {
        &self.address
    }

    /// Passes connections to `serve` until `stop`.
    pub(crate) async fn accept(
        self,
        context: Arc<Context>,
        stop: CancellationToken,
        mut beats: Beats,
        serve: impl Fn(Accepted),
    ) {
        let limiter = HandshakeLimiter::new(context.limits.max_pending_handshakes);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = beats.due() => beats.beat().await,
                accepted = self.socket.accept() => match accepted {
                    Ok((stream, from)) => self.admit(stream, from, &limiter, &context).into_iter().for_each(&serve),
                    Err(error) => {
                        warn!(listener = %self.address, %error, "accepting a connection failed");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }

        // Closing the socket would reset the connections that wait, whose clients may have sent a request already.
        let mut waiting = Vec::new();
        while waiting.len() < context.limits.max_pending_handshakes
            && let Some((stream, from)) = self.accept_now()
        {
            waiting.push(self.admit(stream, from, &limiter, &context));
        }
        drop(self);
        waiting.into_iter().flatten().for_each(serve);
    }

    /// Asks the kernel, because the runtime may not have seen the newest connection yet.
    fn accept_now(&self) -> Option<(TcpStream, SocketAddr)> {
        let (socket, from) = SockRef::from(&self.socket).accept().ok()?;
        socket.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(socket.into()).ok()?, from.as_socket()?))
    }

    fn admit(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        limiter: &Arc<HandshakeLimiter>,
        context: &Context,
    ) -> Option<Accepted> {
        let address = SocketAddr::new(from.ip().to_canonical(), from.port());
        let is_proxied = self.proxies.includes(address.ip(), self.address.port());
        // A load balancer speaks for many clients, so it is not held to the share of one address.
        let Some(pending) = limiter.enqueue((!is_proxied).then_some(address.ip())) else {
            context.metrics.limit_refused(Limit::PendingHandshakes).inc();
            warn!(listener = %self.address, remote = %address, "connection refused: too many have not logged in yet");
            return None;
        };
        stream.set_nodelay(true).ok()?;
        let remote = Remote { address, local: stream.local_addr().ok()?, tls: self.tls.is_some(), websocket: false };
        Some(Accepted { stream, remote, tls: self.tls.clone(), pending, is_proxied })
    }
}

impl Accepted {
    /// Replaces a load balancer's address with that of its client. A failure is counted and logged.
    pub(crate) async fn identified(mut self, context: &Context) -> Option<Self> {
        if !self.is_proxied {
            return Some(self);
        }
        let remote = self.remote.address;
        match context.handshake_step(remote, read_proxy_header(&mut self.stream, remote)).await {
            Ok(Ok(client)) => {
                self.remote.address = client?;
                return Some(self);
            }
            Ok(Err(error)) => info!(%remote, %error, "handshake failed"),
            Err(reason) => info!(%remote, %reason, "no PROXY header, which proxy.from demands"),
        }
        context.metrics.handshakes_failed.inc();
        None
    }

    /// Runs the TLS handshake if the listener has TLS. A failure is counted and logged. Also returns the connection's
    /// place among those that have not logged in, and the names of a certificate that is a login.
    pub(crate) async fn into_stream(self, context: &Context) -> Option<(Box<dyn ByteStream>, Queued, Option<Names>)> {
        let Some(tls) = self.tls else { return Some((sinew_link::byte_stream(self.stream), self.pending, None)) };
        let remote = self.remote.address;
        // Boxed, so that an idle session does not keep the memory of its handshake.
        let stream = self.stream;
        let handshake = async {
            let has_spoken = matches!(stream.peek(&mut [0]).await, Ok(1));
            if has_spoken { Some(tls.server.accept(stream).await) } else { None }
        };
        match Box::pin(context.handshake_step(remote, handshake)).await {
            // A health check.
            Ok(None) => return None,
            Ok(Some(Ok((stream, certificate)))) => {
                return Some((stream, self.pending, tls.names_in(certificate, self.remote.local.port())));
            }
            Ok(Some(Err(error))) => info!(%remote, %error, "TLS handshake failed"),
            Err(reason) => debug!(%remote, %reason, "TLS handshake failed"),
        }
        context.metrics.handshakes_failed.inc();
        None
    }

    /// As [`Accepted::into_stream`], for a codec.
    pub(crate) async fn into_connection(self: Box<Self>, context: &Context) -> Option<Box<Connection>> {
        let remote = self.remote;
        let (stream, pending, certified) = self.into_stream(context).await?;
        Some(Connection::new(stream, remote, certified, Some(pending), context.metrics.clone()))
    }
}
