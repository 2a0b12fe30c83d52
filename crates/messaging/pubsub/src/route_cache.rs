//! The routes of recently published topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lru::LruCache;
use sinew_topic::Topic;

use crate::route::{Plan, Route, TopicCounts};

/// The average number of subscribers per route that a full cache allows: 2 KiB of references.
const TARGETS_PER_ROUTE: usize = 256;

/// A full cache takes this many new topics per [`TURNOVER_TIME`]. Topics that come faster would displace each other before
/// their second message, and that costs more than matching them again.
const TURNOVER: u32 = 1_024;
const TURNOVER_TIME: Duration = Duration::from_millis(100);

/// An LRU cache of one shard's routes.
///
/// It limits the number of routes and also their total size, because many wildcard subscriptions make every route long.
/// Each shard has a guaranteed quota and may also use capacity that the others leave free. The node thus keeps at most
/// twice its limit, and can use the whole limit even if all topics fall into one shard.
#[derive(Debug)]
pub(crate) struct RouteCache {
    routes: LruCache<Topic, Arc<Route>>,
    targets: usize,
    all: Arc<RouteTotals>,
    /// Stands for all topics that have left the cache, or found no room in it.
    pub(crate) others: Arc<TopicCounts>,
    /// How many more topics may displace another, and until when.
    turnover: u32,
    turnover_until: Option<Instant>,
}

/// The routes of all shards together.
#[derive(Debug)]
pub(crate) struct RouteTotals {
    max: Size,
    /// The guaranteed quota of each shard.
    per_shard: Size,
    routes: AtomicUsize,
    targets: AtomicUsize,
}

#[derive(Debug, Clone, Copy)]
struct Size {
    routes: usize,
    targets: usize,
}

impl Size {
    const fn of(routes: usize) -> Self {
        Self { routes, targets: routes.saturating_mul(TARGETS_PER_ROUTE) }
    }

    const fn is_below(self, routes: usize, targets: usize) -> bool {
        self.routes < routes || self.targets < targets
    }
}

impl RouteTotals {
    pub(crate) fn new(max_routes: usize, shards: usize) -> Self {
        Self {
            max: Size::of(max_routes.max(1)),
            per_shard: Size::of(max_routes.div_ceil(shards).max(1)),
            routes: AtomicUsize::new(0),
            targets: AtomicUsize::new(0),
        }
    }

    /// The number of cached routes.
    pub(crate) fn routes(&self) -> usize {
        self.routes.load(Ordering::Relaxed)
    }
}

impl RouteCache {
    pub(crate) fn new(all: Arc<RouteTotals>) -> Self {
        Self {
            routes: LruCache::unbounded(),
            targets: 0,
            all,
            others: Arc::default(),
            turnover: 0,
            turnover_until: None,
        }
    }

    pub(crate) fn get(&mut self, topic: &str) -> Option<&Arc<Route>> {
        self.routes.get(topic)
    }

    /// Makes a topic's route, and caches it if that is worthwhile. `counts` are those of its stale route, if it has one.
    pub(crate) fn add(
        &mut self,
        topic: Topic,
        plan: Arc<Plan>,
        counts: Option<Arc<TopicCounts>>,
        now: Instant,
    ) -> Arc<Route> {
        // Most inbox names are used once, and would only displace other routes.
        if sinew_topic::is_inbox(topic.as_str()) {
            return Arc::new(Route { topic, counts: Arc::default(), plan });
        }
        if counts.is_none() && self.is_over_with(1, plan.targets()) && !self.may_displace(now) {
            return Arc::new(Route { topic, counts: Arc::clone(&self.others), plan });
        }

        let route = Arc::new(Route { topic, counts: counts.unwrap_or_default(), plan });
        self.put(Arc::clone(&route));
        route
    }

    /// Whether the shard and the node would both be over their limits with this much more.
    fn is_over_with(&self, routes: usize, targets: usize) -> bool {
        let all = &self.all;
        all.per_shard.is_below(self.routes.len() + routes, self.targets + targets)
            && all
                .max
                .is_below(all.routes.load(Ordering::Relaxed) + routes, all.targets.load(Ordering::Relaxed) + targets)
    }

    fn may_displace(&mut self, now: Instant) -> bool {
        if self.turnover_until.is_none_or(|until| until <= now) {
            self.turnover = TURNOVER;
            self.turnover_until = Some(now + TURNOVER_TIME);
        }

        let may = self.turnover > 0;
        self.turnover -= u32::from(may);
        may
    }

    /// Inserts or replaces a route, and evicts others as needed. The new route always stays.
    fn put(&mut self, route: Arc<Route>) {
        let targets = route.targets();
        self.targets += targets;
        self.all.targets.fetch_add(targets, Ordering::Relaxed);
        self.all.routes.fetch_add(1, Ordering::Relaxed);
        let counts = Arc::as_ptr(&route.counts);
        if let Some((_, replaced)) = self.routes.push(route.topic.clone(), route) {
            self.forget(&replaced);
            // Two publishers have built the topic's first route at once.
            if Arc::as_ptr(&replaced.counts) != counts {
                replaced.counts.last.close(&self.others.last);
            }
        }
        while self.routes.len() > 1
            && self.is_over_with(0, 0)
            && let Some((_, oldest)) = self.routes.pop_lru()
        {
            self.forget(&oldest);
            oldest.counts.last.close(&self.others.last);
        }
    }

    fn forget(&mut self, route: &Route) {
        let targets = route.targets();
        self.targets -= targets;
        self.all.targets.fetch_sub(targets, Ordering::Relaxed);
        self.all.routes.fetch_sub(1, Ordering::Relaxed);
    }

    /// When this node last published on each cached topic, and on any other.
    pub(crate) fn last_published(&self, start: Instant) -> (Vec<(Topic, Instant)>, Option<Instant>) {
        let last = |route: &Arc<Route>| route.counts.last.get(start).map(|at| (route.topic.clone(), at));
        (self.iter().filter_map(last).collect(), self.others.last.get(start))
    }

    /// The most recently used first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes.iter().map(|(_, route)| route)
    }
}
