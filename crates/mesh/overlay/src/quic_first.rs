//! Orders the dials to one host and port, so that two nodes open only one connection, and a dead port costs few bytes.
//!
//! libp2p starts the TCP dial 30 ms after the QUIC dial. When many nodes connect at once, a handshake takes longer than
//! that, and each peer would get two connections. So QUIC gets a head start, and no dial doubles one that has been
//! answered. A port that has been silent first gets a *knock*, which costs a small part of a dial.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use sinew_link::{TCP_KNOCK_BYTES, head_start, knock_quic, knock_tcp};
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::handshakes::TIMEOUT;
use crate::handshakes::dials::Stage;
use crate::handshakes::retries::Rank;
use crate::quic::timed_out;
use crate::shared::Shared;
use crate::{address, peer_id};

/// How long a TCP dial waits for an unanswered QUIC dial on a fast link. If UDP is blocked, this delays the connection.
const HEAD_START: Duration = Duration::from_millis(500);

/// What a QUIC dial sends until it times out, with IP headers.
const UNANSWERED_DIAL_BYTES: u32 = 7_400;

/// The error of a dial that was not needed.
pub(crate) const SUPERSEDED: &str = "another dial has just connected there";

/// A QUIC dial, which other dials to its host and port can follow until it is dropped.
struct PendingDial {
    target: Multiaddr,
    stage: watch::Sender<Stage>,
    shared: Arc<Shared>,
}

impl PendingDial {
    fn new(target: Multiaddr, stage: Stage, shared: &Arc<Shared>) -> Self {
        let stage = watch::Sender::new(stage);
        shared.dials.pending.lock().insert(target.clone(), stage.clone());
        Self { target, stage, shared: Arc::clone(shared) }
    }

    async fn run<T>(self, dial: impl Future<Output = io::Result<T>>, port: Option<SocketAddr>) -> io::Result<T> {
        let knocked = port.filter(|_| *self.stage.borrow() == Stage::Knocking);
        if let Some(at) = knocked {
            self.knock(at).await?;
        }

        let begun = Instant::now();
        let dialled = dial.await;
        let has_answered = dialled.is_ok() || *self.stage.borrow() == Stage::Answered;
        if dialled.is_ok() {
            self.stage.send_replace(Stage::Connected);
        }

        let dials = &self.shared.dials;
        if let Some(at) = port {
            dials.update_port(at, |port| {
                port.is_silent = !has_answered;
                port.has_answered_quic |= has_answered;
            });
        }
        if knocked.is_some() && !has_answered && begun.elapsed() >= TIMEOUT {
            // The kernel of a frozen process accepts TCP connections, and so do some proxies.
            dials.retries.lock().charge(UNANSWERED_DIAL_BYTES, Instant::now());
        }
        dialled
    }

    /// Nodes listen for QUIC and TCP on the same port, unless they are configured otherwise.
    async fn knock(&self, at: SocketAddr) -> io::Result<()> {
        let dials = &self.shared.dials;
        let rank = if dials.port(at).has_answered_quic { Rank::Likely } else { Rank::Other };
        dials.retries.lock().charge(TCP_KNOCK_BYTES, Instant::now());

        let over_tcp = async {
            // After an error, the TCP dial need not wait to report its own.
            let knocked = knock_tcp(at).await;
            self.stage.send_replace(Stage::Dialling);
            knocked
        };
        let over_quic = async {
            let is_allowed = dials.retries.lock().take_quic_knock(rank, Instant::now());
            if is_allowed { knock_quic(at).await } else { Err(timed_out()) }
        };
        let either = async {
            tokio::select! {
                Ok(()) = over_tcp => {}
                Ok(()) = over_quic => {}
                else => std::future::pending().await,
            }
        };

        let answered = timeout(TIMEOUT, either).await.map_err(|_| timed_out());
        if *self.stage.borrow() == Stage::Knocking {
            self.stage.send_replace(if answered.is_ok() { Stage::Dialling } else { Stage::Silent });
        }
        answered
    }
}

impl Drop for PendingDial {
    fn drop(&mut self) {
        let mut pending = self.shared.dials.pending.lock();
        if pending.get(&self.target).is_some_and(|stage| stage.same_channel(&self.stage)) {
            pending.remove(&self.target);
        }
    }
}

/// Waits until a dial may start beside the pending QUIC dial. Fails if that makes it needless.
async fn follow(mut stage: watch::Receiver<Stage>, wait: Duration) -> io::Result<()> {
    _ = stage.wait_for(|stage| *stage != Stage::Knocking).await;
    tokio::select! {
        biased;
        _ = stage.wait_for(|stage| *stage != Stage::Dialling) => {}
        () = head_start(wait) => {}
    }
    _ = stage.wait_for(|stage| *stage != Stage::Answered).await;

    let last = *stage.borrow();
    match last {
        Stage::Connected => Err(io::Error::other(SUPERSEDED)),
        Stage::Silent => Err(io::Error::new(io::ErrorKind::TimedOut, "Timeout has been reached")),
        Stage::Knocking | Stage::Dialling | Stage::Answered => Ok(()),
    }
}

/// A transport that falls back to TCP if QUIC fails or is slow.
pub(crate) struct QuicFirst<T> {
    inner: Arc<Mutex<T>>,
    shared: Arc<Shared>,
}

