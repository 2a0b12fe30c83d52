//! Applies the records of other nodes and of the node's own file.

use std::time::Instant;

use sinew_topic::Topic;
use sinew_wire::Refusal;
use sinew_wire::entry::Entries;
use sinew_wire::retained::{Record, Stamp};

use super::table::Allowance;
use crate::hub::{Hub, PubSub};
use crate::retained::value::Value;
use crate::shard::{LockedRoute, ShardState};

/// The topic of a copy that the forwarded message follows.
pub(super) const COPY_BEFORE_MESSAGE: &str = "$retained.store";
/// The topic of a copy for a node that had no known subscriber.
pub(super) const COPY_ALONE: &str = "$retained.deliver";

/// Where records come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    File,
    Backup,
    Repair,
    CopyAlone,
    CopyBeforeMessage,
}

impl Source {
    /// `None` unless forwarded messages on this topic are copies.
    pub(crate) fn of_topic(topic: &str) -> Option<Self> {
        match topic {
            COPY_ALONE => Some(Self::CopyAlone),
            COPY_BEFORE_MESSAGE => Some(Self::CopyBeforeMessage),
            _ => None,
        }
    }
}

impl PubSub {
    /// Applies the records that this node has saved, in their order and whatever the limits. Fails at the first
    /// malformed one.
    pub fn restore_retained(&self, records: &[u8], now: Instant) -> Result<(), Refusal> {
        self.0.merge_all(records, Source::File, now)
    }

    /// Applies those records of a backup that are newer than this node's, whatever the limits. Call it before anybody
    /// subscribes. Fails at the first malformed one.
    pub fn merge_retained_backup(&self, records: &[u8], now: Instant) -> Result<(), Refusal> {
        self.0.merge_all(records, Source::Backup, now)
    }

    /// Applies those records of another node that are newer than this node's. Fails at the first malformed one.
    pub fn repair_retained(&self, records: &[u8], now: Instant) -> Result<(), Refusal> {
        self.0.merge_all(records, Source::Repair, now)
    }
}

impl Hub {
    /// Applies the copies in a forwarded run.
    pub(crate) fn merge_copies(&self, entries: &[u8], source: Source, now: Instant) -> Result<(), Refusal> {
        Entries::new(entries).try_for_each(|(_, entry)| self.merge_all(entry.payload, source, now))
    }

    fn merge_all(&self, mut records: &[u8], source: Source, now: Instant) -> Result<(), Refusal> {
        while !records.is_empty() {
            let record = Record::decode(&mut records)?;
            let topic = Topic::parse(record.topic).map_err(|error| Refusal::InvalidName(error.to_string()))?;
            if sinew_topic::is_read_only(record.topic) {
                return Err(Refusal::Reserved);
            }
            let value = Value::from_record(&record, now);
            let mut state = self.shards[self.shard_index(record.topic)].state.lock();
            if source == Source::File {
                self.store(&value, source, &mut state, now);
            } else if source == Source::Backup {
                // A deletion may have the stamp of its value.
                let order = |value: &Value| (value.stamp(), value.is_deletion());
                if state.persistent.values.get(value.key()).is_none_or(|last| order(&last) < order(&value)) {
                    self.store(&value, Source::File, &mut state, now);
                }
            } else if state.persistent.values.get(value.key()).is_none_or(|last| last.stamp() < record.stamp) {
                // Most records of a repair are known, and need no route.
                drop(state);
                self.merge(&topic, &value, source, now);
            }
        }
        Ok(())
    }

    pub(crate) fn merge(&self, topic: &Topic, value: &Value, source: Source, now: Instant) {
        let LockedRoute { route, mut state, .. } = self.find(topic);
        if self.store(value, source, &mut state, now) && source != Source::CopyBeforeMessage {
            // These subscriptions began with an older value, and the publisher's node could not send them the message.
            let mut slice = None;
            for subscription in route.direct.iter().filter(|subscription| subscription.spec.last) {
                let slice = slice.get_or_insert_with(|| value.to_slice(&self.shared.budget, now));
                if !route.count_thinned(slice, subscription.thin(slice)) {
                    subscription.push([slice.clone()]);
                }
            }
        }
    }

    /// Returns whether subscribers now see another value.
    fn store(&self, value: &Value, source: Source, state: &mut ShardState, now: Instant) -> bool {
        let Record { stamp, publisher, topic, .. } = value.record();
        let last = state.persistent.values.get(value.key());
        // The file has the updates in their order, and a deletion there may have the stamp of its value.
        if source != Source::File && last.as_ref().is_some_and(|last| last.stamp() >= stamp) {
            return false;
        }
        if self.shared.access.get().is_some_and(|access| !access.may_retain(publisher, topic)) {
            // This node's list may be out of date. With an earlier stamp, a later repair can still bring the value.
            state.persistent.delete(value, Stamp { time: stamp.time.saturating_sub(1), ..stamp });
            return false;
        }
        if value.is_expired(now) {
            state.persistent.delete(value, stamp);
            return false;
        }
        let is_change = !value.is_deletion() || last.as_ref().is_some_and(|last| !last.is_deletion());
        let allowance = if source == Source::File { Allowance::Unlimited } else { Allowance::Headroom };
        let is_stored = state.persistent.put(value, last.as_ref(), allowance);
        // A local value has no stamp. A deletion that arrives by repair may be much older than it.
        if is_stored && (is_change || source != Source::Repair) {
            state.retained.remove(value.key());
        }
        is_stored && is_change
    }
}
