//! The state of pub/sub on one node, and route lookup.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hashbrown::{DefaultHashBuilder, HashMap};
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use sinew_connection::clock;
use sinew_core::{Budget, Interval};
use sinew_observe::{CacheCounters, Metrics, Pulse};
use sinew_topic::{Pattern, Topic};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::attention::followers::Followers;
use crate::attention::timers::Timers;
use crate::attention::upstream::Upstream;
use crate::config::{ForwardConfig, PubSubConfig};
use crate::dedup::Dedup;
use crate::inbox::InboxOwners;
use crate::interest::InterestFeed;
use crate::node::Remote;
use crate::persistent::spread::state::Spread;
use crate::persistent::table::Persistence;
use crate::realm_interest::RealmKnowledge;
use crate::retained::local::RetainedTotals;
use crate::route::{Interested, Route};
use crate::route_cache::RouteTotals;
use crate::run::Origin;
use crate::shard::{LockedRoute, Shard};
use crate::siblings::Siblings;
use crate::sightings::Sightings;
use crate::stored::intake::Intake;
use crate::subscriber::Shared;
use crate::subscription::Subscription;
use crate::workers::{MAX_JOBS, Worker};

/// A handle to the pub/sub of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PubSub(pub(crate) Arc<Hub>);

/// The state behind [`PubSub`].
#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shards: Vec<Shard>,
    pub(crate) started: Instant,
    pub(crate) realm: RealmKnowledge,
    pub(crate) retained: Arc<RetainedTotals>,
    pub(crate) persistence: Arc<Persistence>,
    pub(crate) spread: Mutex<Spread>,
    /// Locked after a shard's state, and only for runs with ids.
    pub(crate) dedup: Mutex<Dedup>,
    pub(crate) workers: Vec<Arc<Worker>>,
    tasks: Vec<JoinHandle<()>>,
    pulses: Vec<Pulse>,
    hasher: DefaultHashBuilder,
    pub(crate) next_key: AtomicU64,
    pub(crate) next_node: AtomicU64,
    pub(crate) next_queue: AtomicU64,
    /// The other nodes, by their tag in reply addresses.
    pub(crate) nodes: RwLock<HashMap<u64, Arc<Remote>>>,
    /// A node was removed, and cached routes may still lead to it.
    pub(crate) has_removed_nodes: AtomicBool,
    /// The subscriptions that have ended since the routes were last rebuilt for that reason.
    pub(crate) ended_subscriptions: AtomicUsize,
    /// Whether the task that rebuilds the routes for that reason is running.
    pub(crate) is_releasing: AtomicBool,
    pub(crate) route_totals: Arc<RouteTotals>,
    pub(crate) inboxes: InboxOwners,
    pub(crate) upstream: Upstream,
    pub(crate) followers: Followers,
    /// Scales the intervals that sources are advised to use, in percent.
    pub(crate) load_factor: AtomicU32,
    pub(crate) subscriptions: AtomicUsize,
    pub(crate) route_cache: CacheCounters,
    pub(crate) interest: InterestFeed,
    pub(crate) sightings: Sightings,
    pub(crate) intake: Intake,
    pub(crate) blocking_changed: Notify,
    /// The marks among the other nodes' patterns, by their keys in the shards.
    pub(crate) marks: Mutex<HashMap<u64, Interested>>,
    pub(crate) suspended: Mutex<Suspended>,
    /// The local members of queue groups, by the address of their `ClientState` and their key.
    pub(crate) group_members: Mutex<BTreeMap<(usize, u64), Arc<Subscription>>>,
    pub(crate) siblings: Siblings,
}

/// The suspended subscriptions of a node, by client and subscription number.
#[derive(Debug)]
pub(crate) struct Suspended {
    /// In the order in which they were suspended.
    pub(crate) subscriptions: LruCache<(Origin, u32), (Instant, Arc<Subscription>)>,
    /// Whether the task that removes expired ones is running.
    pub(crate) has_sweeper: bool,
}

/// One line of the topic listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic.
    pub topic: Topic,
    /// Matching subscriptions in the realm. A queue group counts once.
    pub matched: usize,
    /// Matching subscriptions on this node. A queue group counts once.
    pub local: usize,
    /// Messages published on this node since the route entered the cache.
    pub published: u64,
    /// Published messages that had no subscriber.
    pub unheard: u64,
    /// The shortest interval that a subscriber wants, or 0 for every message. `None` if nobody wants any.
    pub every_ms: Option<u32>,
    /// Messages that this node skipped because of intervals, once for each subscription or other node.
    pub thinned: u64,
}

impl PubSub {
    /// Starts pub/sub and its delivery workers, which run until the last handle is dropped. Needs a tokio runtime.
    pub fn start(config: PubSubConfig, budget: Arc<Budget>, metrics: Metrics) -> Self {
        Self::start_with(config, ForwardConfig::default(), budget, metrics)
    }