impl<T> QuicFirst<T> {
    pub(crate) fn new(inner: T, shared: Arc<Shared>) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)), shared }
    }

    /// Whether this dial is a retry of a node that is out of reach. A hole to a live node is punched with real packets.
    fn is_retry(&self, address: &Multiaddr, at: SocketAddr) -> bool {
        let is_silent = self.shared.dials.port(at).is_silent;
        let Some(peer) = peer_of(address) else { return is_silent };

        let remote = self.shared.remote(&peer);
        remote.path().is_none() && !remote.is_live() && (is_silent || remote.is_gone())
    }
}

/// A node that shares its client port with the overlay also listens on the mesh port. That is dialled only if the shared
/// port has not led to the node in time.
async fn follow_shared_port(address: &Multiaddr, shared: &Shared) -> io::Result<()> {
    let at = address::socket(address).map(|(_, at)| at).filter(|at| at.port() == crate::DEFAULT_PORT);
    let Some((at, peer)) = at.zip(peer_of(address)) else { return Ok(()) };

    let first = address::of_socket(sinew_link::Transport::Quic, SocketAddr::new(at.ip(), sinew_link::DEFAULT_PORT));
    let target =
        address::host_and_port(&first).filter(|_| shared.remote(&peer).addresses.iter().any(|one| *one == first));
    let Some(stage) = target.and_then(|target| shared.dials.follow(&target)) else { return Ok(()) };

    // Its silence says nothing about this port.
    let followed = follow(stage, time_for_quic(address, shared)).await;
    followed.or_else(|error| if error.kind() == io::ErrorKind::TimedOut { Ok(()) } else { Err(error) })
}

fn time_for_quic(address: &Multiaddr, shared: &Shared) -> Duration {
    let is_thin = peer_of(address).is_some_and(|peer| shared.is_path_thin(&peer));
    shared.dials.budget.head_start(if is_thin { TIMEOUT } else { HEAD_START })
}

fn peer_of(address: &Multiaddr) -> Option<PeerId> {
    address::split_peer(address.clone()).1.as_ref().and_then(peer_id::from_libp2p)
}

/// The socket of a host and port, unless dials to it never leave this host.
fn remote_socket(target: &Multiaddr) -> Option<SocketAddr> {
    let Some(Protocol::Tcp(port)) = target.iter().nth(1) else { return None };
    address::ip(target).filter(|ip| !ip.is_loopback()).map(|ip| SocketAddr::new(ip, port))
}

impl<T> Transport for QuicFirst<T>
where
    T: Transport<Error = io::Error> + Send + Unpin + 'static,
    T::Dial: Send + 'static,
    T::Output: Send,
{
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<T::Output, io::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        // AutoNAT's tests and the passive end of a punched hole need a dial of their own.
        let is_ordinary = options.role == Endpoint::Dialer && options.port_use == PortUse::Reuse;
        let Some(target) = address::host_and_port(&address).filter(|_| is_ordinary) else {
            return Ok(self.inner.lock().dial(address, options)?.boxed());
        };

        let port = remote_socket(&target);
        let is_retry = port.is_some_and(|at| self.is_retry(&address, at));
        let shared = Arc::clone(&self.shared);

        // Created only when it is due, because its timeouts start with it.
        let (inner, earlier) = (Arc::clone(&self.inner), shared.dials.follow(&target));
        let dial = async move |address| {
            let dial = inner.lock().dial(address, options);
            match dial {
                Ok(dial) => dial.await,
                Err(TransportError::Other(error)) => Err(error),
                Err(unsupported) => Err(io::Error::other(unsupported.to_string())),
            }
        };

        if address::is_quic(&address) {
            if let Some(answered) = earlier.filter(|stage| *stage.borrow() == Stage::Answered) {
                return Ok(async move {
                    follow(answered, Duration::ZERO).await?;
                    dial(address).await
                }
                .boxed());
            }

            let pending = PendingDial::new(target, if is_retry { Stage::Knocking } else { Stage::Dialling }, &shared);
            return Ok(async move {
                follow_shared_port(&address, &shared).await?;
                pending.run(dial(address), port).await
            }
            .boxed());
        }

        Ok(async move {
            follow_shared_port(&address, &shared).await?;

            // The swarm delays this future, and a QUIC dial may begin or end meanwhile.
            if let Some(stage) = shared.dials.follow(&target).or(earlier) {
                follow(stage, time_for_quic(&address, &shared)).await?;
            }
            if is_retry {
                shared.dials.retries.lock().charge(TCP_KNOCK_BYTES, Instant::now());
            }
            dial(address).await
        }
        .boxed())
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Lets a QUIC dial pass through stages, a second each. Returns when a TCP dial starts, if it does.
    async fn tcp_start(stages: &'static [Stage], wait: Duration) -> Option<Duration> {
        let start = Instant::now();
        let (stage, followed) = watch::channel(stages[0]);
        tokio::spawn(async move {
            for next in stages {
                stage.send_replace(*next);
                sleep(Duration::from_secs(1)).await;
            }
        });

        follow(followed, wait).await.ok().map(|()| start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn tcp_starts_beside_a_silent_dial_but_never_beside_an_answered_one() {
        let slow = Duration::from_millis(1_500);
        assert_eq!(tcp_start(&[Stage::Dialling], HEAD_START).await, Some(HEAD_START));
        assert_eq!(tcp_start(&[Stage::Dialling, Stage::Answered, Stage::Connected], slow).await, None);
        assert_eq!(tcp_start(&[Stage::Dialling, Stage::Answered], slow).await, Some(Duration::from_secs(2)));
        assert_eq!(tcp_start(&[Stage::Knocking, Stage::Silent], HEAD_START).await, None);
    }
}
