//! The state that all calls of a node share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use parking_lot::RwLock;
use sinew_access::{Permit, SharedAccess};
use sinew_connection::{CallQueue, clock};
use sinew_core::Budget;
use sinew_observe::Metrics;
use sinew_wire::PeerId;

use crate::calls::cache::ResultCache;
use crate::calls::config::CallsConfig;
use crate::calls::directory::Directory;
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::node_links::NodeLinks;
use crate::calls::procedures::Procedures;
use crate::calls::provider::LocalProvider;
use crate::calls::table::Table;
use crate::calls::tally::Tally;
use crate::calls::unserved::Unserved;
use crate::counter::Counter;

/// Maximum bytes in the backlog of the call queue to a client, and to another node.
const CLIENT_BACKLOG: usize = 32 << 20;
const NODE_BACKLOG: usize = 64 << 20;

/// The state of all calls on one node. Its methods are spread over this folder, one file per step of a call.
pub(crate) struct Router {
    pub(crate) config: CallsConfig,
    pub(crate) node: PeerId,
    pub(crate) directory: Box<dyn Directory>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) metrics: Metrics,
    pub(crate) table: Table,
    /// The endless streams in the table.
    pub(crate) endless: Tally,
    pub(crate) procedures: Procedures,
    pub(crate) nodes: NodeLinks,
    pub(crate) instances: RwLock<LocalProviders>,
    pub(crate) sessions: RwLock<HashMap<u64, Arc<CallLink>>>,
    pub(crate) counts: Counts,
    pub(crate) unserved: Unserved,
    pub(crate) results: ResultCache,
    pub(crate) access: OnceLock<SharedAccess>,
    /// Increases before each check of the open calls against a new access list.
    pub(crate) rechecks: AtomicU64,
    links: AtomicU64,
    draining: AtomicBool,
}

/// The providers of this node.
#[derive(Debug, Default)]
pub(crate) struct LocalProviders {
    pub(crate) by_id: HashMap<u64, Arc<LocalProvider>>,
    /// Instance ids by session and lease number.
    pub(crate) by_lease: BTreeMap<(u64, u32), u64>,
}

/// Counters behind the `calls_work` metric.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) dispatched: Counter,
    pub(crate) served: Counter,
    pub(crate) retried: Counter,
    pub(crate) retries_refused: Counter,
    pub(crate) hedged: Counter,
    pub(crate) hedges_won: Counter,
    pub(crate) coalesced: Counter,
    pub(crate) queued: Counter,
    pub(crate) moved: Counter,
    pub(crate) sent_once: Counter,
    pub(crate) too_large_to_cache: Counter,
    pub(crate) orphaned: Counter,
    pub(crate) link_missed: Counter,
    pub(crate) overloaded: Counter,
    pub(crate) late: Counter,
    pub(crate) revoked_callers: Counter,
}

impl Counts {
    pub(crate) fn all(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("dispatched", self.dispatched.get()),
            ("served", self.served.get()),
            ("retried", self.retried.get()),
            ("retries_refused", self.retries_refused.get()),
            ("hedged", self.hedged.get()),
            ("hedges_won", self.hedges_won.get()),
            ("coalesced", self.coalesced.get()),
            ("queued", self.queued.get()),
            ("moved", self.moved.get()),
            ("sent_once", self.sent_once.get()),
            ("too_large_to_cache", self.too_large_to_cache.get()),
            ("orphaned", self.orphaned.get()),
            ("link_missed", self.link_missed.get()),
            ("overloaded", self.overloaded.get()),
            ("late", self.late.get()),
            ("revoked_callers", self.revoked_callers.get()),
        ]
    }
}

impl Router {
    pub(crate) fn new(
        config: CallsConfig,
        node: PeerId,
        directory: Box<dyn Directory>,
        budget: Arc<Budget>,
        metrics: Metrics,
    ) -> Self {
        let now = clock::now();
        Self {
            table: Table::new(config.stripes, config.max_calls, now),
            endless: Tally::default(),
            procedures: Procedures::new(
                config.procedures,
                config.balance.clone(),
                config.retry,
                metrics.procedures.clone(),
                now,
            ),
            nodes: NodeLinks::new(config.waiting_per_node),
            instances: RwLock::default(),
            sessions: RwLock::default(),
            counts: Counts::default(),
            unserved: Unserved::default(),
            results: ResultCache::new(&config.cache, metrics.cache("calls")),
            access: OnceLock::new(),
            rechecks: AtomicU64::new(0),
            links: AtomicU64::new(0),
            draining: AtomicBool::new(false),
            config,
            node,
            directory,
            budget,
            metrics,
        }
    }

    pub(crate) fn link(&self, peer: PeerId, kind: PeerKind, permit: Permit, queue: Arc<CallQueue>) -> Arc<CallLink> {
        Arc::new(self.plain_link(peer, kind, permit, queue))
    }

    pub(crate) fn plain_link(&self, peer: PeerId, kind: PeerKind, permit: Permit, queue: Arc<CallQueue>) -> CallLink {
        queue.allow_backlog(
            Arc::clone(&self.budget),
            if kind == PeerKind::Node { NODE_BACKLOG } else { CLIENT_BACKLOG },
        );
        CallLink::new(self.links.fetch_add(1, Ordering::Relaxed), peer, kind, permit, queue)
    }

    pub(crate) fn instance(&self, id: u64) -> Option<Arc<LocalProvider>> {
        self.instances.read().by_id.get(&id).map(Arc::clone)
    }

    /// This node's id and the directory, as choosing a provider needs them.
    pub(crate) fn node_and_directory(&self) -> (PeerId, &dyn Directory) {
        (self.node, &*self.directory)
    }

    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Router").field("node", &self.node).field("open", &self.table.open()).finish_non_exhaustive()
    }
}
