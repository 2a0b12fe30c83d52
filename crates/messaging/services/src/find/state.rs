use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_membership::knowledge::Knowledge;
use sinew_observe::{CacheCounters, Metrics};
use sinew_overlay::Overlay;
use sinew_wire::{PeerId, ServiceInstance};
use tokio::sync::{Notify, Semaphore, watch};

use crate::counter::Counter;
use crate::find::cache::Cache;
use crate::find::config::DiscoveryConfig;
use crate::find::coverage::Coverage;
use crate::find::departures::Departures;
use crate::find::dht::DhtNames;
use crate::find::directory::Directory;
use crate::find::facts::{Departure, Fact};
use crate::find::network::Network;
use crate::find::readers::Readers;
use crate::find::successions::{ClientKey, Succession, Successions};
use crate::find::watchers::Watchers;
use crate::leases::{ChangeSet, Ended, Registry, Snapshot};

/// Leases expired, or names removed, per lock acquisition.
const BATCH: usize = 1_024;

/// Maximum departed nodes to remember.
const MAX_GONE: usize = 256;

/// Fetches that may wait, per fetch that may run.
const WAITING: usize = 16;

/// Searches of this node's clients that run at once.
pub(crate) const MAX_SEARCHES: usize = 8;

/// Searches of other nodes that may run or wait. Further ones are refused.
const MAX_REMOTE_SEARCHES: usize = 64;

/// Threads that scan the local services at once.
const MAX_SCANS: usize = 2;

/// What the handles and tasks of a node's discovery share.
pub(crate) struct DiscoveryState {
    pub(crate) config: DiscoveryConfig,
    pub(crate) node: PeerId,
    pub(crate) overlay: Option<Overlay>,
    pub(crate) network: Option<Arc<dyn Network>>,
    /// Takes the place of `network` for the listings of members.
    pub(crate) links: OnceLock<Arc<dyn Network>>,
    /// Closed on a node without a mesh.
    pub(crate) knowledge: watch::Receiver<Knowledge>,
    pub(crate) metrics: Metrics,
    pub(crate) cached: CacheCounters,
    pub(crate) counts: Counts,
    /// Never lock this while holding a watcher's lock.
    pub(crate) state: Mutex<Tables>,
    /// The leases of this node, for readers.
    pub(crate) snapshot: ArcSwap<Snapshot>,
    /// Services that just lost their last instance, and the time until which a restart is expected.
    pub(crate) returning: moka::sync::Cache<Arc<str>, Instant>,
    /// Increases whenever a provider set may have changed.
    pub(crate) revision: AtomicU64,
    /// Region label of this node.
    pub(crate) region: Arc<str>,
    pub(crate) fetches: Arc<Semaphore>,
    /// Limits running and waiting fetches together.
    pub(crate) admitted_fetches: Arc<Semaphore>,
    pub(crate) dht_queries: Semaphore,
    pub(crate) searches: Semaphore,
    pub(crate) scans: Arc<Semaphore>,
    /// Limits the searches of other nodes that run or wait here.
    pub(crate) remote_searches: Arc<Semaphore>,
    /// Signals that there are local changes to publish.
    pub(crate) changed: Notify,
    /// Wakes the maintenance task after a change of leases.
    pub(crate) maintenance_due: Notify,
    /// Signals new items in `Tables::ended`.
    pub(crate) instances_ended: Notify,
    /// Whether another node was ever known.
    pub(crate) had_peers: AtomicBool,
    /// The instances in all views of presence.
    pub(crate) shown: AtomicUsize,
    turn: AtomicUsize,
}

impl std::fmt::Debug for DiscoveryState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("node", &self.node).finish_non_exhaustive()
    }
}

pub(crate) struct Tables {
    pub(crate) registry: Registry,
    pub(crate) directory: Directory,
    pub(crate) changes: ChangeSet,
    pub(crate) dht: DhtNames,
    pub(crate) coverage: Coverage,
    pub(crate) watchers: Watchers,
    pub(crate) readers: Readers,
    pub(crate) cache: Cache,
    pub(crate) departures: Departures,
    pub(crate) successions: Successions,
    /// Nodes that have left, oldest first. The DHT still lists them for a while.
    pub(crate) gone: VecDeque<PeerId>,
    /// Ended instances that `Discovery::ended` has not returned yet.
    pub(crate) ended: VecDeque<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) expired: Counter,
    pub(crate) directory_refused: Counter,
    pub(crate) departures_dropped: Counter,
    pub(crate) notices_gossiped: Counter,
    pub(crate) asks_answered: Counter,
    pub(crate) asks_refused: Counter,
    pub(crate) answers_refused: Counter,
    pub(crate) dht_failed: Counter,
    pub(crate) dht_queries: Counter,
    pub(crate) dht_found: Counter,
    pub(crate) searches: Counter,
    pub(crate) search_nodes_missing: Counter,
}

