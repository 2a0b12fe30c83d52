//! The state of our DHT queries.

use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use libp2p::PeerId as Libp2pId;
use libp2p::kad::{QueryId, QueryStats};
use sinew_wire::PeerId;
use tokio::sync::oneshot;

use crate::shared::Key;
use crate::{DhtError, peer_id};

/// How long a lookup waits for silent nodes, once at least as many others have answered. A killed node appears
/// connected for some seconds, and stays in other routing tables for longer.
const STALLED: Duration = Duration::from_secs(2);

pub(super) enum Query {
    Publish { key: Key, reply: Option<oneshot::Sender<Result<(), DhtError>>> },
    Lookup(Lookup),
}

pub(super) struct Lookup {
    pub(super) found: HashSet<Libp2pId>,
    pub(super) deadline: Instant,
    /// The number of nodes that have answered or failed, and when it last changed.
    pub(super) progress: (u32, Instant),
    pub(super) reply: oneshot::Sender<Result<Vec<PeerId>, DhtError>>,
}

impl Lookup {
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.deadline <= now || self.reply.is_closed()
    }

    /// Whether to stop waiting for the remaining nodes.
    pub(super) fn is_stalled(&mut self, stats: &QueryStats, now: Instant) -> bool {
        let done = stats.num_successes() + stats.num_failures();
        if self.progress.0 != done {
            self.progress = (done, now);
        }
        let answered = stats.num_successes() > 0 && stats.num_successes() >= stats.num_pending();
        answered && now.saturating_duration_since(self.progress.1) >= STALLED
    }

    pub(super) fn answer(self, timed_out: bool) {
        let found: Vec<PeerId> = self.found.iter().filter_map(peer_id::from_libp2p).collect();
        let nothing = timed_out && found.is_empty();
        let _gone = self.reply.send(if nothing { Err(DhtError::TimedOut) } else { Ok(found) });
    }
}

/// Running queries and the publication schedule.
#[derive(Default)]
pub(super) struct Dht {
    pub(super) queries: HashMap<QueryId, Query>,
    pub(super) publications: usize,
    /// Nodes in the routing table.
    pub(super) table: usize,
    /// When to republish all keys, because nodes have joined.
    pub(super) renew: Option<Instant>,
    pub(super) renewed: Option<Instant>,
    /// When to remove expired records next.
    pub(super) expire: Option<Instant>,
    /// When the next publication is due.
    pub(super) next: Option<Instant>,
}

impl Dht {
    /// Makes the next publication due no later than `at`.
    pub(super) fn schedule(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}