    /// As [`PubSub::start`], with explicit forwarding limits.
    pub fn start_with(config: PubSubConfig, forwarding: ForwardConfig, budget: Arc<Budget>, metrics: Metrics) -> Self {
        let config = PubSubConfig { shards: config.shards.max(1), workers: config.workers.max(1), ..config };
        let routes = Arc::new(RouteTotals::new(config.plan_cache, config.shards));
        let retained = Arc::new(RetainedTotals::new(config.retained_values, config.retained_bytes));
        let persistence = Arc::new(Persistence::new(&config));
        let shards: Vec<Shard> = (0..config.shards).map(|_| Shard::new(&routes, &retained, &persistence)).collect();
        let workers: Vec<Arc<Worker>> = (0..config.workers).map(|_| Arc::default()).collect();
        let pulses: Vec<Pulse> = workers.iter().map(|_| Pulse::new()).collect();
        let mut tasks: Vec<_> = workers
            .iter()
            .enumerate()
            .map(|(number, worker)| {
                let (worker, beats) = (Arc::clone(worker), pulses[number].beats());
                tokio::spawn(async move { worker.work(number, beats).await })
            })
            .collect();
        let timers = Arc::<Timers>::default();
        let running = Arc::clone(&timers);
        tasks.push(tokio::spawn(async move { running.run().await }));
        let route_cache = metrics.cache("plan");
        let dedup = Mutex::new(Dedup::new(config.dedup_ids, config.dedup_window));
        let shared = Arc::new(Shared {
            config,
            forwarding,
            budget,
            metrics,
            timers,
            demand_stale: AtomicBool::new(false),
            node: OnceLock::new(),
            access: OnceLock::new(),
        });
        let tables = shards.iter().map(|shard| shard.state.lock().persistent.values.clone()).collect();
        Self(Arc::new(Hub {
            intake: Intake::new(Arc::clone(&shared.budget)),
            spread: Mutex::new(Spread::new(Arc::clone(&shared), tables)),
            shared,
            shards,
            started: clock::now(),
            realm: RealmKnowledge::default(),
            retained,
            persistence,
            dedup,
            workers,
            tasks,
            pulses,
            hasher: DefaultHashBuilder::default(),
            next_key: AtomicU64::new(0),
            // 0 is this node.
            next_node: AtomicU64::new(1),
            next_queue: AtomicU64::new(0),
            nodes: RwLock::default(),
            has_removed_nodes: AtomicBool::new(false),
            ended_subscriptions: AtomicUsize::new(0),
            is_releasing: AtomicBool::new(false),
            route_totals: routes,
            inboxes: InboxOwners::default(),
            upstream: Upstream::default(),
            followers: Followers::default(),
            load_factor: AtomicU32::new(100),
            subscriptions: AtomicUsize::new(0),
            route_cache,
            interest: InterestFeed::default(),
            sightings: Sightings::default(),
            blocking_changed: Notify::new(),
            marks: Mutex::default(),
            suspended: Mutex::new(Suspended { subscriptions: LruCache::unbounded(), has_sweeper: false }),
            group_members: Mutex::default(),
            siblings: Siblings::default(),
        }))
    }

    /// The changes of local subscriptions, to be announced to other nodes.
    pub fn interest(&self) -> &InterestFeed {
        &self.0.interest
    }

    /// Whether a topic has any subscriber in the realm.
    pub fn is_wanted(&self, topic: &Topic) -> bool {
        // No message is involved, so this bypasses the cache metrics.
        self.0.find(topic).route.matched() > 0
    }

    /// The number of a topic's subscribers in the realm.
    pub fn subscribers(&self, topic: &Topic) -> u64 {
        self.0.find(topic).route.matched()
    }

    /// Whether anyone in the realm subscribes to a topic without a wildcard.
    pub fn is_wanted_by_name(&self, topic: &Topic) -> bool {
        let matched = self.0.shards[self.0.shard_index(topic.as_str())].matching(topic);
        matched.local.iter().any(|local| local.pattern().is_literal())
            || matched.remote.iter().any(|other| other.pattern.is_literal() && !other.remote.is_away())
    }

    /// The other nodes with a subscriber for a topic.
    pub fn interested_nodes(&self, topic: &Topic) -> Vec<sinew_wire::PeerId> {
        self.0.find(topic).route.remotes.iter().map(|to| to.remote.node()).collect()
    }

    /// The other nodes that get some of a run's messages. A node may be named more than once.
    pub fn recipients(&self, run: &crate::run::Run) -> Vec<sinew_wire::PeerId> {
        let topics = run.names().filter_map(|name| Topic::parse(name).ok());
        topics.flat_map(|topic| self.interested_nodes(&topic)).collect()
    }