impl DiscoveryState {
    pub(crate) fn new(config: DiscoveryConfig, node: PeerId, overlay: Option<Overlay>, metrics: Metrics) -> Self {
        // A random start keeps requests for a previous incarnation from reaching instances of this one.
        let registry = Registry::numbering_from(config.limits.clone(), u64::from(rand::random::<u32>()) << 31);
        let snapshot = ArcSwap::from_pointee(registry.snapshot());
        let state = Tables {
            registry,
            directory: Directory::new(config.directory_entries),
            changes: ChangeSet::new(),
            dht: DhtNames::new(config.dht_names),
            coverage: Coverage::default(),
            watchers: Watchers::new(config.watchers, config.watch_backlog.max(1)),
            readers: Readers::default(),
            cache: Cache::new(config.cache_names),
            departures: Departures::default(),
            successions: Successions::default(),
            gone: VecDeque::new(),
            ended: VecDeque::new(),
        };
        let names = config.cache_names as u64;
        Self {
            returning: moka::sync::Cache::builder().max_capacity(names).time_to_live(config.return_time).build(),
            revision: AtomicU64::new(0),
            region: config.region.as_str().into(),
            fetches: Arc::new(Semaphore::new(config.fetches.min(Semaphore::MAX_PERMITS))),
            admitted_fetches: Arc::new(Semaphore::new(
                config.fetches.saturating_mul(1 + WAITING).min(Semaphore::MAX_PERMITS),
            )),
            dht_queries: Semaphore::new(config.dht_queries.clamp(1, Semaphore::MAX_PERMITS)),
            searches: Semaphore::new(MAX_SEARCHES),
            scans: Arc::new(Semaphore::new(MAX_SCANS)),
            remote_searches: Arc::new(Semaphore::new(MAX_REMOTE_SEARCHES)),
            cached: metrics.cache("services"),
            counts: Counts::default(),
            state: Mutex::new(state),
            snapshot,
            changed: Notify::new(),
            maintenance_due: Notify::new(),
            instances_ended: Notify::new(),
            had_peers: AtomicBool::new(false),
            shown: AtomicUsize::new(0),
            turn: AtomicUsize::new(0),
            network: overlay.clone().map(|overlay| Arc::new(overlay) as _),
            links: OnceLock::new(),
            knowledge: config.knowledge.clone().unwrap_or_else(|| watch::channel(Knowledge::new(node)).1),
            config,
            node,
            overlay,
            metrics,
        }
    }

    /// Signals the changes of the knowledge from now on.
    pub(crate) fn watch_knowledge(&self) -> watch::Receiver<Knowledge> {
        let mut knowledge = self.knowledge.clone();
        knowledge.mark_unchanged();
        knowledge
    }

