//! Runs, their validation, and the slices of them that queues hold.

mod arrays;
mod mixed;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::{WriteBatch, clock};
use sinew_core::{Batch, Budget, Reservation};
use sinew_topic::{Topic, TopicList};
use sinew_wire::stream::DURABLE_INSTANCE;
use sinew_wire::{Control, Features, PeerId, Refusal, Timing, encode_control, entry, pack, publish, ttl};

use crate::config::RunLimits;
use crate::confirm::Ack;
use crate::wants::Wants;

/// Identifies a publisher: one client object of one peer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The authenticated peer.
    pub peer: PeerId,
    /// The client object, see [`sinew_wire::Hello::instance`].
    pub instance: u64,
}

/// Which runs go first, and are dropped last, in the queue for another node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// The node's own copies of retained values.
    Background,
    /// A priority below 128.
    Low,
    /// No priority, or 128.
    #[default]
    Normal,
    /// A priority above 128.
    High,
}

impl Priority {
    /// From the lowest to the highest.
    pub(crate) const ALL: [Self; 4] = [Self::Background, Self::Low, Self::Normal, Self::High];
}

impl From<publish::Flags> for Priority {
    #[inline]
    fn from(flags: publish::Flags) -> Self {
        if flags.contains(publish::Flags::HIGH) {
            Self::High
        } else if flags.contains(publish::Flags::LOW) {
            Self::Low
        } else {
            Self::Normal
        }
    }
}

/// Validated consecutive messages of one publisher. All subscribers share one copy.
#[derive(Debug)]
pub struct Run {
    /// Topic of every message, or of the first one in a mixed run.
    pub topic: Topic,
    /// The topic of each message, in a *mixed* run. A queue gets one only if all of them have the same subscribers.
    pub topics: Option<Box<TopicList>>,
    /// The publisher.
    pub origin: Arc<Origin>,
    /// The encoded messages, checked by [`entry::validate`].
    pub entries: Bytes,
    /// The compressed entries, if the publisher sent them that way.
    pub packed: Option<Bytes>,
    /// Number of entries.
    pub messages: u32,
    /// Sequence number of the first entry.
    pub first_seq: u64,
    /// Whether any entry has headers.
    pub any_headers: bool,
    /// Whether any entry has an id for de-duplication.
    pub any_id: bool,
    /// When the node read it.
    pub received: Instant,
    /// When its time to live ends, unless the machine is suspended meanwhile. See [`Run::time_left`].
    pub expires: Option<Instant>,
    /// The value of [`clock::suspended_ms`] when `expires` was set.
    pub suspended_ms: u64,
    /// Whether it is a retained value, delivered because a subscription asked for the last one.
    pub retained: bool,
    /// Whether its publisher's session writes it to its stream, so that the intake must not.
    pub is_stored: bool,
    /// Whether offline MQTT sessions queue it at any level. They do unless a NATS or MQTT client has published it.
    pub reaches_offline: bool,
    /// How many nodes have passed it on between the publisher's node and this one.
    pub hops: u8,
    /// The class of its priority, which only the publisher's node knows.
    pub priority: Priority,
    /// Runs with one number keep their order in the queue for another node. Each client has a number of its own.
    pub lane: u32,
    /// If its last message is a persistent retained value, the time of that value's stamp. Otherwise 0.
    pub stamp: AtomicU64,
    /// Collects the result, if the publisher asked for one.
    pub ack: Option<Arc<Ack>>,
    /// Its reservation of queue memory. `None` if the budget was exhausted; such a run is never queued.
    pub memory: Option<Reservation>,
    /// Begins as the default.
    pub arrays: ArrayMessages,
}

/// The messages of a run that have arrays. They are searched when the first reader of JSON needs them.
#[derive(Debug, Default)]
pub struct ArrayMessages(OnceLock<Box<[ArrayMessage]>>);

#[derive(Debug)]
struct ArrayMessage {
    /// Its place in the entries.
    start: u32,
    end: u32,
    /// Its conversion, or `None` if that has failed.
    json: OnceLock<Option<Arc<Run>>>,
}

