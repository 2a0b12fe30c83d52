//! What a node remembers of client identifiers, to tell whether a copy of a session or a will is out of date.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::fields::{Clock, Malformed, PAST_NOTE, put_note};

/// An identifier is forgotten this long after its last change.
const LIFE: Duration = Duration::from_secs(7 * 24 * 3_600);
/// Beyond this many, the one that has not changed for longest is forgotten.
const MAX_KEYS: usize = 200_000;

/// What is known of one identifier. The fields compare with [`Status::used_ms`](super::Status::used_ms), and only grow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Seen {
    /// The latest connection.
    pub connected_ms: u64,
    /// The sessions that were last used before this time have ended.
    pub ended_ms: u64,
    /// A will may have followed the messages of the connections before this time.
    pub will_ms: u64,
}

impl Seen {
    /// The last connection of a session.
    pub const fn connection(used_ms: u64) -> Self {
        Self { connected_ms: used_ms & !1, ended_ms: 0, will_ms: 0 }
    }

    /// The first time that is later than a connection and its end.
    pub const fn after(used_ms: u64) -> u64 {
        (used_ms | 1).saturating_add(1)
    }

    /// All that either knows.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            connected_ms: self.connected_ms.max(other.connected_ms),
            ended_ms: self.ended_ms.max(other.ended_ms),
            will_ms: self.will_ms.max(other.will_ms),
        }
    }

    /// The time of a new connection. It follows all that is known, even if this node's clock is behind.
    pub fn next(self, now_ms: u64) -> u64 {
        Self::after(now_ms.max(self.connected_ms).max(self.ended_ms).max(self.will_ms))
    }

    /// Encodes it, followed by the key.
    pub fn put(self, key: &[u8], out: &mut BytesMut) {
        [self.connected_ms, self.ended_ms, self.will_ms].into_iter().for_each(|time| out.put_u64(time));
        out.put_slice(key);
    }

    /// Reads what [`Self::put`] wrote.
    pub fn get(mut input: &[u8]) -> Result<(Bytes, Self), Malformed> {
        let seen =
            Self { connected_ms: input.try_get_u64()?, ended_ms: input.try_get_u64()?, will_ms: input.try_get_u64()? };
        Ok((Bytes::copy_from_slice(input), seen))
    }
}

/// A [`Seen`] for each of the latest 200,000 identifiers, for 7 days.
#[derive(Debug, Default)]
pub struct Past {
    serials: HashMap<Bytes, u64>,
    /// In the order of their last change.
    entries: BTreeMap<u64, Entry>,
    last_serial: u64,
}

#[derive(Debug)]
struct Entry {
    key: Bytes,
    seen: Seen,
    until: Instant,
    /// When this process learned of the latest connection.
    learned: Instant,
}

impl Past {
    /// What is remembered of a key.
    pub fn get(&self, key: &[u8], now: Instant) -> Option<Seen> {
        self.entry(key, now).map(|entry| entry.seen)
    }

    /// The latest connection began at least this long ago, whatever its date says.
    pub fn age(&self, key: &[u8], now: Instant) -> Duration {
        self.entry(key, now).map_or(Duration::ZERO, |entry| now.saturating_duration_since(entry.learned))
    }

    fn entry(&self, key: &[u8], now: Instant) -> Option<&Entry> {
        self.entries.get(self.serials.get(key)?).filter(|entry| now < entry.until)
    }

    /// Adds to what is remembered.
    pub fn note(&mut self, key: &Bytes, seen: Seen, now: Instant) {
        let known = self.get(key, now).unwrap_or_default();
        if known.join(seen) != known {
            let earlier = self.entry(key, now).filter(|_| seen.connected_ms <= known.connected_ms);
            let learned = earlier.map_or(now, |entry| entry.learned);
            self.insert(Entry { key: key.clone(), seen: known.join(seen), until: now + LIFE, learned }, now);
        }
    }

    /// Sets the age of the latest connection, which may have been noted late.
    pub fn set_began(&mut self, key: &[u8], connected_ms: u64, began: Instant) {
        let entry = self.serials.get(key).and_then(|serial| self.entries.get_mut(serial));
        if let Some(entry) = entry.filter(|entry| entry.seen.connected_ms == connected_ms) {
            entry.learned = began;
        }
    }

    fn insert(&mut self, entry: Entry, now: Instant) {
        self.last_serial += 1;
        if let Some(earlier) = self.serials.insert(entry.key.clone(), self.last_serial) {
            self.entries.remove(&earlier);
        }
        self.entries.insert(self.last_serial, entry);

        while let Some(oldest) = self.entries.first_entry()
            && (oldest.get().until <= now || self.serials.len() > MAX_KEYS)
        {
            self.serials.remove(&oldest.remove().key);
        }
    }

    /// The oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, Seen)> {
        self.entries.values().map(|entry| (&entry.key, entry.seen))
    }

    /// An upper estimate of its encoded size.
    pub fn bytes(&self) -> usize {
        self.iter().map(|(key, _)| size_of::<Entry>() + key.len()).sum()
    }

    /// Whether [`Self::changes`] has anything to add.
    pub fn has_changes(&self, position: u64) -> bool {
        self.entries.last_key_value().is_some_and(|(serial, _)| *serial > position)
    }

    /// Encodes changes for [`Table::apply`](super::Table::apply) until `out` has `enough` bytes. `position` starts at 0.
    pub fn changes(&self, position: &mut u64, enough: usize, clock: Clock, out: &mut BytesMut) {
        for (serial, entry) in self.entries.range(*position + 1..) {
            if out.len() >= enough {
                return;
            }

            let mut note = BytesMut::new();
            clock.put(Some(entry.until), &mut note);
            entry.seen.put(&entry.key, &mut note);
            put_note(PAST_NOTE, &note, out);
            *position = *serial;
        }
    }

    pub(super) fn apply(&mut self, mut note: &[u8], clock: Clock) -> Result<(), Malformed> {
        let until = clock.get(&mut note)?.ok_or(Malformed)?.min(clock.now + LIFE);
        let (key, seen) = Seen::get(note)?;
        self.insert(Entry { key, seen, until, learned: clock.now }, clock.now);
        Ok(())
    }
}
