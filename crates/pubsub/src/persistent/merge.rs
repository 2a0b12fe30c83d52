//! Applies the records of other nodes and of the node's own file.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use sinew_topic::Topic;
use sinew_wire::Refusal;
use sinew_wire::entry::Entries;
use sinew_wire::retained::{Record, Stamp};

use super::table::Allowance;
use super::value::Value;
use crate::hub::{Hub, PubSub};
use crate::shard::{LockedRoute, ShardState};

/// The topic of a copy that the forwarded message follows.
pub(super) const COPY_BEFORE_MESSAGE: &str = "$retained.store";
/// The topic of a copy for a node that had no known subscriber.
pub(super) const COPY_ALONE: &str = "$retained.deliver";

/// Where records come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    File,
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
    /// Adds the records that this node has saved, whatever the limits. Fails at the first malformed one.
    pub fn restore_retained(&self, records: &[u8], now: Instant) -> Result<(), Refusal> {
        self.0.merge_all(records, Source::File, now)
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
            let value = Value::from_record(&record, topic, &self.shared.budget, now);
            if value.payload_len() > self.shared.forwarding.limits.entry.payload {
                // SDK clients would close their connection on a message above the limit.
                self.persistence.refused.fetch_add(1, Relaxed);
            } else if source == Source::File {
                self.store(&value, source, &mut self.shards[self.shard_index(record.topic)].state.lock(), now);
            } else {
                self.merge(&value, source, now);
            }
        }
        Ok(())
    }

    fn merge(&self, value: &Value, source: Source, now: Instant) {
        let LockedRoute { route, mut state, .. } = self.find(value.topic());
        if self.store(value, source, &mut state, now) && source != Source::CopyBeforeMessage {
            // These subscriptions began with an older value, and the publisher's node could not send them the message.
            for subscription in route.direct.iter().filter(|subscription| subscription.spec.last) {
                if !route.count_thinned(&value.slice, subscription.thin(&value.slice)) {
                    subscription.push([value.slice.clone()]);
                }
            }
        }
    }

    /// Returns whether subscribers now see another value.
    fn store(&self, value: &Value, source: Source, state: &mut ShardState, now: Instant) -> bool {
        let (topic, publisher) = (value.topic(), value.slice.run().origin.peer);
        if state.persistent.stamp(topic).is_some_and(|known| known >= value.stamp) {
            return false;
        }
        if self.shared.access.get().is_some_and(|access| !access.may_retain(publisher, topic.as_str())) {
            // This node's list may be out of date. With an earlier stamp, a later repair can still bring the value.
            state.persistent.delete(topic, Stamp { time: value.stamp.time.saturating_sub(1), ..value.stamp });
            return false;
        }
        if value.slice.is_expired(now) {
            state.persistent.delete(topic, value.stamp);
            return false;
        }
        let is_change = !value.is_deletion() || state.persistent.values.contains_key(topic);
        let allowance = if source == Source::File { Allowance::Unlimited } else { Allowance::Headroom };
        let is_stored = state.persistent.put(value, allowance);
        // A local value has no stamp. A tombstone that arrives by repair may be much older than it.
        if is_stored && (is_change || source != Source::Repair) {
            state.retained.remove(topic);
        }
        is_stored && is_change
    }
}
