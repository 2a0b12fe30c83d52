//! State and commands shared by the handles and the task.

use std::net::IpAddr;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use sinew_link::Link;
use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot, watch};

use crate::handshakes::dials::Dials;
use crate::mailbox::{Budget, Outgoing};
use crate::remote::Remote;
use crate::remote::table::Remotes;
use crate::status::AtomicCounters;
use crate::web::Arrival;
use crate::{DhtError, KEY_LEN, OverlayError, OverlayPeer, Purpose, RequestError, Status};

pub(crate) type Key = [u8; KEY_LEN];

/// Capacity of the command queue.
pub(crate) const COMMANDS: usize = 4096;

/// Memory limit for the outgoing messages to all peers, in bytes.
const MESSAGE_MEMORY: usize = 32 << 20;

/// Maximum number of keys that this node provides.
pub(crate) const PROVIDED: usize = 131_072;

/// A command from a handle to the task.
#[derive(Debug)]
pub(crate) enum Command {
    Send { to: PeerId, message: Outgoing },
    Request { to: PeerId, purpose: Purpose, body: Bytes, reply: oneshot::Sender<Result<Bytes, RequestError>> },
    Provide { key: Key, reply: oneshot::Sender<Result<(), DhtError>> },
    Providers { key: Key, deadline: Instant, reply: oneshot::Sender<Result<Vec<PeerId>, DhtError>> },
    OpenLink { peer: PeerId, reply: oneshot::Sender<Result<Link, OverlayError>> },
    Doubt { peer: PeerId, gone: bool },
    Late(PeerId),
    Dial(PeerId),
    DialAddress(libp2p::Multiaddr),
    ApplyFilter,
    Shutdown { reply: oneshot::Sender<()> },
}

/// A heartbeat callback, which shows that the overlay task is not stuck. The task calls and awaits it every
/// second, so the future must be ready at once.
pub type Beat = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// State that is read often, or written without a queue.
pub(crate) struct Shared {
    pub(crate) peer: PeerId,
    pub(crate) counters: Arc<AtomicCounters>,
    pub(crate) remotes: Mutex<Remotes>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) links: Arc<AtomicUsize>,
    /// Detours that this node carries or is setting up.
    pub(crate) carried: Arc<AtomicUsize>,
    pub(crate) provided: Mutex<Provided>,
    pub(crate) peers: ArcSwap<Vec<OverlayPeer>>,
    /// Excludes the fields that a handle reads directly.
    pub(crate) status: ArcSwap<Status>,
    /// See [`Overlay::contacts_changed`](crate::Overlay::contacts_changed).
    pub(crate) contacts: watch::Sender<()>,
    pub(crate) addresses: ArcSwap<Vec<String>>,
    /// The public address of the NAT that this node is behind.
    pub(crate) router: Mutex<Option<IpAddr>>,
    /// `None` in a small realm.
    pub(crate) neighbours: ArcSwapOption<Vec<PeerId>>,
    pub(crate) slowness: AtomicU32,
    pub(crate) dials: Dials,
    /// Whether a late handshake is more likely queued than lost.
    pub(crate) is_patient: AtomicBool,
    pub(crate) beat: OnceLock<Beat>,
    pub(crate) websockets: OnceLock<mpsc::Sender<Arrival>>,
}

impl Shared {
    pub(crate) fn new(peer: PeerId) -> Arc<Self> {
        Arc::new(Self {
            peer,
            counters: Arc::default(),
            remotes: Mutex::new(Remotes::new()),
            budget: Budget::new(MESSAGE_MEMORY),
            carried: Arc::default(),
            links: Arc::default(),
            provided: Mutex::default(),
            peers: ArcSwap::default(),
            status: ArcSwap::default(),
            contacts: watch::Sender::default(),
            addresses: ArcSwap::default(),
            router: Mutex::default(),
            neighbours: ArcSwapOption::empty(),
            slowness: AtomicU32::new(1),
            dials: Dials::default(),
            is_patient: AtomicBool::new(false),
            beat: OnceLock::new(),
            websockets: OnceLock::new(),
        })
    }

    /// The state of a peer, to read. Like the methods below, it locks that of all peers.
    pub(crate) fn remote(&self, peer: &PeerId) -> impl Deref<Target = Remote> + use<'_> {
        MutexGuard::map(self.remotes.lock(), |remotes| remotes.peek(peer))
    }

    pub(crate) fn remote_mut(&self, peer: PeerId) -> impl DerefMut<Target = Remote> + use<'_> {
        MutexGuard::map(self.remotes.lock(), |remotes| remotes.entry(peer))
    }

    pub(crate) fn is_link_thin(&self) -> bool {
        self.dials.budget.is_narrow()
    }

    /// Whether the link of this node or that of the peer is thin.
    pub(crate) fn is_path_thin(&self, peer: &PeerId) -> bool {
        self.is_link_thin() || self.remote(peer).approach().is_thin
    }

    /// Whether the path to a member is thin, or the member's link is probably full of handshakes.
    pub(crate) fn is_congested(&self, peer: &PeerId) -> bool {
        self.is_path_thin(peer) || self.remote(peer).is_congested(Instant::now())
    }

    pub(crate) fn is_neighbour(&self, peer: &PeerId) -> bool {
        self.neighbours.load().as_ref().is_none_or(|neighbours| neighbours.contains(peer))
    }
}

/// The keys that this node provides, and when each is to be published next.
#[derive(Default)]
pub(crate) struct Provided {
    pub(crate) due: HashMap<Key, Instant>,
    /// Keys that are no longer provided but are still in the store.
    withdrawn: Vec<Key>,
}

impl Provided {
    /// Fails with [`DhtError::TooMany`] at the limit.
    pub(crate) fn insert(&mut self, key: Key, due: Instant) -> Result<(), DhtError> {
        if self.due.len() >= PROVIDED && !self.due.contains_key(&key) {
            return Err(DhtError::TooMany(self.due.len()));
        }
        self.due.insert(key, due);
        Ok(())
    }

    pub(crate) fn remove(&mut self, key: Key) {
        if self.due.remove(&key).is_some() {
            self.withdrawn.push(key);
        }
    }

    /// Takes the keys to remove from the store.
    pub(crate) fn take_withdrawn(&mut self) -> Vec<Key> {
        let mut withdrawn = std::mem::take(&mut self.withdrawn);
        withdrawn.retain(|key| !self.due.contains_key(key));
        withdrawn
    }
}
