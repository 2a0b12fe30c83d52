//! One retained value. It is kept as its encoded record, in one allocation, because a node may hold millions.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::{Bytes, BytesMut};
use sinew_connection::clock;
use sinew_core::Budget;
use sinew_core::session::STALE;
use sinew_topic::Topic;
use sinew_wire::entry::{self, Entries, Entry, Summary};
use sinew_wire::retained::{self, Record, Stamp};
use sinew_wire::{MAX_SMALL_HEADERS, arrays, encode_header};

use crate::run::{Origin, Run, Slice};

/// The wall clock in microseconds. Stamps and expiry times must mean the same on other nodes and after a restart.
#[expect(clippy::disallowed_methods, reason = "the simulation has no retained values")]
pub(crate) fn wall_clock() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// The time of an update that replaces `last`.
///
/// If a clock is or was ahead, the time goes on from that of `last` at half speed. So the later of two concurrent updates
/// still wins, and the wall clock catches up. One microsecond stays free for a will that replaces `last` on another
/// node, and must lose.
pub(crate) fn time_after(last: Option<&Value>, now: Instant) -> u64 {
    let after = |last: &Value| {
        let elapsed = now.saturating_duration_since(last.stamped).as_micros() as u64;
        last.stamp().time.saturating_add(2 + elapsed / 2)
    };
    wall_clock().max(last.map_or(0, after))
}

/// An expiry time that is off by up to this many microseconds stays as it is, so that equal values remain equal.
const DRIFT: u64 = 2_000_000;

/// The expiry time of a value that has this much time `left`.
pub(crate) fn redated(expires: u64, left: Duration) -> u64 {
    let date = wall_clock().saturating_add(left.as_micros() as u64);
    if date.abs_diff(expires) > DRIFT { date } else { expires }
}

const FOREVER: u64 = u64::MAX;

fn life_ns(from: Instant, expires: Option<Instant>) -> u64 {
    expires.and_then(|at| at.saturating_duration_since(from).as_nanos().try_into().ok()).unwrap_or(FOREVER)
}

/// A value, or the deletion of one. Its topic is valid.
#[derive(Debug, Clone)]
pub(crate) struct Value {
    encoded: Arc<[u8]>,
    /// When the time of its stamp was the present, for [`time_after`]: at the latest when this node got it.
    stamped: Instant,
    /// The nanoseconds from then until it expires, or [`FOREVER`]. An `Instant` would take twice the room.
    life_ns: u64,
    /// Orders the updates of the table that holds it.
    pub(crate) serial: u64,
}

impl Value {
    /// Copies the last message of a slice.
    pub(crate) fn new(slice: &Slice, stamp: Stamp, now: Instant) -> Self {
        let (last, run) = (slice.last(), slice.run());
        let Origin { peer: publisher, instance } = *run.origin;
        let expires = run.expires.map_or(0, |at| wall_clock() + at.saturating_duration_since(now).as_micros() as u64);
        let (topic, entry, seq) = (run.topic.as_str(), last.block(), last.first_seq());
        Self::encode(&Record { stamp, publisher, instance, seq, expires, topic, entry }, run.expires, now)
    }

    /// The caller has checked the topic.
    pub(crate) fn from_record(record: &Record<'_>, now: Instant) -> Self {
        let left = (record.expires > 0).then(|| Duration::from_micros(record.expires.saturating_sub(wall_clock())));
        Self::encode(record, left.and_then(|left| now.checked_add(left)), now)
    }

    /// A deletion of this value's topic.
    pub(crate) fn deletion(&self, stamp: Stamp) -> Self {
        let (topic, entry) = (self.topic(), &[0; entry::FIXED_LEN]);
        let record = Record { stamp, publisher: stamp.node, instance: 0, seq: 0, expires: 0, topic, entry };
        Self::encode(&record, None, self.stamped)
    }

    fn encode(record: &Record<'_>, expires: Option<Instant>, stamped: Instant) -> Self {
        let mut encoded = BytesMut::with_capacity(retained::FIXED_LEN + record.topic.len() + record.entry.len());
        record.encode(&mut encoded);
        Self { encoded: Arc::from(&encoded[..]), stamped, life_ns: life_ns(stamped, expires), serial: 0 }
    }

