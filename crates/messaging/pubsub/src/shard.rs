//! One partition of the patterns, routes and retained values.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use sinew_connection::clock;
use sinew_topic::{Pattern, PatternTrie, Topic};

use crate::inbox;
use crate::persistent::table::{Persistence, Table};
use crate::plans::Plans;
use crate::reach::NodeInterest;
use crate::retained::local::{Retained, RetainedTotals};
use crate::retained::replay::Replay;
use crate::route::{Interested, Matched, Plan, PlanKey, Route};
use crate::route_cache::{RouteCache, RouteTotals};
use crate::stored::topics::StoredTopics;
use crate::subscription::Subscription;

/// With up to this many patterns, even the worst match takes only microseconds.
const FEW_PATTERNS: usize = 256;

/// The topics whose first token hashes to this shard, and every pattern that could match one of them.
#[derive(Debug)]
pub(crate) struct Shard {
    /// Incremented under both locks whenever a subscription changes, which makes all routes stale.
    generation: Arc<AtomicU64>,
    /// Locked before `state`. It has its own lock so that a slow match delays only changes of subscriptions.
    patterns: RwLock<Patterns>,
    /// Held for microseconds, never across an await.
    pub(crate) state: Mutex<ShardState>,
}

/// The patterns and their subscribers.
#[derive(Debug)]
struct Patterns {
    trie: PatternTrie<u64>,
    subscriptions: HashMap<u64, Arc<Subscription>>,
    /// The patterns of other nodes. Their keys never collide with those of `subscriptions`.
    interests: HashMap<u64, Interested>,
    stored: Arc<StoredTopics>,
}

#[derive(Debug)]
pub(crate) struct ShardState {
    pub(crate) routes: RouteCache,
    plans: Plans,
    pub(crate) retained: Retained,
    pub(crate) persistent: Table,
}

/// A route that stays current while `state` is locked.
pub(crate) struct LockedRoute<'a> {
    pub(crate) route: Arc<Route>,
    /// Whether it came from the cache.
    pub(crate) cached: bool,
    /// Whether finding it may have taken milliseconds.
    pub(crate) was_slow: bool,
    pub(crate) state: MutexGuard<'a, ShardState>,
}

impl Shard {
    pub(crate) fn new(
        routes: &Arc<RouteTotals>,
        retained: &Arc<RetainedTotals>,
        persistence: &Arc<Persistence>,
    ) -> Self {
        let patterns = Patterns {
            trie: PatternTrie::new(),
            subscriptions: HashMap::new(),
            interests: HashMap::new(),
            stored: Arc::default(),
        };
        let state = ShardState {
            routes: RouteCache::new(Arc::clone(routes)),
            plans: Plans::new(),
            retained: Retained::new(Arc::clone(retained)),
            persistent: Table::new(Arc::clone(persistence)),
        };
        Self { generation: Arc::default(), patterns: RwLock::new(patterns), state: Mutex::new(state) }
    }

    /// Returns the cached route of a topic if it is current, and otherwise makes a new one. Only that calls `topic`,
    /// and without `now` reads the clock.
    pub(crate) fn route(
        &self,
        name: &str,
        topic: &dyn Fn() -> Topic,
        workers: usize,
        now: Option<Instant>,
    ) -> LockedRoute<'_> {
        let mut state = self.state.lock();
        let counts = match state.routes.get(name) {
            Some(route) if route.is_current() => {
                return LockedRoute { route: Arc::clone(route), cached: true, was_slow: false, state };
            }
            stale => stale.map(|stale| Arc::clone(&stale.counts)),
        };
        drop(state);

        let topic = topic();
        let patterns = self.patterns.read();
        let (key, matched) = patterns.search(&topic);
        let mut state = self.state.lock();
        let shared = key.as_ref().and_then(|key| state.plans.get(key));
        let was_slow = shared.is_none() || patterns.trie.len() > FEW_PATTERNS;