impl Run {
    /// Bytes charged per run on top of its entries, for the struct, reference counts and allocator overhead.
    pub const OVERHEAD: usize = 256;

    /// A run of valid entries, without options or reserved memory.
    #[inline]
    pub(crate) fn new(
        topic: Topic,
        origin: &Arc<Origin>,
        entries: Bytes,
        summary: entry::Summary,
        first_seq: u64,
        now: Instant,
    ) -> Self {
        Self {
            topic,
            topics: None,
            origin: Arc::clone(origin),
            entries,
            packed: None,
            messages: summary.messages as u32,
            first_seq,
            any_headers: summary.any_headers,
            any_id: summary.any_id,
            received: now,
            expires: None,
            suspended_ms: clock::known_suspended_ms(),
            retained: false,
            is_stored: false,
            reaches_offline: false,
            hops: 0,
            priority: Priority::Normal,
            lane: origin.instance as u32,
            stamp: 0.into(),
            ack: None,
            memory: None,
            arrays: ArrayMessages::default(),
        }
    }

    /// Shortens its time to live by the wait on its way to this node, which ends it at `expiry`.
    #[inline]
    pub fn expire_by(&mut self, expiry: Option<clock::Stamp>) {
        if let (Some(expiry), Some(expires)) = (expiry, &mut self.expires) {
            *expires = expiry.to_instant(self.received).min(*expires);
        }
    }

    /// What is left of its time to live, if it has one.
    #[inline]
    pub fn time_left(&self, now: Instant) -> Option<Duration> {
        let left = self.expires?.saturating_duration_since(now);
        Some(left.saturating_sub(Duration::from_millis(clock::suspended_ms() - self.suspended_ms)))
    }

    /// [`Run::time_left`] in milliseconds, rounded up.
    #[inline]
    pub(crate) fn millis_left(&self, now: Instant) -> Option<u64> {
        self.time_left(now).map(|left| left.as_micros().div_ceil(1_000) as u64)
    }

    /// Reserves its memory and starts its time to live, which is 0 for none.
    #[inline]
    pub(crate) fn admitted(mut self, ttl_ms: u64, budget: &Arc<Budget>) -> Self {
        if ttl::bounded(ttl_ms) > 0 {
            self.expires = Some(self.received + Duration::from_millis(ttl_ms));
            self.suspended_ms = clock::suspended_ms();
        }

        let packed = self.packed.as_ref().map_or(0, Bytes::len);
        self.memory = budget.try_reserve(self.entries.len() + packed + Self::OVERHEAD);
        self
    }
}

/// The unchecked body of a frame, with the header fields that describe it.
#[derive(Debug, Clone)]
pub struct Block {
    /// The entries, packed or not. Only their length is charged, so they must not pin a much larger allocation.
    pub bytes: Bytes,
    /// Whether they are packed by lz4.
    pub packed: bool,
    /// Bytes of the entries, unpacked.
    pub entries_len: u32,
    /// How many messages they hold.
    pub messages: u32,
    /// Sequence number of the first one.
    pub first_seq: u64,
    /// Time to live from now on, as in the [header of a run](ttl).
    pub ttl_ms: u32,
}

impl Block {
    /// Unpacks and validates the block.
    pub(crate) fn into_run(
        self,
        topic: Topic,
        origin: &Arc<Origin>,
        limits: &RunLimits,
        budget: &Arc<Budget>,
        now: Instant,
    ) -> Result<Run, Refusal> {
        let (entries, packed) = if self.packed {
            let entries = pack::unpack(&self.bytes, self.entries_len, &limits.frame)?;
            (Bytes::from(entries), Some(self.bytes))
        } else {
            (self.bytes, None)
        };
        let summary = entry::validate(&entries, &limits.entry)?;
        if summary.messages != self.messages as usize {
            return Err(Refusal::Protocol("the message count of a run differs from its header".to_owned()));
        }
        let run = Run { packed, ..Run::new(topic, origin, entries, summary, self.first_seq, now) };
        Ok(run.admitted(ttl::widen(self.ttl_ms), budget))
    }
}