    /// Topics that clients have recently published on, with their subscription counts.
    pub fn topics(&self) -> Vec<TopicInfo> {
        let mut topics = Vec::new();
        for shard in &self.0.shards {
            let routes: Vec<_> = shard.state.lock().routes.iter().cloned().collect();
            let of_clients = routes.iter().filter(|route| !sinew_topic::is_internal(route.topic.as_str()));
            topics.extend(of_clients.map(|route| TopicInfo {
                topic: route.topic.clone(),
                matched: route.matched() as usize,
                local: route.matched_here() as usize,
                published: route.counts.published.load(Ordering::Relaxed),
                unheard: route.counts.unheard.load(Ordering::Relaxed),
                every_ms: Some(route.demand()).filter(|every| *every != Interval::PAUSED).map(Interval::millis),
                thinned: route.counts.thinned.load(Ordering::Relaxed),
            }));
        }
        topics
    }

    /// The number of local retained values.
    pub fn retained_values(&self) -> usize {
        self.0.shards.iter().map(|shard| shard.state.lock().retained.len()).sum()
    }

    /// Jobs waiting for the delivery workers, and how many may wait.
    pub fn delivery_backlog(&self) -> (usize, usize) {
        let waiting = self.0.workers.iter().map(|worker| worker.depth()).sum();
        (waiting, self.0.workers.len() * MAX_JOBS)
    }

    /// The heartbeat of each delivery worker, for health checks.
    pub fn pulses(&self) -> &[Pulse] {
        &self.0.pulses
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Hub {
    /// A random initial value for a counter, so that other nodes can tell a new counter from the one it replaces. It is
    /// low enough that the counter does not overflow.
    pub(crate) fn random_start(&self) -> u64 {
        RandomState::new().hash_one(self.next_key.fetch_add(1, Ordering::Relaxed)) >> 1
    }

    /// The shard of a topic.
    pub(crate) fn shard_index(&self, topic: &str) -> usize {
        let first = topic.as_bytes().split(|byte| *byte == b'.').next().unwrap_or_default();
        (self.hasher.hash_one(first) % self.shards.len() as u64) as usize
    }

    /// The shards in which a pattern could match: one, or all when it begins with a wildcard.
    pub(crate) fn shards_of(&self, pattern: &Pattern) -> &[Shard] {
        match pattern.first_token() {
            Some(first) => std::slice::from_ref(&self.shards[self.shard_index(first)]),
            None => &self.shards,
        }
    }

    /// The current route of a topic.
    pub(crate) fn route(&self, topic: &Topic) -> Arc<Route> {
        self.look_up(topic, None).0
    }

    /// The current route of a topic, and whether finding it may have taken milliseconds.
    pub(crate) fn look_up(&self, topic: &Topic, now: Option<Instant>) -> (Arc<Route>, bool) {
        self.look_up_name(topic.as_str(), &|| topic.clone(), now)
    }

    /// As [`Self::look_up`]. `topic` has this name, and is not needed if its route is cached.
    pub(crate) fn look_up_name(
        &self,
        name: &str,
        topic: &dyn Fn() -> Topic,
        now: Option<Instant>,
    ) -> (Arc<Route>, bool) {
        let shard = &self.shards[self.shard_index(name)];
        let LockedRoute { route, cached, was_slow, state } = shard.route(name, topic, self.workers.len(), now);
        drop(state);
        let counters = &self.route_cache;
        if cached { &counters.hits } else { &counters.misses }.inc();
        (route, was_slow)
    }

    /// The current route of a topic, with the state of its shard locked.
    pub(crate) fn find(&self, topic: &Topic) -> LockedRoute<'_> {
        self.shards[self.shard_index(topic.as_str())].route(topic.as_str(), &|| topic.clone(), self.workers.len(), None)
    }

    /// Notes the time of a message that starts on this node, for subscribers that it has yet to learn of.
    #[inline]
    pub(crate) fn note_published(&self, route: &Route, now: Instant) {
        if !route.counts.last.note(self.started, now) {
            let shard = &self.shards[self.shard_index(route.topic.as_str())];
            shard.state.lock().routes.others.last.note(self.started, now);
        }
    }

    /// Evicts the least recently updated retained values until the limits hold. The caller must not hold a shard lock.
    pub(crate) fn bound_retained(&self, now: Instant) {
        let all = &self.retained;
        while let Some(holder) = all.over_by() {
            let oldest = |shard: usize| Some((self.shards[shard].state.lock().retained.oldest(holder)?, shard));
            let Some((_, shard)) = (0..self.shards.len()).filter_map(oldest).min() else { return };
            let forgotten = self.shards[shard].state.lock().retained.pop_oldest(holder);
            if let Some(value) = forgotten {
                self.shared.metrics.retained_evicted.inc();
                all.warn_evicted(value.topic(), now);
            }
        }
    }
}
