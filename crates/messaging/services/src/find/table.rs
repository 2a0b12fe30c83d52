//! The table of one service: a row for each other node that may have it. Gossip keeps the rows up to date.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_wire::PeerId;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::AbortHandle;
use tokio::time;

use crate::find::listing::Listing;
use crate::find::provider::{Providers, ProvidersError};

pub(crate) struct Table {
    /// Their order is random, so that the ordinary calls of different nodes go to different providers.
    pub(crate) rows: HashMap<PeerId, Row>,
    /// The running search for nodes that the directory does not list.
    pub(crate) locating: Option<Task>,
    /// When the last such search ended, and its error.
    pub(crate) located: Option<(Instant, Option<ProvidersError>)>,
    pub(crate) fetch: Weak<Fetch>,
    /// The set that calls got last. An equal set keeps its revision.
    pub(crate) set: Option<Arc<Providers>>,
    /// Until then, ordinary calls take `set` without a look at the rows.
    pub(crate) reuse_until: Option<Instant>,
    pub(crate) used: Instant,
    /// Wakes the lookups and calls that wait for this table.
    pub(crate) changes: watch::Sender<()>,
}

/// What the running tasks of a table share. Together they count as one fetch.
pub(crate) struct Fetch {
    pub(crate) _admission: OwnedSemaphorePermit,
    pub(crate) turn: OnceCell<Option<OwnedSemaphorePermit>>,
    pub(crate) questions: Semaphore,
}

/// Dropping it stops the task.
pub(crate) struct Task(pub(crate) AbortHandle);

impl Task {
    /// A task that was stopped may still finish, and must not store its result then.
    pub(crate) fn is_current(&self) -> bool {
        self.0.id() == tokio::task::id()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Why a node has a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The member has gossiped that it has the service.
    #[default]
    Gossip,
    /// The directory has dropped names of the member, and this may be one of them.
    Dropped,
    /// As `Dropped`, and the DHT has named the member.
    Confirmed,
    /// Only the DHT has named the node. Records outlive their nodes, so nobody misses it if it is silent.
    Dht,
}

#[derive(Default)]
pub(crate) struct Row {
    pub(crate) origin: Origin,
    pub(crate) listing: Option<Arc<Listing>>,
    /// The time of the first change that `listing` may lack.
    pub(crate) outdated: Option<Instant>,
    /// The open question, and the time of the first change that its answer may lack.
    pub(crate) question: Option<(Task, Option<Instant>)>,
    /// Since when the node has been asked without giving an answer.
    pub(crate) asked: Option<time::Instant>,
    /// Whether ordinary calls briefly wait for that answer, although they know other providers.
    pub(crate) holds_calls: bool,
    pub(crate) failure: Option<Failure>,
}

/// The failure of the last question to a node.
pub(crate) struct Failure {
    pub(crate) error: ProvidersError,
    pub(crate) at: Instant,
    /// Whether those who have waited for this question give up on the node.
    pub(crate) is_final: bool,
    pub(crate) retry_at: time::Instant,
}

impl Row {
    pub(crate) fn new(origin: Origin) -> Self {
        Self { origin, ..Self::default() }
    }

    /// The listing for a reader that began at `since`, if it had expired at most `grace` before. Later changes don't
    /// count, or a service that keeps changing could never be read.
    pub(crate) fn listing(&self, since: Instant, grace: Duration) -> Option<&Arc<Listing>> {
        let listing = self.listing.as_ref().filter(|_| self.outdated.is_none_or(|at| at > since))?;
        (listing.is_lasting || since <= listing.expires + grace).then_some(listing)
    }

    pub(crate) fn failure(&self, since: Instant) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| failure.at >= since)
    }

    fn outdate(&mut self, at: Instant) {
        let of_question = self.question.as_mut().map(|(_, outdated)| outdated);
        for outdated in of_question.into_iter().chain([&mut self.outdated]) {
            *outdated = Some(outdated.map_or(at, |earlier| earlier.min(at)));
        }
    }
}

impl Table {
    pub(crate) fn new(nodes: impl Iterator<Item = (PeerId, Origin)>) -> Self {
        Self {
            rows: nodes.map(|(node, origin)| (node, Row::new(origin))).collect(),
            locating: None,
            located: None,
            fetch: Weak::new(),
            set: None,
            reuse_until: None,
            used: clock::now(),
            changes: watch::Sender::new(()),
        }
    }

    /// A member's entry for the service has a new version. The rows of the other members stay valid.
    pub(crate) fn gossiped(&mut self, node: PeerId, has_instances: bool) {
        if has_instances {
            let row = self.rows.entry(node).or_default();
            row.origin = Origin::Gossip;
            row.outdate(clock::now());
        } else {
            self.rows.remove(&node);
        }

        self.rows.retain(|_, row| row.origin != Origin::Dht);
        self.located = None;
        self.changed();
    }

    /// A member has said that the metadata of an instance has changed.
    pub(crate) fn outdate_row(&mut self, node: &PeerId) {
        if let Some(row) = self.rows.get_mut(node) {
            row.outdate(clock::now());
            self.changed();
        }
    }

    /// Makes the readers that begin at this time or later use no listing that was fetched earlier.
    pub(crate) fn outdate_listings_before(&mut self, at: Instant) {
        let is_older = |row: &&mut Row| row.listing.as_ref().is_some_and(|listing| listing.fetched < at);
        for row in self.rows.values_mut().filter(is_older) {
            row.outdated = Some(row.outdated.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Makes the readers that begin at this time or later ask every node again.
    pub(crate) fn outdate(&mut self, at: Instant) {
        self.rows.values_mut().for_each(|row| row.outdate(at));
        self.located = None;
        self.changed();
    }

    pub(crate) fn changed(&mut self) {
        self.reuse_until = None;
        self.changes.send_replace(());
    }

    pub(crate) fn has_members(&self) -> bool {
        self.rows.values().any(|row| row.origin != Origin::Dht)
    }

    pub(crate) fn has_instances(&self) -> bool {
        self.rows.values().filter_map(|row| row.listing.as_ref()).any(|listing| !listing.instances.is_empty())
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.changes.receiver_count() > 0 || self.fetch.strong_count() > 0
    }

    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        let listings = self.rows.values().filter_map(|row| row.listing.as_deref());
        self.rows.len() * size_of::<(PeerId, Row)>() + listings.map(Listing::bytes).sum::<usize>()
    }
}
