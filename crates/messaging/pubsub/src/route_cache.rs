//! The routes of recently published topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use lru::LruCache;
use sinew_topic::Topic;

use crate::last_published::LastPublished;
use crate::route::Route;

/// The average number of subscribers per route that a full cache allows: 2 KiB of references.
const TARGETS_PER_ROUTE: usize = 256;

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
    /// Stands for all topics that have left the cache.
    pub(crate) evicted: LastPublished,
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

    fn is_full(&self) -> bool {
        self.max.is_below(self.routes.load(Ordering::Relaxed), self.targets.load(Ordering::Relaxed))
    }
}

impl RouteCache {
    pub(crate) fn new(all: Arc<RouteTotals>) -> Self {
        Self { routes: LruCache::unbounded(), targets: 0, all, evicted: LastPublished::default() }
    }

    pub(crate) fn get(&mut self, topic: &Topic) -> Option<&Arc<Route>> {
        self.routes.get(topic)
    }

    /// Inserts or replaces a route, and evicts others as needed. The new route always stays.
    pub(crate) fn put(&mut self, route: Arc<Route>) {
        let targets = route.targets();
        self.targets += targets;
        self.all.targets.fetch_add(targets, Ordering::Relaxed);
        self.all.routes.fetch_add(1, Ordering::Relaxed);
        let counts = Arc::as_ptr(&route.counts);
        if let Some((_, replaced)) = self.routes.push(route.topic.clone(), route) {
            self.forget(&replaced);
            // Two publishers have built the topic's first route at once.
            if Arc::as_ptr(&replaced.counts) != counts {
                replaced.counts.last.close(&self.evicted);
            }
        }
        while self.routes.len() > 1
            && self.all.per_shard.is_below(self.routes.len(), self.targets)
            && self.all.is_full()
            && let Some((_, oldest)) = self.routes.pop_lru()
        {
            self.forget(&oldest);
            oldest.counts.last.close(&self.evicted);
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
        (self.iter().filter_map(last).collect(), self.evicted.get(start))
    }

    /// The most recently used first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes.iter().map(|(_, route)| route)
    }
}
