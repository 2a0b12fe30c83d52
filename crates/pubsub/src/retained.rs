use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lru::LruCache;
use parking_lot::Mutex;
use sinew_core::Batch;
use sinew_topic::{Pattern, Topic};
use tracing::warn;

use crate::hub::PubSub;
use crate::run::Slice;

/// How often the log says that values are forgotten.
const SAY_AGAIN: Duration = Duration::from_secs(60);

/// The last value of each topic of a shard that was published with `retain`. An empty payload clears its topic.
///
/// The shards share the node's bounds: at the bound the value that was updated longest ago is forgotten, in whichever shard it is
/// ([`PubSub::bound_retained`]).
#[derive(Debug)]
pub(crate) struct Retained {
    values: LruCache<Topic, Value>,
    all: Arc<AllRetained>,
}

#[derive(Debug)]
struct Value {
    slice: Slice,
    /// Its place in the order in which values of the node were updated.
    place: u64,
}

/// The retained values of all shards together.
#[derive(Debug)]
pub(crate) struct AllRetained {
    max_values: usize,
    max_bytes: usize,
    values: AtomicUsize,
    bytes: AtomicUsize,
    updates: AtomicU64,
    /// When the log said last that values are forgotten.
    said: Mutex<Option<Instant>>,
}

impl AllRetained {
    pub(crate) fn new(max_values: usize, max_bytes: usize) -> Self {
        Self {
            max_values: max_values.max(1),
            max_bytes,
            values: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            updates: AtomicU64::new(0),
            said: Mutex::default(),
        }
    }

    fn is_over(&self) -> bool {
        self.values.load(Ordering::Relaxed) > self.max_values || self.bytes.load(Ordering::Relaxed) > self.max_bytes
    }

    /// Says in the log that a value is not there any more, unless it has said so lately.
    fn say(&self, topic: &Topic, now: Instant) {
        let mut said = self.said.lock();
        if said.is_none_or(|at| now.saturating_duration_since(at) >= SAY_AGAIN) {
            *said = Some(now);
            drop(said);
            warn!(
                %topic,
                retained_values = self.max_values,
                retained_bytes = self.max_bytes,
                "a retained value is forgotten, because the node keeps no more: raise limits.retained_values or limits.retained_bytes"
            );
        }
    }
}

impl Retained {
    pub(crate) fn new(all: Arc<AllRetained>) -> Self {
        Self { values: LruCache::unbounded(), all }
    }

    /// Keeps a single message as the value of its topic. [`PubSub::bound_retained`] is to be called afterwards.
    pub(crate) fn keep(&mut self, slice: Slice) {
        let topic = slice.run().topic.clone();
        self.clear(&topic);
        self.all.values.fetch_add(1, Ordering::Relaxed);
        self.all.bytes.fetch_add(slice.bytes(), Ordering::Relaxed);
        let place = self.all.updates.fetch_add(1, Ordering::Relaxed);
        self.values.put(topic, Value { slice, place });
    }

    pub(crate) fn clear(&mut self, topic: &Topic) {
        if let Some(old) = self.values.pop(topic) {
            self.forget(&old);
        }
    }

    /// The place of the value that was updated longest ago.
    fn oldest(&self) -> Option<u64> {
        self.values.peek_lru().map(|(_, value)| value.place)
    }

    fn pop_oldest(&mut self) -> Option<Topic> {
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
        let fresh = |slice: &&Slice| slice.run().expires.is_none_or(|at| at > now);
        self.values
            .iter()
            .rev()
            .filter(|(topic, _)| pattern.matches(topic.as_str()))
            .map(|(_, value)| &value.slice)
            .filter(fresh)
            .cloned()
            .collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }
}

impl PubSub {
    /// Forgets the retained values that were updated longest ago until the node's bounds hold. No shard may be locked.
    pub(crate) fn bound_retained(&self, now: Instant) {
        let all = self.retained();
        while all.is_over() {
            let oldest = |shard| Some((self.shard(shard).lock().retained.oldest()?, shard));
            let Some((_, shard)) = (0..self.config().shards).filter_map(oldest).min() else { return };
            let forgotten = self.shard(shard).lock().retained.pop_oldest();
            if let Some(topic) = forgotten {
                self.shared().metrics.retained_evicted.inc();
                all.say(&topic, now);
            }
        }
    }
}
