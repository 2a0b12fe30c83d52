//! What a node without members knows of the realm that has invited it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Empty for a node that has members, or that may be its realm's first.
#[derive(Debug, Clone, Default)]
pub struct Joining {
    /// The hosts of the invite, until this node has had a member or has found itself among them.
    pub hosts: Vec<String>,
    /// The client address of a node of the realm that answers, but has not become a member.
    pub answering: Option<String>,
    /// What came of each address: of the mesh addresses of the node that is `answering`, or else of the invite's hosts.
    pub tried: Vec<String>,
}

/// What a node knows of the hosts of its invite, with or without members.
#[derive(Debug, Clone, Default)]
pub struct InviteHosts {
    /// How many the invite names.
    pub count: usize,
    /// The addresses at which no node has answered since the start.
    pub silent: Vec<String>,
    /// The nodes that have answered at the others.
    pub answered: Vec<PeerId>,
    /// Whether this node is one of them.
    pub includes_own: bool,
}

/// The overlay reports the connection of an admitted node within this time.
const HANDOVER: Duration = Duration::from_secs(1);

/// What has come of a node's invite. It stays empty on a node without one.
#[derive(Debug, Default)]
pub struct Invitation {
    /// Cancelled once a starting node has asked others for a newer list. Clients wait for it.
    pub started: CancellationToken,
    pub(crate) joining: Mutex<Joining>,
    pub(crate) hosts: Mutex<InviteHosts>,
    /// Each running introduction to a node holds a clone. On a slow link they take seconds.
    introductions: Arc<()>,
    last_introduced: Mutex<Option<Instant>>,
    /// The latest failure to contact a node.
    pub(crate) failure: Mutex<Option<String>>,
    /// Kept apart, so that a host that is off does not hide why a member has refused this node.
    refusal: Mutex<Option<String>>,
    has_invite: AtomicBool,
    is_founder: AtomicBool,
    changes: watch::Sender<()>,
}

impl Invitation {
    /// How far the node has come in joining. It lags behind the members by a few seconds.
    pub fn joining(&self) -> Joining {
        self.joining.lock().clone()
    }

    /// The hosts of the invite.
    pub fn hosts(&self) -> InviteHosts {
        self.hosts.lock().clone()
    }

    /// Whether this node is in contact with a node that may become its first member.
    pub(crate) fn is_answered(&self) -> bool {
        self.is_introducing() || self.joining.lock().answering.is_some()
    }

    /// An introduction counts as running until the result is dropped.
    pub fn begin_introduction(&self) -> Arc<()> {
        let running = Arc::clone(&self.introductions);
        self.signal();
        running
    }

    /// This node and another have admitted each other on the overlay.
    pub fn note_introduced(&self) {
        *self.last_introduced.lock() = Some(Instant::now());
    }

    /// Whether an introduction is running, or has just succeeded.
    pub fn is_introducing(&self) -> bool {
        Arc::strong_count(&self.introductions) > 1
            || self.last_introduced.lock().is_some_and(|at| at.elapsed() < HANDOVER)
    }

    /// Keeps the reason why the node at `place` has refused this one. Each new reason is logged once.
    pub fn note_refusal(&self, place: &str, reason: &str) {
        let reason = printable(reason);
        let problem = format!("{place}: {reason}");

        let before = self.refusal.lock().replace(problem.clone());
        if before.is_none_or(|before| !before.ends_with(&reason)) {
            warn!(target: crate::LOG_TARGET, problem, "another node refuses this one");
        }
    }

    /// The node has a new invite, which nobody has refused yet.
    pub fn note_invite(&self) {
        *self.refusal.lock() = None;
        self.has_invite.store(true, Ordering::Release);
        self.signal();
    }

    /// The operator has given this node the first access list of a new realm.
    pub fn note_founding(&self) {
        self.is_founder.store(true, Ordering::Release);
        self.signal();
    }

    /// A node may get its invite while it runs.
    pub(crate) fn has_invite(&self) -> bool {
        self.has_invite.load(Ordering::Acquire)
    }

    pub(crate) fn is_founder(&self) -> bool {
        self.is_founder.load(Ordering::Acquire)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(crate) fn signal(&self) {
        self.changes.send_replace(());
    }

    /// The latest refusal by another node, or else the latest failure to contact one.
    pub fn problem(&self) -> Option<String> {
        let refusal = self.refusal.lock().clone();
        refusal.or_else(|| self.failure.lock().clone())
    }
}

/// Makes a text fit for the log that an unchecked peer has chosen.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(512).collect()
}

impl Joining {
    /// Why the node is not part of its realm, or no longer.
    pub fn problem(&self) -> Option<String> {
        let tried = self.tried.join("; ");

        match &self.answering {
            Some(address) if tried.is_empty() => {
                Some(format!("the node at {address} answers, but not on its mesh port"))
            }
            Some(address) => Some(format!("the node at {address} answers, but not on its mesh port: {tried}")),
            None if !tried.is_empty() => Some(format!("no host of the invite leads to the realm: {tried}")),
            None if self.hosts.is_empty() => None,
            None => Some(format!("no host of the invite leads to the realm: {}", self.hosts.join(", "))),
        }
    }
}