        let plan = shared.unwrap_or_else(|| {
            let plan = MutexGuard::unlocked(&mut state, || {
                let matched = matched.or_else(|| Some(patterns.resolve(&topic, &key.as_ref()?.subscribers)));
                let mut plan = Plan::new(&topic, Arc::clone(&self.generation), matched.unwrap_or_default(), workers);
                plan.key = key;
                Arc::new(plan)
            });
            state.plans.insert(&plan);
            plan
        });

        let route = state.routes.add(topic, plan, counts, now.unwrap_or_else(clock::now));
        LockedRoute { route, cached: false, was_slow, state }
    }

    pub(crate) fn matching(&self, topic: &Topic) -> Matched {
        self.patterns.read().matching(topic)
    }

    /// Atomically removes `former`, queues the retained values if requested, and adds the subscription. With
    /// `is_stale`, the persistent values say that they may be out of date.
    pub(crate) fn insert(
        &self,
        subscription: &Arc<Subscription>,
        former: Option<&Subscription>,
        is_stale: bool,
        now: Instant,
    ) {
        self.change(|patterns, state| {
            if let Some(former) = former {
                patterns.remove(former);
            }
            if subscription.spec.last {
                for (values, is_stale) in [(&state.persistent.values, is_stale), (&state.retained.values, false)] {
                    if values.is_empty() {
                        continue;
                    }
                    let reader = Arc::clone(subscription);
                    let is_visible = move |topic: &Topic| {
                        reader.may_receive(topic.as_str()) && inbox::may_read(&reader, topic, None)
                    };
                    subscription.begin_with(Replay::new(values, subscription.pattern(), is_stale, is_visible), now);
                }
            }
            patterns.trie.insert(subscription.pattern(), subscription.key);
            patterns.subscriptions.insert(subscription.key, Arc::clone(subscription));
        });
    }

    pub(crate) fn remove(&self, subscription: &Subscription) {
        self.change(|patterns, _| patterns.remove(subscription));
    }

    /// Adds or replaces another node's interest in a pattern. Returns whether its number of subscriptions with policy
    /// `block` has changed.
    pub(crate) fn set_interest(&self, key: u64, interested: &Interested) -> bool {
        let mut replaced = None;
        self.change(|patterns, _| {
            patterns.trie.insert(&interested.pattern, key);
            replaced = patterns.interests.insert(key, interested.clone());
        });
        replaced.map_or(0, |replaced| replaced.interest.blocking) != interested.interest.blocking
    }

    /// Returns whether the interest included a subscription with policy `block`.
    pub(crate) fn remove_interest(&self, key: u64, pattern: &Pattern) -> bool {
        let mut removed = None;
        self.change(|patterns, _| {
            patterns.trie.remove(pattern, &key);
            removed = patterns.interests.remove(&key);
        });
        removed.is_some_and(|removed| removed.interest.blocking > 0)
    }

    pub(crate) fn set_watched(&self, key: u64, is_watched: bool) {
        self.change(|patterns, _| {
            if let Some(interested) = patterns.interests.get_mut(&key) {
                interested.is_watched = is_watched;
            }
        });
    }

    pub(crate) fn set_stored(&self, topics: Arc<StoredTopics>) {
        // Swapping lets the previous value, which may be large, be dropped after the locks are released.
        let mut other = topics;
        self.change(|patterns, _| std::mem::swap(&mut patterns.stored, &mut other));
    }

    /// Makes all routes stale, after a node or client has become unreachable or has come back.
    pub(crate) fn invalidate_routes(&self) {
        self.change(|_, _| {});
    }

    /// Visits the local subscriptions while none can be added or removed, and makes all routes stale.
    pub(crate) fn revise(&self, visit: impl Fn(&Subscription)) {
        self.change(|patterns, _| patterns.subscriptions.values().for_each(|subscription| visit(subscription)));
    }

    pub(crate) fn subscriptions(&self) -> Vec<Arc<Subscription>> {
        self.patterns.read().subscriptions.values().cloned().collect()
    }

    /// The local subscriptions to exactly this pattern.
    pub(crate) fn listeners(&self, pattern: &Pattern) -> Vec<Arc<Subscription>> {
        let patterns = self.patterns.read();
        patterns.trie.get(pattern).iter().filter_map(|key| patterns.subscriptions.get(key).cloned()).collect()
    }

    pub(crate) fn interest(&self, key: u64) -> Option<Arc<NodeInterest>> {
        self.patterns.read().interests.get(&key).map(|other| Arc::clone(&other.interest))
    }

    /// The other nodes that are interested in exactly this pattern.
    pub(crate) fn interested(&self, pattern: &Pattern) -> Vec<Interested> {
        let patterns = self.patterns.read();
        let all = patterns.trie.get(pattern).iter().filter_map(|key| patterns.interests.get(key));
        all.filter(|other| other.mark.is_none()).cloned().collect()
    }

    /// Whether another node has a capture for exactly this pattern.
    pub(crate) fn is_captured_elsewhere(&self, pattern: &Pattern) -> bool {
        let patterns = self.patterns.read();
        patterns
            .trie
            .get(pattern)
            .iter()
            .filter_map(|key| patterns.interests.get(key))
            .any(|other| other.mark.is_some())
    }

    /// The pattern of each subscription and interest.
    pub(crate) fn patterns(&self) -> Vec<Pattern> {
        let Patterns { subscriptions, interests, .. } = &*self.patterns.read();
        let local = subscriptions.values().map(|subscription| subscription.pattern());
        local.chain(interests.values().map(|interested| &interested.pattern)).cloned().collect()
    }

    fn change(&self, change: impl FnOnce(&mut Patterns, &ShardState)) {
        let mut patterns = self.patterns.write();
        // Publishers store retained values under this lock, and rely on their route staying current meanwhile.
        let state = self.state.lock();
        change(&mut patterns, &state);
        self.generation.fetch_add(1, Ordering::Release);
    }
}

