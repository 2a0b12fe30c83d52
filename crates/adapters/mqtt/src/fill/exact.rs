//! Lists the stored messages of QoS 2 that the client may have got, so that a replay can send all others.
//!
//! An entry is saved before its message is written to the client. Equal messages have equal fingerprints, so the list
//! only makes sure that the client gets no more of them than the stream has.

use bytes::{Buf, BufMut, BytesMut};

use super::fingerprints::SKEW_MS;
use crate::saved::fields::{Malformed, get_flag, get_list, put_len};

/// All entries are saved before each batch of messages. Beyond this many the oldest is forgotten.
const MAX_ENTRIES: usize = 1_024;
/// A live message is taken to be stored within this time, which allows for an election.
const STORED_WITHIN_MS: u64 = 15_000;
/// Stands for the present, until the node knows the store's date.
pub(super) const UNDATED: u64 = u64::MAX;

#[derive(Debug, Clone, Copy)]
struct Entry {
    print: u64,
    /// When the message has arrived, or for one from a stream, when it was stored.
    date: u64,
    /// Its date and its number in the stream, once a replay has met it.
    place: Option<(u64, u64)>,
    live: LiveCopy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LiveCopy {
    /// It may still come, and must not be sent.
    Awaited,
    Met,
    /// An equal live message was not sent. If that was a new one, a replay sends it.
    Doubted,
}

impl Entry {
    fn age(&self) -> u64 {
        self.place.map_or(self.date, |(stored_ms, _)| stored_ms)
    }

    fn is(&self, other: &Self) -> bool {
        self.print == other.print && (self.date == other.date || (self.place.is_some() && self.place == other.place))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Exact {
    entries: Vec<Entry>,
    /// A message that was stored before this date may have lost its entry, so it is not replayed.
    complete_from_ms: u64,
    /// A message that was stored before this date has probably lost its entry, so it must not take that of an equal one.
    listed_from_ms: u64,
    /// There are new entries whose messages wait in the output.
    pub(crate) is_unsaved: bool,
}

impl Exact {
    /// For a record of release 0.2.0 or earlier. Any message so far may have been sent.
    pub(crate) fn unknown() -> Self {
        Self { complete_from_ms: UNDATED, listed_from_ms: UNDATED, ..Self::default() }
    }

    /// Whether a message that is stored at this date was never sent, unless it has an entry.
    pub(crate) const fn covers(&self, stored_ms: u64) -> bool {
        stored_ms >= self.complete_from_ms
    }

    /// Notes that messages from before this date may have been sent without an entry.
    pub(super) fn doubt_before(&mut self, date: u64) {
        self.complete_from_ms = self.complete_from_ms.max(date);
    }

    /// The arrival of the oldest message that no replay has met. One that is left over could hide an equal one.
    pub(super) fn unmet_ms(&self) -> u64 {
        self.entries.iter().filter(|entry| entry.place.is_none()).map(|entry| entry.date).min().unwrap_or(u64::MAX)
    }

    /// Lists a live message. Returns `false` if it may be the copy of one that was sent, and must not be sent itself.
    /// `is_read_later` says that a replay which has yet to begin sends the message if it is a new one.
    pub(super) fn list_live(&mut self, print: u64, date: u64, is_read_later: bool) -> bool {
        if let Some(entry) = self.find(print, |entry| entry.live == LiveCopy::Awaited) {
            entry.live = if is_read_later { LiveCopy::Doubted } else { LiveCopy::Met };
            return false;
        }

        self.add(Entry { print, date, place: None, live: LiveCopy::Met });
        true
    }

    /// Lists a message that is sent from its stream.
    pub(super) fn list_stored(&mut self, print: u64, place: (u64, u64), has_live_copy: bool) {
        let doubted = self.find(print, |entry| !has_live_copy && entry.live == LiveCopy::Doubted);
        let was_doubted = doubted.map(|entry| entry.live = LiveCopy::Met).is_some();

        let live = if has_live_copy || was_doubted { LiveCopy::Met } else { LiveCopy::Awaited };
        self.add(Entry { print, date: place.0, place: Some(place), live });
    }

    /// Whether a stored message has an entry. From now on that entry stands for no other message.
    pub(super) fn meet(&mut self, print: u64, place: (u64, u64)) -> bool {
        if self.find(print, |entry| entry.place == Some(place)).is_some() {
            return true;
        }

        let is_listed = place.0 >= self.listed_from_ms;
        self.find(print, |entry| is_listed && entry.place.is_none()).map(|entry| entry.place = Some(place)).is_some()
    }

    fn find(&mut self, print: u64, is_wanted: impl Fn(&Entry) -> bool) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.print == print && is_wanted(entry))
    }

