//! The persistent values that cross to another realm.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::Verb;
use sinew_connection::clock;
use sinew_core::Batch;
use sinew_topic::{Pattern, Topic};
use sinew_wire::retained::{Record, Stamp};

use super::FarSide;
use crate::hub::PubSub;
use crate::persistent::merge::Source;
use crate::persistent::publish::Message;
use crate::retained::value::{Value, redated, time_after};
use crate::run::{Priority, Slice};

impl PubSub {
    /// The records of the persistent values and remembered deletions that match, read as the iterator advances.
    ///
    /// Realms do not share a clock. So the record of a value that expires is followed by the microseconds that it has
    /// left, in 8 little-endian bytes.
    pub fn retained_on(&self, pattern: &Pattern) -> impl Iterator<Item = Bytes> + Send + use<> {
        let shards = self.0.shards_of(pattern).iter();
        let walks: Vec<_> = shards.map(|shard| shard.state.lock().persistent.values.walk_for(pattern)).collect();
        let pattern = pattern.clone();
        let values = walks.into_iter().flat_map(move |walk| {
            let pattern = pattern.clone();
            walk.select(move |value| pattern.matches(value.topic()))
        });
        values.map(|value| match value.time_left(clock::now()) {
            Some(left) => [value.encoded(), &(left.as_micros() as u64).to_le_bytes()].concat().into(),
            None => Bytes::copy_from_slice(value.encoded()),
        })
    }
}

impl FarSide {
    /// The current value of their topic, as in [`PubSub::retained_on`], if one of these messages has set it.
    pub fn value_set_by(&self, slice: &Slice) -> Option<Bytes> {
        let run = slice.run();
        let encoded = self.pubsub.retained_on(&run.topic.clone().into()).next()?;
        let Record { publisher, instance, seq, .. } = Record::decode_trusted(&mut &encoded[..]).ok()?;

        let is_among = seq.checked_sub(slice.first_seq()).is_some_and(|index| index < slice.messages() as u64);
        (is_among && publisher == run.origin.peer && instance == run.origin.instance).then_some(encoded)
    }

    /// When a value of [`PubSub::retained_on`] expires by this realm's clock. `rest` is what follows its record.
    pub fn expiry(record: &Record<'_>, rest: &[u8]) -> u64 {
        match rest.first_chunk() {
            Some(left) if record.expires > 0 => {
                redated(record.expires, Duration::from_micros(u64::from_le_bytes(*left)))
            }
            _ => record.expires,
        }
    }

    /// Stores a value of the other realm on all nodes of this one, under this end's id.
    ///
    /// If it `always_wins`, clocks don't matter. If it `is_news`, it also goes to the subscriptions that asked for
    /// retained values. Otherwise they get the message that has set it.
    pub fn adopt(&self, record: &Record<'_>, always_wins: bool, is_news: bool, now: Instant) {
        let (hub, node) = (&self.pubsub.0, self.pubsub.node());
        let Some(topic) = Topic::parse(record.topic).ok().filter(|_| !sinew_topic::is_read_only(record.topic)) else {
            return;
        };
        let last =
            hub.shards[hub.shard_index(record.topic)].state.lock().persistent.values.get(record.topic.as_bytes());
        let earliest = last.as_ref().map_or(0, |last| last.stamp().time.saturating_add(1));
        let time = if always_wins { time_after(last.as_ref(), now) } else { record.stamp.time };
        let value = Value::from_record(&Record { stamp: Stamp { time, node }, publisher: self.key, ..*record }, now);
        let is_same = match last.filter(|last| !last.is_deletion()) {
            Some(last) => (last.record().entry, last.record().expires) == (record.entry, record.expires),
            None => value.is_deletion(),
        };
        if !is_same && time >= earliest && self.queue.client().permit.check(Verb::Publish, record.topic).is_ok() {
            hub.merge(&topic, &value, if is_news { Source::CopyAlone } else { Source::CopyBeforeMessage }, now);
            let message = if is_news { Message::None } else { Message::Unstamped };
            hub.replicate(&value, &hub.route(&topic), message, Priority::Normal, now);
        }
    }
}