impl Patterns {
    fn remove(&mut self, subscription: &Subscription) {
        self.trie.remove(subscription.pattern(), &subscription.key);
        self.subscriptions.remove(&subscription.key);
    }

    fn matching(&self, topic: &Topic) -> Matched {
        self.resolve(topic, &self.subscribers(topic))
    }

    /// The key of a topic's plan, or its subscribers, or both.
    fn search(&self, topic: &Topic) -> (Option<PlanKey>, Option<Matched>) {
        if !sinew_topic::is_inbox(topic.as_str()) {
            let waits = self.stored.waits(topic.as_str());
            let is_guess = waits.is_none() && self.stored.may_store(topic.as_str());
            return (Some(PlanKey { subscribers: self.subscribers(topic), waits, is_guess, is_inbox: false }), None);
        }

        // Who may read an inbox depends on the logins as they are now, so the key names only those who remain.
        let matched = self.matching(topic);
        let subscribers = matched.local.iter().map(|subscription| subscription.key).collect();
        let key =
            matched.remote.is_empty().then_some(PlanKey { subscribers, waits: None, is_guess: false, is_inbox: true });
        (key, Some(matched))
    }

    /// The keys of the subscriptions that may receive a topic, and of the matching patterns of other nodes.
    fn subscribers(&self, topic: &Topic) -> Vec<u64> {
        let mut keys = Vec::new();
        self.trie.for_each_match(topic.as_str(), |key| {
            if self.subscriptions.get(&key).is_none_or(|subscription| subscription.may_receive(topic.as_str())) {
                keys.push(key);
            }
        });
        keys
    }

    fn resolve(&self, topic: &Topic, subscribers: &[u64]) -> Matched {
        let mut matched = Matched::default();
        for key in subscribers {
            match self.subscriptions.get(key) {
                Some(subscription) => matched.local.push(Arc::clone(subscription)),
                None => matched.remote.extend(self.interests.get(key).cloned()),
            }
        }

        self.stored.separate(topic, &mut matched);
        inbox::keep_private(topic, &mut matched);
        matched
    }
}
