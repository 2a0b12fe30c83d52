//! The persistent values of one shard, and the totals of the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::request::node_tag;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;

use super::digest::Sums;
use super::history::History;
use super::refused::RefusedCopies;
use super::unwritten::Unwritten;
use crate::config::PubSubConfig;
use crate::retained::value::{Value, wall_clock};
use crate::retained::values::Values;

/// How long the deletions beyond a shard's own are remembered, in microseconds. A node that was away for longer learns
/// of them by the [history](super::history), and a leaf keeps the value.
const DELETION_LIFE: u64 = 24 * 3_600 * 1_000_000;

/// A shard may remember this many deletions however old they are and however many the others have, unless the limit
/// on values is lower.
const OWN_DELETIONS: usize = 10_000;

/// What the shards of a node share.
#[derive(Debug, Default)]
pub(crate) struct Persistence {
    max_values: usize,
    max_bytes: usize,
    pub(super) values: AtomicUsize,
    pub(super) bytes: AtomicUsize,
    deletions: AtomicUsize,
    /// The number of values by the start of their publisher's id, for the quota `retained`.
    by_publisher: Mutex<HashMap<u64, usize>>,
    /// Of values and deletions.
    pub(super) record_bytes: AtomicUsize,
    pub(super) sums: Sums,
    pub(super) history: History,
    pub(super) changes: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) refused_copies: AtomicU64,
    pub(crate) lacking: RefusedCopies,
    pub(crate) unwritten: Unwritten,
    /// Whether the values of SDK clients are persistent too.
    pub(super) includes_sdk: AtomicBool,
}

impl Persistence {
    pub(crate) fn new(config: &PubSubConfig) -> Self {
        Self { max_values: config.retained_values.max(1), max_bytes: config.retained_bytes, ..Self::default() }
    }

    pub(crate) fn values_of(&self, login: PeerId) -> usize {
        self.by_publisher.lock().get(&node_tag(login)).copied().unwrap_or(0)
    }

    /// Counts a topic for the publisher of its new value. Most updates come from the same one, and take no lock.
    fn hand_over(&self, old: Option<&Value>, new: &Value) {
        let publisher = |value: &Value| (!value.is_deletion()).then(|| node_tag(value.record().publisher));
        let old = old.and_then(publisher);
        let new = publisher(new);
        if old == new {
            return;
        }

        let mut counts = self.by_publisher.lock();
        if let Some(old) = old
            && let Some(count @ 2..) = counts.remove(&old)
        {
            counts.insert(old, count - 1);
        }
        if let Some(new) = new {
            *counts.entry(new).or_default() += 1;
        }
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
    /// The last update of each topic: a value or a deletion.
    pub(crate) values: Values,
    /// The deletions, by time and serial. Beyond the limit on values, the oldest are forgotten early.
    deletions: BTreeMap<(u64, u64), Value>,
    /// The greatest serial of a deletion that was forgotten.
    pub(super) forgotten: u64,
    all: Arc<Persistence>,
}

impl Table {
    pub(crate) fn new(all: Arc<Persistence>) -> Self {
        Self { values: Values::default(), deletions: BTreeMap::new(), forgotten: 0, all }
    }

    /// Stores a value or a deletion in place of `last`, the topic's last update. Returns `false`, and keeps the old
    /// value, if there is no room.
    pub(super) fn put(&mut self, value: &Value, last: Option<&Value>, allowance: Allowance) -> bool {
        let value = last.map_or_else(|| value.clone(), |last| value.after(last));
        if value.is_deletion() {
            self.delete(&value, value.stamp());
            return true;
        }
        let (old, all) = (last.filter(|last| !last.is_deletion()).map(Value::entry_bytes), &self.all);
        let growth = value.entry_bytes().saturating_sub(old.unwrap_or(0));
        let too_many = old.is_none() && all.values.load(Relaxed) >= allowance.of(all.max_values);
        if too_many || (growth > 0 && all.bytes.load(Relaxed) + growth > allowance.of(all.max_bytes)) {
            if matches!(allowance, Allowance::Headroom) {
                all.refused_copies.fetch_add(1, Relaxed);
            }

            let (topic, refused) = (value.topic(), all.refused.fetch_add(1, Relaxed) + 1);
            // Ever less often. An MQTT 3.1.1 client gets no error, so the operator has to see it.
            if refused.is_power_of_two() {
                tracing::warn!(%topic, refused, "no room for a persistent value: raise limits.retained_values or limits.retained_bytes");
            }
            return false;
        }
        self.replace(value);
        true
    }

    /// Deletes whatever the topic of `value` holds.
    pub(crate) fn delete(&mut self, value: &Value, stamp: Stamp) {
        self.replace(value.deletion(stamp));
        let most = self.all.max_values;
        if self.all.deletions.load(Relaxed) > most && self.deletions.len() > most.min(OWN_DELETIONS) {
            self.forget_oldest();
        }
    }

    /// Deletes a value that a walk has found, unless it was replaced since. The deletion keeps its stamp, because
    /// every node decides the same by itself.
    pub(crate) fn discard(&mut self, value: &Value) {
        if self.values.get(value.key()).is_some_and(|last| last.serial == value.serial) {
            self.delete(value, value.stamp());
        }
    }

    /// Forgets one deletion that is too old. Returns whether there was one.
    pub(super) fn forget_outdated(&mut self) -> bool {
        let oldest = wall_clock().saturating_sub(DELETION_LIFE);
        let is_outdated = self.deletions.len() > OWN_DELETIONS
            && self.deletions.first_key_value().is_some_and(|((time, _), _)| *time < oldest);
        if is_outdated {
            self.forget_oldest();
        }
        is_outdated
    }

    fn forget_oldest(&mut self) {
        if let Some(deletion) = self.deletions.values().next().and_then(|oldest| self.values.remove(oldest.key())) {
            self.forgotten = self.forgotten.max(deletion.serial);
            self.all.history.forgot(deletion.stamp().time);
            self.uncount(&deletion);
        }
    }

    fn replace(&mut self, mut value: Value) {
        let old = self.values.put(&mut value);
        self.all.hand_over(old.as_ref(), &value);
        if let Some(old) = old {
            self.uncount(&old);
        }
        let all = &self.all;
        all.changes.fetch_add(1, Relaxed);
        all.record_bytes.fetch_add(value.encoded().len(), Relaxed);
        if value.is_deletion() {
            all.deletions.fetch_add(1, Relaxed);
            self.deletions.insert((value.stamp().time, value.serial), value);
        } else {
            all.values.fetch_add(1, Relaxed);
            all.bytes.fetch_add(value.entry_bytes(), Relaxed);
            let record = value.record();
            all.sums.add(&record);
            all.history.stored(record.stamp.time);
        }
    }

    fn uncount(&mut self, old: &Value) {
        let all = &self.all;
        all.record_bytes.fetch_sub(old.encoded().len(), Relaxed);
        if old.is_deletion() {
            all.deletions.fetch_sub(1, Relaxed);
            self.deletions.remove(&(old.stamp().time, old.serial));
        } else {
            all.values.fetch_sub(1, Relaxed);
            all.bytes.fetch_sub(old.entry_bytes(), Relaxed);
            all.sums.subtract(&old.record());
        }
    }
}