/// A reference to consecutive messages of a [`Run`]. Queues hold slices.
#[derive(Debug, Clone)]
pub struct Slice {
    run: Arc<Run>,
    start: u32,
    end: u32,
    /// Index of the first message in the run. The high bits hold the flags in [`Slice::MARKS`].
    first: u32,
    messages: u32,
}

impl Slice {
    /// Flag in `first`, above any message index: the slice came from another node.
    const FOREIGN: u32 = 1 << 31;

    /// Flag: the slice has been queued before, and counted in its publisher's report.
    const QUEUED: u32 = 1 << 30;

    /// Flag: the slice has been forwarded twice, because the first node had no member with room.
    const PASSED_ON: u32 = 1 << 29;

    /// Flag: the messages are requests whose replies must come back to this node.
    const REQUESTS: u32 = 1 << 28;

    /// Flag: this node writes the messages to their stream.
    const STORED: u32 = 1 << 27;

    const MARKS: u32 = Self::FOREIGN | Self::QUEUED | Self::PASSED_ON | Self::REQUESTS | Self::STORED;

    /// [`Slice::unpinned`] copies a slice if its run is at least this many times larger.
    const SMALL_PART: usize = 8;

    /// The whole run.
    pub fn whole(run: Arc<Run>) -> Self {
        // A block of entries is bounded by the frame limit, far below 4 GiB.
        let end = run.entries.len() as u32;
        let messages = run.messages;
        Self { run, start: 0, end, first: 0, messages }
    }

    /// The whole of a run that another node has forwarded.
    pub(crate) fn foreign(run: Arc<Run>, passed_on: bool) -> Self {
        let first = if passed_on { Self::FOREIGN | Self::PASSED_ON } else { Self::FOREIGN };
        Self { first, ..Self::whole(run) }
    }

    pub(crate) const fn is_foreign(&self) -> bool {
        self.first & Self::FOREIGN != 0
    }

    pub(crate) const fn is_passed_on(&self) -> bool {
        self.first & Self::PASSED_ON != 0
    }

    pub(crate) const fn is_requests(&self) -> bool {
        self.first & Self::REQUESTS != 0
    }

    pub(crate) fn into_requests(self) -> Self {
        Self { first: self.first | Self::REQUESTS, ..self }
    }

    pub(crate) const fn is_stored(&self) -> bool {
        self.first & Self::STORED != 0
    }

    pub(crate) const fn mark_stored(&mut self) {
        self.first |= Self::STORED;
    }

    /// Marks a slice that has left a queue, so that a report does not count it twice.
    pub(crate) fn requeued(self) -> Self {
        Self { first: self.first | Self::QUEUED, ..self }
    }

    /// The run's ack, if it still needs the outcome of this slice.
    pub(crate) fn awaited(&self) -> Option<&Arc<Ack>> {
        self.run.ack.as_ref().filter(|ack| ack.wants == Wants::Confirmed || self.first & Self::QUEUED == 0)
    }

    /// As [`Self::awaited`], but only for an ack with [`Wants::Queued`].
    pub(crate) fn reported(&self) -> Option<&Arc<Ack>> {
        self.awaited().filter(|ack| ack.wants == Wants::Queued)
    }

    /// The run it is a part of.
    pub fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Sequence number of its first message.
    pub fn first_seq(&self) -> u64 {
        self.run.first_seq + u64::from(self.first & !Self::MARKS)
    }

    /// Whether it includes the last message of its run.
    pub(crate) fn ends_run(&self) -> bool {
        self.end as usize == self.run.entries.len()
    }

    /// [`Run::stamp`], for its own last message.
    pub(crate) fn stamp(&self) -> u64 {
        if self.ends_run() { self.run.stamp.load(Ordering::Relaxed) } else { 0 }
    }