    /// This value as the successor of `last`. A stamp that is dated back, like a will's, must not set back [`time_after`].
    pub(crate) fn after(&self, last: &Self) -> Self {
        let step = Duration::from_micros(self.stamp().time.saturating_sub(last.stamp().time));
        let stamped = last.stamped.checked_add(step * 2).map_or(self.stamped, |reached| reached.min(self.stamped));
        Self { stamped, life_ns: life_ns(stamped, self.expires()), ..self.clone() }
    }

    fn expires(&self) -> Option<Instant> {
        (self.life_ns != FOREVER).then(|| self.stamped + Duration::from_nanos(self.life_ns))
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Its record, with the expiry time by today's clock. That may have been set since the publish.
    pub(crate) fn exported(&self) -> Record<'_> {
        let record = self.record();
        let Some(left) = self.time_left(clock::now()).filter(|left| !left.is_zero()) else { return record };

        // A clock that was set back may be the wrong one, and must not end the value on other nodes.
        Record { expires: redated(record.expires, left).max(record.expires), ..record }
    }

    pub(crate) fn record(&self) -> Record<'_> {
        Record::decode_trusted(&mut self.encoded()).expect("was encoded from a record")
    }

    pub(crate) fn topic(&self) -> &str {
        self.record().topic
    }

    /// The topic, without decoding the rest.
    pub(crate) fn key(&self) -> &[u8] {
        retained::topic_of(&self.encoded)
    }

    pub(crate) fn stamp(&self) -> Stamp {
        self.record().stamp
    }

    fn entry(&self) -> &[u8] {
        &self.encoded[retained::FIXED_LEN + self.key().len()..]
    }

    /// What counts against `retained_bytes`.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.entry().len()
    }

    pub(crate) fn payload_len(&self) -> usize {
        Entries::new(self.entry()).next().map_or(0, |(_, entry)| entry.payload.len())
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.payload_len() == 0
    }

    pub(crate) fn time_left(&self, now: Instant) -> Option<Duration> {
        self.expires().map(|at| at.saturating_duration_since(now))
    }

    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.expires().is_some_and(|at| at <= now)
    }

    pub(crate) fn has_arrays(&self) -> bool {
        arrays::any_in(self.entry())
    }

    /// This value for a reader of JSON. `None` unless JSON can hold it in `limit` bytes.
    pub(crate) fn to_json(&self, limit: usize) -> Option<Self> {
        let entry = arrays::entries_as_json(self.entry(), limit).ok()?;
        Some(Self::encode(&Record { entry: &entry, ..self.record() }, self.expires(), self.stamped))
    }

    /// This value with the header [`STALE`], if its headers leave room for that in every client.
    pub(crate) fn marked_stale(self) -> Self {
        let Some((_, entry)) = Entries::new(self.entry()).next() else { return self };
        let mut headers = BytesMut::from(entry.headers);
        if encode_header(STALE, b"true", &mut headers).is_err() || headers.len() > MAX_SMALL_HEADERS {
            return self;
        }

        let mut marked = BytesMut::new();
        Entry { headers: &headers, ..entry }.encode(&mut marked);
        Self::encode(&Record { entry: &marked, ..self.record() }, self.expires(), self.stamped)
    }

    /// The message for a subscriber. It shares the value's bytes, but may outlive it, and so reserves queue memory
    /// if that leaves at least as much to others.
    pub(crate) fn to_slice(&self, budget: &Arc<Budget>, now: Instant) -> Slice {
        self.to_message(true, budget, now)
    }

    /// As [`Self::to_slice`]. Unless it is `retained`, the subscriber takes it for a new message.
    pub(crate) fn to_message(&self, retained: bool, budget: &Arc<Budget>, now: Instant) -> Slice {
        let Record { publisher, instance, seq, topic, entry, .. } = self.record();
        let topic = Topic::parse(topic).expect("a value has a valid topic");
        let any_headers = Entries::new(entry).any(|(_, entry)| !entry.headers.is_empty());
        let summary = Summary { messages: 1, any_id: false, any_headers };
        let entries = Bytes::from_owner(Arc::clone(&self.encoded)).slice_ref(entry);
        let run = Run::new(topic, &Arc::new(Origin { peer: publisher, instance }), entries, summary, seq, now);
        let bytes = entry.len() + Run::OVERHEAD;
        let memory = (bytes <= budget.free() / 2).then(|| budget.try_reserve(bytes)).flatten();
        Slice::whole(Arc::new(Run { retained, expires: self.expires(), memory, ..run }))
    }
}
