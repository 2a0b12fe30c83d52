//! Applies the records of other nodes and of the node's own file.

use std::time::Instant;

use sinew_core::Interval;
use sinew_topic::Topic;
use sinew_wire::Refusal;
use sinew_wire::entry::Entries;
use sinew_wire::retained::{Record, Stamp};

use super::table::Allowance;
use crate::hub::{Hub, PubSub};
use crate::retained::value::Value;
use crate::run::Slice;
use crate::shard::{LockedRoute, ShardState};

/// The topic of a copy that the forwarded message follows.
pub(crate) const COPY_BEFORE_MESSAGE: &str = "$retained.store";

/// Where records come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    File,
    Backup,
    Repair,
    CopyAlone,
    CopyBeforeMessage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    No,
    /// It deletes a topic that had no value.
    Invisibly,
    Visibly,
}

/// The topic of a value from another node or a file.
pub(super) fn checked_topic(name: &str) -> Result<Topic, Refusal> {
    let topic = Topic::parse(name).map_err(|error| Refusal::InvalidName(error.to_string()))?;
    if sinew_topic::is_read_only(name) { Err(Refusal::Reserved) } else { Ok(topic) }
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
}

impl Hub {
    /// Applies the copies in a forwarded run.
    pub(crate) fn merge_copies(&self, entries: &[u8], now: Instant) -> Result<(), Refusal> {
        Entries::new(entries).try_for_each(|(_, entry)| self.merge_all(entry.payload, Source::CopyBeforeMessage, now))
    }

    fn merge_all(&self, mut records: &[u8], source: Source, now: Instant) -> Result<(), Refusal> {
        while !records.is_empty() {
            let record = Record::decode(&mut records)?;
            let topic = checked_topic(record.topic)?;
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
            } else {
                drop(state);
                if self.merge(&topic, &value, source, now) {
                    self.spread.lock().pass_on(&topic, record.stamp, record.stamp.node);
                }
            }
        }
        Ok(())
    }

    /// Stores the value that a forwarded message sets. If a copy has overtaken the message, this returns that copy's
    /// stamp: the subscriptions that ask for retained values have got that version already.
    pub(crate) fn merge_message(
        &self,
        slice: &Slice,
        stamp: Stamp,
        state: &mut ShardState,
        now: Instant,
    ) -> Option<Stamp> {
        let run = slice.run();
        if let Some(last) = state.persistent.values.get(run.topic.as_str().as_bytes())
            && let last = last.record()
            && last.stamp >= stamp
        {
            // The messages of different publishers have no order, and all of them are delivered.
            let is_same_publisher = (last.publisher, last.instance) == (run.origin.peer, run.origin.instance);
            return (is_same_publisher && last.stamp.node == stamp.node).then_some(last.stamp);
        }

        if self.store(&Value::new(slice, stamp, now), Source::CopyBeforeMessage, state, now) != Stored::No {
            self.spread.lock().pass_on(&run.topic, stamp, stamp.node);
        }
        None
    }

    /// Returns whether the value was stored.
    pub(crate) fn merge(&self, topic: &Topic, value: &Value, source: Source, now: Instant) -> bool {
        let LockedRoute { route, mut state, .. } = self.find(topic);
        let stored = self.store(value, source, &mut state, now);
        if stored == Stored::Visibly && source != Source::CopyBeforeMessage {
            // These subscriptions began with an older value, and the publisher's node could not send them the message.
            let mut slices = [None, None];
            for subscription in route.direct.iter().filter(|subscription| subscription.spec.last) {
                // With an interval, the copy stands in for a message that the publisher's node is holding back.
                let retained = source == Source::Repair || subscription.every() == Interval::ZERO;
                let slice = &mut slices[usize::from(retained)];
                let slice = slice.get_or_insert_with(|| value.to_message(retained, &self.shared.budget, now));
                if !route.count_thinned(slice, subscription.thin(slice)) {
                    subscription.push([slice.clone()]);
                }
            }
        }
        stored != Stored::No
    }

    /// Keeps track of the topics whose newest value this node lacks, and lets the views know of a change.
    pub(super) fn note_copy(&self, value: &Value, is_stored: bool) {
        let lacking = &self.persistence.lacking;
        let is_change = if is_stored { lacking.remove(value) } else { lacking.add(value) };
        if is_change {
            self.spread.lock().progress.send_modify(|_| {});
        }
    }

    fn store(&self, value: &Value, source: Source, state: &mut ShardState, now: Instant) -> Stored {
        let Record { stamp, publisher, topic, .. } = value.record();
        let last = state.persistent.values.get(value.key());
        // The file has the updates in their order, and a deletion there may have the stamp of its value.
        if source != Source::File && last.as_ref().is_some_and(|last| last.stamp() >= stamp) {
            return Stored::No;
        }
        if self.shared.access.get().is_some_and(|access| !access.may_retain(publisher, topic)) {
            // This node's list may be out of date. With an earlier stamp, a later repair can still bring the value.
            state.persistent.delete(value, Stamp { time: stamp.time.saturating_sub(1), ..stamp });
            return Stored::No;
        }
        if value.is_expired(now) {
            state.persistent.delete(value, stamp);
            self.note_copy(value, true);
            return Stored::No;
        }
        let is_change = !value.is_deletion() || last.as_ref().is_some_and(|last| !last.is_deletion());
        let allowance = if source == Source::File { Allowance::Unlimited } else { Allowance::Headroom };
        let is_stored = state.persistent.put(value, last.as_ref(), allowance);
        self.note_copy(value, is_stored);
        // A local value has no stamp. A deletion that arrives by repair may be much older than it.
        if is_stored && (is_change || source != Source::Repair) {
            state.retained.remove(value.key());
        }
        match (is_stored, is_change) {
            (false, _) => Stored::No,
            (true, false) => Stored::Invisibly,
            (true, true) => Stored::Visibly,
        }
    }
}