    fn add(&mut self, entry: Entry) {
        self.is_unsaved = true;
        self.entries.push(entry);
        self.limit();
    }

    fn limit(&mut self) {
        while self.entries.len() > MAX_ENTRIES
            && let Some(oldest) = (0..self.entries.len()).min_by_key(|index| self.entries[*index].age())
        {
            let entry = self.entries.remove(oldest);
            self.note_forgotten(&entry);
        }
    }

    fn note_forgotten(&mut self, entry: &Entry) {
        let (likely, most) = if entry.place.is_some() { (1, 1) } else { (SKEW_MS, STORED_WITHIN_MS) };
        self.listed_from_ms = self.listed_from_ms.max(entry.age().saturating_add(likely));
        self.doubt_before(entry.age().saturating_add(most));
    }

    /// Takes the store's date, for what is [`UNDATED`] or lies in the future.
    pub(super) fn set_date(&mut self, date: u64) {
        self.complete_from_ms = self.complete_from_ms.min(date + STORED_WITHIN_MS);
        self.listed_from_ms = self.listed_from_ms.min(date + SKEW_MS);
        for entry in self.entries.iter_mut().filter(|entry| entry.place.is_none()) {
            entry.date = entry.date.min(date);
        }
    }

    /// Forgets the messages that no replay from this position can send.
    pub(super) fn forget_before(&mut self, position_ms: u64) {
        let is_old = |entry: &mut Entry| entry.age().saturating_add(STORED_WITHIN_MS) < position_ms;
        for entry in self.entries.extract_if(.., is_old).collect::<Vec<_>>() {
            self.note_forgotten(&entry);
        }
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Adds what another copy of the session has sent. This copy may have queued those messages too.
    pub(crate) fn merge(&mut self, other: &Self) {
        let forgotten_ms = self.listed_from_ms.saturating_sub(SKEW_MS);
        let is_new = |theirs: &&Entry| theirs.age() >= forgotten_ms && !self.entries.iter().any(|ours| ours.is(theirs));
        let new: Vec<_> =
            other.entries.iter().filter(is_new).map(|entry| Entry { live: LiveCopy::Awaited, ..*entry }).collect();

        self.entries.extend(new);
        self.listed_from_ms = self.listed_from_ms.max(other.listed_from_ms);
        self.doubt_before(other.complete_from_ms);
        self.limit();
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64(self.complete_from_ms);
        out.put_u64(self.listed_from_ms);
        put_len(self.entries.len(), out);
        for Entry { print, date, place, live } in &self.entries {
            out.put_u64(*print);
            out.put_u64(*date);
            out.put_slice(&[(*live == LiveCopy::Awaited).into(), place.is_some().into()]);
            if let Some((stored_ms, seq)) = place {
                out.put_u64(*stored_ms);
                out.put_u64(*seq);
            }
        }
    }

    pub(crate) fn get(input: &mut &[u8]) -> Result<Self, Malformed> {
        let (complete_from_ms, listed_from_ms) = (input.try_get_u64()?, input.try_get_u64()?);
        let entries = get_list(input, |input| {
            let (print, date) = (input.try_get_u64()?, input.try_get_u64()?);
            let live = if get_flag(input)? { LiveCopy::Awaited } else { LiveCopy::Met };
            let place = if get_flag(input)? { Some((input.try_get_u64()?, input.try_get_u64()?)) } else { None };
            Ok(Entry { print, date, place, live })
        })?;

        if entries.len() > MAX_ENTRIES {
            return Err(Malformed);
        }
        Ok(Self { entries, complete_from_ms, listed_from_ms, is_unsaved: false })
    }
}
