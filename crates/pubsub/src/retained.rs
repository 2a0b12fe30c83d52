//! Local retained values: in the memory of one node, and evicted at the limit. See also `persistent`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lru::LruCache;
use parking_lot::Mutex;
use sinew_core::{Batch, Budget};
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::Entries;
use tracing::warn;

use crate::run::{Run, Slice};

/// Minimum time between two warnings about evictions.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The last message published with `retain` on each topic of a shard.
///
/// The limits apply to all shards together: `Hub::bound_retained` evicts the least recently updated value of the node.
#[derive(Debug)]
pub(crate) struct Retained {
    values: LruCache<Topic, Value>,
    all: Arc<RetainedTotals>,
}

#[derive(Debug)]
struct Value {
    slice: Slice,
    /// Orders the updates of all shards.
    serial: u64,
}

/// The retained values of all shards together.
#[derive(Debug)]
pub(crate) struct RetainedTotals {
    max_values: usize,
    max_bytes: usize,
    values: AtomicUsize,
    bytes: AtomicUsize,
    updates: AtomicU64,
    /// When the last warning was logged.
    warned: Mutex<Option<Instant>>,
}

impl RetainedTotals {
    pub(crate) fn new(max_values: usize, max_bytes: usize) -> Self {
        Self {
            max_values: max_values.max(1),
            max_bytes,
            values: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            updates: AtomicU64::new(0),
            warned: Mutex::default(),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.values.load(Ordering::Relaxed) > self.max_values || self.bytes.load(Ordering::Relaxed) > self.max_bytes
    }

    /// Logs an eviction, at most once per [`WARN_INTERVAL`].
    pub(crate) fn warn_evicted(&self, topic: &Topic, now: Instant) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| now.saturating_duration_since(at) >= WARN_INTERVAL) {
            *warned = Some(now);
            drop(warned);
            warn!(
                %topic,
                retained_values = self.max_values,
                retained_bytes = self.max_bytes,
                "evicted a retained value because the limit is reached: raise limits.retained_values or limits.retained_bytes"
            );
        }
    }
}

impl Retained {
    pub(crate) fn new(all: Arc<RetainedTotals>) -> Self {
        Self { values: LruCache::unbounded(), all }
    }

    /// Retains the last message of a slice. An empty payload clears the topic. Call `Hub::bound_retained` afterwards.
    pub(crate) fn keep(&mut self, slice: &Slice, budget: &Arc<Budget>) {
        let topic = slice.run().topic.clone();
        self.remove(&topic);
        let last = slice.last();
        if Entries::new(last.block()).next().is_none_or(|(_, entry)| entry.payload.is_empty()) {
            return;
        }
        // Copied, so that it does not keep the whole run in memory.
        let slice = Slice::whole(Arc::new(Run { retained: true, ack: None, ..last.to_run(budget) }));
        self.all.values.fetch_add(1, Ordering::Relaxed);
        self.all.bytes.fetch_add(slice.bytes(), Ordering::Relaxed);
        let serial = self.all.updates.fetch_add(1, Ordering::Relaxed);
        self.values.put(topic, Value { slice, serial });
    }

    pub(crate) fn remove(&mut self, topic: &Topic) {
        if let Some(old) = self.values.pop(topic) {
            self.forget(&old);
        }
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.values.iter().map(|(_, value)| &**value.slice.run())
    }

    /// Removes the values that `keep` rejects.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Run) -> bool) {
        let rejected = self.values.iter().filter(|(_, value)| !keep(value.slice.run()));
        for topic in rejected.map(|(topic, _)| topic.clone()).collect::<Vec<_>>() {
            self.remove(&topic);
        }
    }

    /// The serial of the least recently updated value.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.values.peek_lru().map(|(_, value)| value.serial)
    }

    pub(crate) fn pop_oldest(&mut self) -> Option<Topic> {
        let (topic, old) = self.values.pop_lru()?;
        self.forget(&old);
        Some(topic)
    }

    fn forget(&self, old: &Value) {
        self.all.values.fetch_sub(1, Ordering::Relaxed);
        self.all.bytes.fetch_sub(old.slice.bytes(), Ordering::Relaxed);
    }

    /// The values that a pattern matches, oldest first, without the expired ones.
    pub(crate) fn matching(&self, pattern: &Pattern, now: Instant) -> Vec<Slice> {
        // Some applications subscribe to each of many thousand topics.
        if let Ok(topic) = Topic::parse(pattern.as_str()) {
            let value = self.values.peek(&topic).filter(|value| !value.slice.is_expired(now));
            return value.map(|value| value.slice.clone()).into_iter().collect();
        }
        self.values
            .iter()
            .rev()
            .filter(|(topic, _)| pattern.matches(topic.as_str()))
            .map(|(_, value)| &value.slice)
            .filter(|slice| !slice.is_expired(now))
            .cloned()
            .collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }
}
