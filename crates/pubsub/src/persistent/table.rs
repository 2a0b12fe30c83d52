//! The persistent values of one shard, and the totals of the node.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use lru::LruCache;
use parking_lot::RwLock;
use sinew_core::Batch;
use sinew_topic::{Pattern, Topic};
use sinew_wire::retained::Stamp;

use super::value::{Value, wall_clock};
use crate::config::PubSubConfig;
use crate::node::Remote;
use crate::run::{Run, Slice};

/// How long a deletion is remembered, in microseconds. A node that was away for longer brings the value back.
const TOMBSTONE_LIFE: u64 = 24 * 3_600 * 1_000_000;

/// What the shards of a node share.
#[derive(Debug, Default)]
pub(crate) struct Persistence {
    max_values: usize,
    max_bytes: usize,
    pub(super) values: AtomicUsize,
    pub(super) bytes: AtomicUsize,
    pub(super) changes: AtomicU64,
    pub(super) refused: AtomicU64,
    /// Whether the values of SDK clients are persistent too.
    pub(super) includes_sdk: AtomicBool,
    /// The other nodes that keep persistent values.
    pub(super) replicas: RwLock<Vec<Arc<Remote>>>,
}

impl Persistence {
    pub(crate) fn new(config: &PubSubConfig) -> Self {
        Self { max_values: config.retained_values.max(1), max_bytes: config.retained_bytes, ..Self::default() }
    }
}

/// How far the limits apply to an update.
#[derive(Debug, Clone, Copy)]
pub(super) enum Allowance {
    Limit,
    /// A quarter more, because several nodes may fill the last room at the same time.
    Headroom,
    /// Lowering a limit must not delete saved values.
    Unlimited,
}

impl Allowance {
    const fn of(self, limit: usize) -> usize {
        match self {
            Self::Limit => limit,
            Self::Headroom => limit.saturating_add(limit.div_ceil(4)),
            Self::Unlimited => usize::MAX,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(super) values: BTreeMap<Topic, Value>,
    /// The stamps of deleted values. Beyond the limit on values, the oldest are forgotten early.
    pub(super) tombstones: LruCache<Topic, Stamp>,
    all: Arc<Persistence>,
}

impl Table {
    pub(crate) fn new(all: Arc<Persistence>) -> Self {
        Self { values: BTreeMap::new(), tombstones: LruCache::unbounded(), all }
    }

    /// The stamp of the topic's last update.
    pub(super) fn stamp(&self, topic: &Topic) -> Option<Stamp> {
        self.values.get(topic).map(|value| value.stamp).or_else(|| self.tombstones.peek(topic).copied())
    }

    /// Stores a value or a deletion. Returns `false`, and keeps the old value, if there is no room.
    pub(super) fn put(&mut self, value: &Value, allowance: Allowance) -> bool {
        let (topic, all) = (value.topic(), &self.all);
        if value.is_deletion() {
            self.delete(topic, value.stamp);
            return true;
        }
        let old = self.values.get(topic).map(|old| old.slice.bytes());
        let growth = value.slice.bytes().saturating_sub(old.unwrap_or(0));
        let too_many = old.is_none() && all.values.load(Relaxed) >= allowance.of(all.max_values);
        if too_many || (growth > 0 && all.bytes.load(Relaxed) + growth > allowance.of(all.max_bytes)) {
            let refused = all.refused.fetch_add(1, Relaxed) + 1;
            // Ever less often. An MQTT 3.1.1 client gets no error, so the operator has to see it.
            if refused.is_power_of_two() {
                tracing::warn!(%topic, refused, "no room for a persistent value: raise limits.retained_values or limits.retained_bytes");
            }
            return false;
        }
        all.values.fetch_add(old.is_none().into(), Relaxed);
        all.bytes.fetch_add(value.slice.bytes(), Relaxed);
        all.bytes.fetch_sub(old.unwrap_or(0), Relaxed);
        all.changes.fetch_add(1, Relaxed);
        self.tombstones.pop(topic);
        self.values.insert(topic.clone(), value.clone());
        true
    }

    pub(super) fn delete(&mut self, topic: &Topic, stamp: Stamp) {
        if let Some(old) = self.values.remove(topic) {
            self.all.values.fetch_sub(1, Relaxed);
            self.all.bytes.fetch_sub(old.slice.bytes(), Relaxed);
        }
        self.all.changes.fetch_add(1, Relaxed);
        self.tombstones.put(topic.clone(), stamp);
        if self.tombstones.len() > self.all.max_values {
            self.tombstones.pop_lru();
        }
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.values.values().map(|value| &**value.slice.run())
    }

    /// Deletes the values that `keep` rejects. They keep their stamps, because every node decides the same by itself.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Run) -> bool) {
        let rejected: Vec<Value> = self.values.values().filter(|value| !keep(value.slice.run())).cloned().collect();
        rejected.iter().for_each(|value| self.delete(value.topic(), value.stamp));
    }

    /// Removes expired values and old tombstones.
    pub(super) fn sweep(&mut self, now: Instant) {
        self.retain(|run| run.expires.is_none_or(|at| now < at));
        let oldest = wall_clock().saturating_sub(TOMBSTONE_LIFE);
        while self.tombstones.peek_lru().is_some_and(|(_, stamp)| stamp.time < oldest) {
            self.tombstones.pop_lru();
        }
    }

    /// The values that a pattern matches, oldest first, without the expired ones.
    pub(crate) fn matching(&self, pattern: &Pattern, now: Instant) -> impl Iterator<Item = Slice> {
        let prefix = pattern.literal_prefix();
        let end = if pattern.is_literal() { Bound::Included(pattern.as_str()) } else { Bound::Unbounded };
        let candidates = self.values.range::<str, _>((Bound::Included(prefix), end));
        let mut found: Vec<&Value> = candidates
            .take_while(|(topic, _)| topic.as_str().starts_with(prefix))
            .filter(|(topic, value)| pattern.matches(topic.as_str()) && !value.slice.is_expired(now))
            .map(|(_, value)| value)
            .collect();
        found.sort_unstable_by_key(|value| value.stamp.time);
        found.into_iter().map(|value| value.slice.clone())
    }
}
