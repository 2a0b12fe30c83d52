//! What the overlay task, the transports and the data plane know about this node's dials.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use hashbrown::HashMap;
use libp2p::Multiaddr;
use lru::LruCache;
use parking_lot::Mutex;
use sinew_link::{Address, HandshakeBudget, TCP_KNOCK_BYTES, knock_quic, knock_tcp, race};
use tokio::sync::watch;
use tokio::time::timeout;

use super::retries::{Rank, Retries};
use crate::address;

/// The overlay may exceed the budget by this many dials, so that the data plane cannot hold up the membership.
const RESERVED: usize = 1;

/// A port that is evicted gets one more full dial.
const MAX_PORTS: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// How long the knocks of the data plane wait for an answer.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// How far a QUIC dial has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It waits for a sign of life from a port that has been silent.
    Knocking,
    /// The knock has not been answered.
    Silent,
    /// Nothing has come back yet.
    Dialling,
    /// The transport's handshake has ended, and the introduction is under way.
    Answered,
    Connected,
}

/// What earlier dials have shown of a host and port.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Port {
    /// Its last dial has failed.
    pub(crate) is_silent: bool,
    pub(crate) has_answered_quic: bool,
}

pub(crate) struct Dials {
    pub(crate) budget: HandshakeBudget,
    pub(crate) retries: Mutex<Retries>,
    /// The latest pending QUIC dial to each host and port.
    pub(crate) pending: Mutex<HashMap<Multiaddr, watch::Sender<Stage>>>,
    ports: Mutex<LruCache<SocketAddr, Port>>,
    /// Why the last dial of a node outside the overlay has failed, by its first address.
    problems: Mutex<LruCache<SocketAddr, String>>,
    /// When a node from multicast DNS or from an earlier run was last dialled.
    pub(crate) last_candidate: Mutex<Option<Instant>>,
    /// How long the last handshake with each socket took, in either direction, until its peer has identified itself.
    handshakes: Mutex<LruCache<SocketAddr, Duration>>,
    /// Whether a dial of the overlay task waits for the budget.
    is_waiting: AtomicBool,
}

impl Default for Dials {
    fn default() -> Self {
        Self {
            budget: HandshakeBudget::default(),
            retries: Mutex::new(Retries::new(Instant::now())),
            pending: Mutex::default(),
            ports: Mutex::new(cache()),
            problems: Mutex::new(cache()),
            last_candidate: Mutex::default(),
            handshakes: Mutex::new(cache()),
            is_waiting: AtomicBool::new(false),
        }
    }
}

impl Dials {
    pub(crate) fn note_handshake(&self, with: &Multiaddr, took: Duration) {
        if let Some((_, at)) = address::socket(with) {
            self.handshakes.lock().put(at, took);
        }
    }

    /// `None` for a connection through another node.
    pub(crate) fn take_handshake(&self, with: &Multiaddr) -> Option<Duration> {
        self.handshakes.lock().pop(&address::socket(with)?.1)
    }

    /// The stages of the pending QUIC dial to a host and port.
    pub(crate) fn follow(&self, target: &Multiaddr) -> Option<watch::Receiver<Stage>> {
        self.pending.lock().get(target).map(watch::Sender::subscribe)
    }

    pub(crate) fn port(&self, at: SocketAddr) -> Port {
        self.ports.lock().peek(&at).copied().unwrap_or_default()
    }

    pub(crate) fn update_port(&self, at: SocketAddr, update: impl FnOnce(&mut Port)) {
        update(self.ports.lock().get_or_insert_mut(at, Port::default));
    }

    /// See [`crate::Overlay::within_budgets`].
    pub(crate) async fn within_budgets<T>(
        &self,
        addresses: &[Address],
        is_lost: bool,
        dial: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let key = addresses.first().and_then(remote_socket);
        let problem = key.and_then(|key| self.problems.lock().get(&key).cloned());
        let problem = problem.or_else(|| key.filter(|_| is_lost).map(|key| format!("{key}: no answer")));
        if let Some(problem) = problem
            && !self.knock(addresses).await
        {
            return Err(problem);
        }

        let _turn = self.budget.turn().await;
        let begun = Instant::now();
        let dialled = dial.await;
        if dialled.is_ok() {
            self.budget.answered(begun.elapsed());
        }

        match (key, &dialled) {
            (Some(key), Ok(_)) => _ = self.problems.lock().pop(&key),
            (Some(key), Err(problem)) => _ = self.problems.lock().put(key, problem.clone()),
            (None, _) => {}
        }
        dialled
    }

    /// Whether one of the addresses answers a knock for which there are bytes, or is not a remote IP address.
    async fn knock(&self, addresses: &[Address]) -> bool {
        let Some(sockets) = addresses.iter().map(remote_socket).collect::<Option<Vec<_>>>() else { return true };
        let now = Instant::now();
        let mut knocks = Vec::new();

        {
            let mut retries = self.retries.lock();
            let may_use_tcp = retries.allows(Rank::Other, now);
            for (address, at) in addresses.iter().zip(sockets) {
                match address {
                    Address::Quic { .. } if retries.take_quic_knock(Rank::Other, now) => {
                        knocks.push(knock_quic(at).boxed());
                    }
                    Address::Tls { .. } if may_use_tcp => {
                        retries.charge(TCP_KNOCK_BYTES, now);
                        knocks.push(knock_tcp(at).boxed());
                    }
                    _ => {}
                }
            }
        }

        matches!(timeout(KNOCK_TIMEOUT, race(knocks, Duration::ZERO)).await, Ok(Ok(())))
    }

    /// Whether the overlay may start a first dial. A refusal is noted for [`Dials::take_waiting`].
    pub(crate) fn has_room(&self) -> bool {
        let has_room = self.budget.in_use() < self.budget.limit() + RESERVED;
        self.is_waiting.fetch_or(!has_room, Ordering::Relaxed);
        has_room
    }

    /// Whether a dial has had to wait since the last call.
    pub(crate) fn take_waiting(&self) -> bool {
        self.is_waiting.swap(false, Ordering::Relaxed)
    }
}

/// A cache that is created with its capacity would allocate all of it at once.
fn cache<T>() -> LruCache<SocketAddr, T> {
    let mut cache = LruCache::unbounded();
    cache.resize(MAX_PORTS);
    cache
}

fn remote_socket(address: &Address) -> Option<SocketAddr> {
    let (Address::Quic { host, port } | Address::Tls { host, port }) = address else { return None };
    host.parse::<IpAddr>().ok().filter(|ip| !ip.is_loopback()).map(|ip| SocketAddr::new(ip, *port))
}