    /// Its entries, borrowed.
    pub fn block(&self) -> &[u8] {
        &self.run.entries[self.start as usize..self.end as usize]
    }

    /// Whether it was published at level acked.
    pub fn is_acked(&self) -> bool {
        self.run.ack.as_ref().is_some_and(|ack| ack.wants == Wants::Confirmed)
    }

    /// Whether it has the level fire, with or without a report. Plain NATS messages and MQTT's QoS 0 have that level too.
    #[inline]
    pub(crate) fn is_fire(&self) -> bool {
        let run = &self.run;
        let is_unconfirmed = run.ack.as_ref().is_none_or(|ack| ack.wants == Wants::Queued && run.reaches_offline);
        is_unconfirmed && run.origin.instance != DURABLE_INSTANCE && !run.retained
    }

    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.run.time_left(now).is_some_and(|left| left.is_zero())
    }

    /// Writes the frame that precedes a run with a time to live. Returns whether this run has one that a peer with
    /// `features` can be told.
    #[inline]
    pub(crate) fn write_expiry(&self, features: Features, now: Instant, batch: &mut WriteBatch) -> bool {
        let Some(left) = self.run.millis_left(now).filter(|left| ttl::reaches(*left, features)) else { return false };

        encode_control(&Control::Timing(Timing::expires(clock::Stamp::at(now).millis(), left)), batch.head());
        true
    }

    /// The publisher's compressed block, if this is the whole run.
    pub(crate) fn packed(&self) -> Option<&Bytes> {
        self.run.packed.as_ref().filter(|_| self.messages == self.run.messages)
    }

    /// Appends the body of a frame: `packed` if given, otherwise the entries.
    #[inline]
    pub(crate) fn write_body(&self, packed: Option<&Bytes>, batch: &mut WriteBatch) {
        let body = packed.map_or_else(|| self.block(), AsRef::as_ref);
        let share = || packed.unwrap_or(&self.run.entries).slice_ref(body);
        batch.body(body.len(), |out| out.extend_from_slice(body), share);
    }

    /// Splits into single messages, each with its entry.
    pub(crate) fn singles(&self) -> impl Iterator<Item = (Self, entry::Entry<'_>)> {
        let entries = entry::Entries::new(self.block()).enumerate();
        entries.map(|(index, (offset, entry))| (self.single(index, offset, &entry), entry))
    }

    fn single(&self, index: usize, offset: usize, entry: &entry::Entry<'_>) -> Self {
        let start = self.start + offset as u32;
        let end = start + entry.encoded_len() as u32;
        Self { run: Arc::clone(&self.run), start, end, first: self.first + index as u32, messages: 1 }
    }

    /// Splits wherever the result of `test` changes. Returns each part with its result.
    pub(crate) fn split_by<'a, T: Eq>(&'a self, mut test: impl FnMut(&entry::Entry<'a>) -> T) -> Vec<(Self, T)> {
        let mut parts: Vec<(Self, T)> = Vec::new();
        for (index, (offset, entry)) in entry::Entries::new(self.block()).enumerate() {
            let result = test(&entry);
            match parts.last_mut() {
                Some((part, same)) if *same == result => {
                    part.end += entry.encoded_len() as u32;
                    part.messages += 1;
                }
                _ => parts.push((self.single(index, offset, &entry), result)),
            }
        }
        parts
    }

    /// Appends `next` if it follows directly in the same run. Otherwise fails with it.
    pub fn join(&mut self, next: Self) -> Result<(), Self> {
        if Arc::ptr_eq(&self.run, &next.run) && self.end == next.start {
            self.end = next.end;
            self.messages += next.messages;
            Ok(())
        } else {
            Err(next)
        }
    }

    /// A run of just these messages, copied unless they are a whole mixed run. `topic` is that of the first.
    pub(crate) fn into_run(mut self, topic: Topic, budget: &Arc<Budget>) -> Run {
        if self.messages == self.run.messages && self.on_first_topic() < self.messages() {
            match Arc::try_unwrap(self.run) {
                Ok(run) => return run,
                Err(shared) => self.run = shared,
            }
        }

        let mut run = self.run_of(topic, Bytes::copy_from_slice(self.block()), budget);
        run.memory.take_if(|_| self.run.memory.is_none());
        run
    }

    /// Copies the messages into a new run, which is mixed only if their topics differ.
    pub(crate) fn copied(&self, budget: &Arc<Budget>) -> Self {
        let run = self.run_of(self.to_topic(), Bytes::copy_from_slice(self.block()), budget);
        Self { first: self.first & Self::MARKS, ..Self::whole(Arc::new(run)) }
    }

    /// The same messages, with reply addresses that were rewritten in `entries`.
    pub(crate) fn with_entries(&self, entries: Bytes, budget: &Arc<Budget>) -> Self {
        let marks = self.first & Self::MARKS & !Self::REQUESTS;
        Self { first: marks, ..Self::whole(Arc::new(self.run_of(self.to_topic(), entries, budget))) }
    }

    fn run_of(&self, topic: Topic, entries: Bytes, budget: &Arc<Budget>) -> Run {
        let run = &self.run;
        let mut copy = Run {
            topic,
            topics: None,
            origin: Arc::clone(&run.origin),
            packed: None,
            messages: self.messages,
            first_seq: self.first_seq(),
            stamp: self.stamp().into(),
            ack: run.ack.clone(),
            memory: budget.try_reserve(entries.len() + Run::OVERHEAD),
            arrays: ArrayMessages::default(),
            entries,
            ..**run
        };

        if let Some(list) = run.topics.as_ref().filter(|_| self.on_first_topic() < self.messages()) {
            copy.set_topics(Box::new(list.part(self.indices())));
        }
        copy
    }

    /// Copies a small part of a large run, so that keeping it for long does not keep the whole run in memory.
    pub(crate) fn unpinned(self, budget: &Arc<Budget>) -> Self {
        if self.bytes() + Run::OVERHEAD > self.run.entries.len() / Self::SMALL_PART {
            return self;
        }
        let own = self.copied(budget);
        if own.run.memory.is_some() { own } else { self }
    }

    /// Only the last message.
    pub fn last(&self) -> Self {
        let mut last = self.clone();
        if self.messages > 1 {
            last.split_front(self.messages as usize - 1);
        }
        last
    }
}

