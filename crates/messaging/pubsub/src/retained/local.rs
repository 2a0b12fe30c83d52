//! Local retained values: in the memory of one node, and evicted at the limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_core::request::node_tag;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;
use tracing::warn;

use super::shares::{Holder, NO_LOGIN, Shares};
use super::value::Value;
use super::values::Values;
use crate::run::Slice;

/// Minimum time between two warnings about evictions.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The last message published with `retain` on each topic of a shard.
///
/// The limits apply to all shards together: `Hub::bound_retained` evicts the least recently updated value of the login
/// that holds most.
#[derive(Debug)]
pub(crate) struct Retained {
    pub(crate) values: Values,
    /// By their holder and the number of their update, which is the time of their stamp.
    by_age: BTreeMap<(Holder, u64), Value>,
    all: Arc<RetainedTotals>,
}

/// The retained values of all shards together.
#[derive(Debug)]
pub(crate) struct RetainedTotals {
    max_values: usize,
    max_bytes: usize,
    values: AtomicUsize,
    bytes: AtomicUsize,
    updates: AtomicU64,
    shares: Mutex<Shares>,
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
            shares: Mutex::default(),
            warned: Mutex::default(),
        }
    }

    /// Beyond a limit, who has to give up a value.
    pub(crate) fn over_by(&self) -> Option<Holder> {
        let values = self.values.load(Ordering::Relaxed);
        if values > self.max_values {
            return Some(self.shares.lock().most_values(values));
        }

        let bytes = self.bytes.load(Ordering::Relaxed);
        (bytes > self.max_bytes).then(|| self.shares.lock().most_bytes(bytes))
    }

    pub(crate) fn values_of(&self, login: PeerId) -> usize {
        self.shares.lock().of(node_tag(login)).values
    }

    /// Logs an eviction, at most once per [`WARN_INTERVAL`].
    pub(crate) fn warn_evicted(&self, topic: &str, now: Instant) {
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
        Self { values: Values::default(), by_age: BTreeMap::new(), all }
    }

    /// Retains the last message of a slice. An empty payload clears the topic. Call `Hub::bound_retained` afterwards.
    pub(crate) fn keep(&mut self, slice: &Slice, has_login: bool, now: Instant) {
        let update = self.all.updates.fetch_add(1, Ordering::Relaxed);
        let mut value = Value::new(slice, Stamp { time: update, node: slice.run().origin.peer }, now);
        self.remove(value.key());
        if value.is_deletion() {
            return;
        }
        self.all.values.fetch_add(1, Ordering::Relaxed);
        self.all.bytes.fetch_add(value.entry_bytes(), Ordering::Relaxed);
        self.values.put(&mut value);

        let holder = if has_login { node_tag(slice.run().origin.peer) } else { NO_LOGIN };
        if holder != NO_LOGIN {
            self.all.shares.lock().add(holder, value.entry_bytes());
        }
        self.by_age.insert((holder, update), value);
    }

    pub(crate) fn remove(&mut self, topic: &[u8]) {
        if let Some(old) = self.values.remove(topic) {
            let (holder, update) = self.place_of(&old);
            self.by_age.remove(&(holder, update));
            if holder != NO_LOGIN {
                self.all.shares.lock().remove(holder, old.entry_bytes());
            }

            self.all.values.fetch_sub(1, Ordering::Relaxed);
            self.all.bytes.fetch_sub(old.entry_bytes(), Ordering::Relaxed);
        }
    }

    /// Removes a value that a walk has found, unless it was replaced since.
    pub(crate) fn discard(&mut self, value: &Value) {
        if self.by_age.contains_key(&self.place_of(value)) {
            self.remove(value.key());
        }
    }

    fn place_of(&self, value: &Value) -> (Holder, u64) {
        let Stamp { time, node: publisher } = value.stamp();
        let holder = if self.by_age.contains_key(&(NO_LOGIN, time)) { NO_LOGIN } else { node_tag(publisher) };
        (holder, time)
    }

    /// The number of a holder's oldest update.
    pub(crate) fn oldest(&self, holder: Holder) -> Option<u64> {
        self.by_age.range((holder, 0)..=(holder, u64::MAX)).next().map(|((_, update), _)| *update)
    }

    pub(crate) fn pop_oldest(&mut self, holder: Holder) -> Option<Value> {
        let oldest = self.by_age.get(&(holder, self.oldest(holder)?))?.clone();
        self.remove(oldest.key());
        Some(oldest)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_age.len()
    }
}