    /// A rotating start index, so that successive lookups select different nodes and instances.
    pub(crate) fn turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Propagates changed local leases, given as names with their new instance counts.
    pub(crate) fn local_changed<'a>(&self, state: &mut Tables, changes: impl IntoIterator<Item = (&'a Arc<str>, u32)>) {
        self.snapshot.store(Arc::new(state.registry.snapshot()));
        for (name, instances) in changes {
            state.directory.set_local(name, instances);
            self.publish_change(state, name, instances);
            state.dht.set(name, instances > 0);
            self.note_return(state, name);
            state.watchers.changed(name);
        }
        self.next_revision();
        self.maintenance_due.notify_one();
    }

    /// Tells the callers on all nodes that local instances have changed. The entry gets a new version, even if the count
    /// is the same.
    pub(crate) fn publish_change(&self, state: &mut Tables, name: &Arc<str>, instances: u32) {
        state.readers.forget(name);
        if state.changes.set(name, instances) {
            self.changed.notify_one();
        }
        if let Some(table) = state.cache.get(name) {
            table.changed();
        }
    }

    /// Tells the other nodes of a flag, if it has changed.
    pub(crate) fn set_flag(&self, state: &mut Tables, flag: Fact, is_set: bool) {
        let flag = flag.to_string();
        if state.changes.exists(&flag) != is_set && state.changes.set(&Arc::from(flag), u32::from(is_set)) {
            self.changed.notify_one();
        }
    }

    pub(crate) fn ended(&self, state: &mut Tables, ended: &[Ended]) {
        if !ended.is_empty() {
            self.note_ended(state, ended.iter().map(|ended| ended.number));
            self.local_changed(state, ended.iter().map(|ended| (&ended.name, ended.instances)));
        }
    }

    /// A client has reconnected to `node`. Ends the leases up to this version that it has here. Returns `false` if that
    /// reconnect or a later one is known already.
    pub(crate) fn succeeded(&self, state: &mut Tables, client: ClientKey, node: PeerId, version: u64) -> bool {
        let now = clock::now();
        if !state.successions.insert(client, Succession { node, version, learned: now }) {
            return false;
        }

        let mut replaced = Vec::new();
        for (name, one) in state.registry.instances_of_client(client.0, client.1) {
            if state.successions.replacing(client, one.stamp.version).is_none() {
                continue;
            }

            // Another node may learn of this end before it learns of the new lease.
            let departure = Departure { number: one.number, instance: client.1, is_awaited: false };
            if !state.departures.add_own(self.node, name, departure, now) {
                self.counts.departures_dropped.inc();
            }
            replaced.push(one.id());
        }

        let ended: Vec<_> = replaced.into_iter().filter_map(|id| state.registry.withdraw(id).ok()).collect();
        self.ended(state, &ended);
        self.maintenance_due.notify_one();
        true
    }

    /// Queues ended instances. Beyond the node's lease limit the oldest are dropped, since then no task is reading
    /// them.
    pub(crate) fn note_ended(&self, state: &mut Tables, numbers: impl IntoIterator<Item = u64>) {
        state.ended.extend(numbers);
        let most = self.config.limits.services;
        let excess = state.ended.len().saturating_sub(most);
        state.ended.drain(..excess);
        self.instances_ended.notify_one();
    }

    /// Propagates a change of the remote instances of `name`.
    pub(crate) fn remote_changed(&self, state: &mut Tables, name: &Arc<str>) {
        self.note_return(state, name);
        state.watchers.changed(name);
    }

    /// Returns the new revision.
    pub(crate) fn next_revision(&self) -> u64 {
        self.revision.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// Starts expecting a restart if the service has no instance left.
    fn note_return(&self, state: &Tables, name: &Arc<str>) {
        if state.directory.instances(name) == 0 {
            self.returning.insert(Arc::clone(name), clock::now() + self.config.return_time);
        }
    }

    /// Removes all services of another node.
    pub(crate) fn forget_node(&self, node: PeerId) {
        {
            let mut state = self.state.lock();
            state.gone.retain(|gone| *gone != node);
            if state.gone.len() >= MAX_GONE {
                state.gone.pop_front();
            }
            state.gone.push_back(node);
            state.coverage.remove(&node);
            state.readers.set_watching(node, false);
        }
        self.maintenance_due.notify_one();
        loop {
            let mut state = self.state.lock();
            let names = state.directory.remove_node(node, BATCH);
            names.iter().for_each(|name| self.remote_changed(&mut state, name));
            if names.len() < BATCH {
                state.cache.remove_node(&node);
                break;
            }
        }
        self.next_revision();
    }

    /// Ends the expired leases, departures and successions, and returns the next expiry time.
    pub(crate) fn expire(&self) -> Option<Instant> {
        loop {
            let mut state = self.state.lock();
            let ended = state.registry.expire(clock::now(), BATCH);
            self.ended(&mut state, &ended);
            ended.iter().for_each(|_| self.counts.expired.inc());
            if ended.len() < BATCH {
                let next_departure = state.departures.expire(clock::now());
                let next_succession = state.successions.expire(clock::now());
                if !state.departures.unpublished.is_empty() || !state.successions.unpublished.is_empty() {
                    self.changed.notify_one();
                }
                return state.registry.next_deadline().into_iter().chain(next_departure).chain(next_succession).min();
            }
        }
    }

    /// Up to `most` local instances. If there are more, the selection rotates.
    pub(crate) fn local_instances(&self, name: &str, most: usize, now: Instant) -> Vec<ServiceInstance> {
        let snapshot = self.snapshot.load();
        let Some(service) = snapshot.get(name) else { return Vec::new() };
        let start = if service.len() > most { self.turn() } else { 0 };
        let instances = service.live_from(start, now).take(most);
        instances
            .map(|instance| ServiceInstance {
                name: name.to_owned(),
                node: self.node,
                provider: instance.owner.peer,
                instance: instance.owner.instance,
                metadata: instance.metadata.to_vec(),
                ttl_ms: left_ms(instance.expires, now),
                region: self.config.region.clone(),
            })
            .collect()
    }

    /// `timeout`, stretched to the round trip of the farthest of these nodes.
    pub(crate) fn patience(&self, timeout: Duration, nodes: &[PeerId]) -> Duration {
        let Some(peers) = self.overlay.as_ref().map(Overlay::peers) else { return timeout };
        let round_trips = peers.iter().filter(|peer| nodes.contains(&peer.peer)).filter_map(|peer| peer.rtt);
        sinew_wire::round_trip::patience(timeout, round_trips.max().unwrap_or_default())
    }

    /// Whether the node has left the realm or was declared down.
    pub(crate) fn has_left(&self, node: &PeerId) -> bool {
        self.state.lock().gone.contains(node)
    }

    /// Whether there is no other node to ask.
    pub(crate) fn is_alone(&self, state: &Tables) -> bool {
        let connected = self.overlay.as_ref().is_some_and(|overlay| !overlay.peers().is_empty());
        if connected {
            self.had_peers.store(true, Ordering::Relaxed);
        }

        !connected && state.directory.nodes() == 0 && state.coverage.is_whole()
    }

    /// Whether this node expects peers or has ever had one.
    pub(crate) fn should_have_peers(&self) -> bool {
        self.config.expects_peers || self.had_peers.load(Ordering::Relaxed)
    }
}

/// Time until `expires`, in milliseconds.
pub(crate) fn left_ms(expires: Instant, now: Instant) -> u64 {
    u64::try_from(expires.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX)
}