impl Batch for Slice {
    fn messages(&self) -> usize {
        self.messages as usize
    }

    fn bytes(&self) -> usize {
        (self.end - self.start) as usize
    }

    fn split_front(&mut self, n: usize) -> Self {
        let len = entry::prefix_len(self.block(), n) as u32;
        let front = Self { end: self.start + len, messages: n as u32, ..self.clone() };
        self.start += len;
        self.first += n as u32;
        self.messages -= n as u32;
        front
    }

    fn messages_within(&self, bytes: usize) -> usize {
        entry::messages_within(self.block(), bytes)
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use bytes::BytesMut;
    use sinew_wire::entry::Entry;

    use super::*;

    /// Messages with one byte of payload, 9 bytes each when encoded.
    pub(crate) fn slice(first_seq: u64, messages: u32) -> Slice {
        let mut block = BytesMut::new();
        for _ in 0..messages {
            Entry { id: b"", headers: b"", payload: b"!" }.encode(&mut block);
        }
        let run = Run {
            topic: Topic::parse("a").expect("a topic"),
            topics: None,
            origin: Arc::new(Origin { peer: PeerId::from_public_key([7; 32]), instance: 1 }),
            entries: block.freeze(),
            packed: None,
            messages,
            first_seq,
            any_headers: false,
            any_id: false,
            received: clock::now(),
            expires: None,
            suspended_ms: 0,
            retained: false,
            is_stored: false,
            reaches_offline: false,
            hops: 0,
            priority: Priority::Normal,
            lane: 1,
            stamp: 0.into(),
            ack: None,
            memory: None,
            arrays: ArrayMessages::default(),
        };
        Slice::whole(Arc::new(run))
    }
}
