//! Records by key, and the changes that keep a copy of them up to date.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use sinew_core::Budget;

use super::fields::{
    Clock, LINEAGE_NOTE, MERGE_NOTE, Malformed, PAST_NOTE, REMOVE, UPDATE, get_bytes, get_flag, get_list, put_bytes,
    put_len, put_note,
};
use super::past::Past;
use super::record::{Record, Status};
use crate::history::Mark;
use crate::message::{Message, RESTORED, Stored};

/// What an update lacks for a merge. It is in a note before the update.
#[derive(Debug, Default)]
struct MergeNote {
    cleared_ms: u64,
    history: Bytes,
    marks: Vec<Mark>,
    /// The arrival of each new message, by the store's clock.
    arrivals: Vec<u64>,
}

impl MergeNote {
    fn put(&self, out: &mut BytesMut) {
        let mut note = BytesMut::new();
        note.put_u64(self.cleared_ms);
        put_bytes(&self.history, &mut note);
        put_len(self.marks.len(), &mut note);
        self.marks.iter().for_each(|mark| mark.put(&mut note));
        self.arrivals.iter().for_each(|date| note.put_u64(*date));
        put_note(MERGE_NOTE, &note, out);
    }

    fn get(mut note: &[u8]) -> Result<Self, Malformed> {
        let input = &mut note;
        Ok(Self {
            cleared_ms: input.try_get_u64()?,
            history: Bytes::copy_from_slice(get_bytes(input)?),
            marks: get_list(input, Mark::get)?,
            arrivals: std::iter::from_fn(|| input.try_get_u64().ok()).collect(),
        })
    }
}

/// The records of some sessions.
#[derive(Debug, Default)]
pub struct Table {
    /// Each with a serial number, which tells apart the sessions that have had one key.
    records: HashMap<Bytes, (u64, Record)>,
    last_serial: u64,
    state_bytes: usize,
    /// A [`Follower`] does not copy it.
    pub past: Past,
}

impl Table {
    /// Adds a record in place of any other with this key, and returns its serial number.
    pub fn insert(&mut self, key: Bytes, record: Record) -> u64 {
        self.remove(&key);
        self.last_serial += 1;
        self.state_bytes += record.state_bytes();
        self.records.insert(key, (self.last_serial, record));
        self.last_serial
    }

    /// Changes a record, unless it has been removed or replaced.
    pub fn update(&mut self, key: &[u8], serial: u64, change: impl FnOnce(&mut Record)) {
        if let Some((_, record)) = self.records.get_mut(key).filter(|(current, _)| *current == serial) {
            self.state_bytes -= record.state_bytes();
            change(record);
            self.state_bytes += record.state_bytes();
        }
    }

    /// Takes a record out.
    pub fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let (_, record) = self.records.remove(key)?;
        self.state_bytes -= record.state_bytes();
        Some(record)
    }

    /// A record and its serial number.
    pub fn get(&self, key: &[u8]) -> Option<(u64, &Record)> {
        self.records.get(key).map(|(serial, record)| (*serial, record))
    }

    /// In no order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, &Record)> {
        self.records.iter().map(|(key, (_, record))| (key, record))
    }

    /// The sum of [`Record::state_bytes`].
    pub const fn state_bytes(&self) -> usize {
        self.state_bytes
    }

    /// Repeats the changes that a [`Follower`] has encoded. Messages are left out, and counted as missed, while half of
    /// `budget` is in use.
    pub fn apply(&mut self, mut changes: &[u8], budget: &Arc<Budget>, clock: Clock) -> Result<(), Malformed> {
        let input = &mut changes;
        let mut merge = MergeNote::default();
        let mut lineage = Bytes::new();
        while let Ok(kind) = input.try_get_u8() {
            let key = get_bytes(input)?;
            match kind {
                REMOVE if key.is_empty() => match (input.try_get_u8()?, get_bytes(input)?) {
                    (REMOVE, [MERGE_NOTE, note @ ..]) => merge = MergeNote::get(note)?,
                    (REMOVE, [LINEAGE_NOTE, note @ ..]) => lineage = Bytes::copy_from_slice(note),
                    (REMOVE, [PAST_NOTE, note @ ..]) => self.past.apply(note, clock)?,
                    (REMOVE, _of_a_later_release) => {}
                    _ => return Err(Malformed),
                },
                REMOVE => _ = self.remove(key),
                UPDATE => {
                    let notes = (std::mem::take(&mut merge), std::mem::take(&mut lineage));
                    self.apply_update(key, notes, input, budget, clock)?;
                }
                _ => return Err(Malformed),
            }
        }
        Ok(())
    }

    fn apply_update(
        &mut self,
        key: &[u8],
        (MergeNote { cleared_ms, history, marks, arrivals }, lineage): (MergeNote, Bytes),
        input: &mut &[u8],
        budget: &Arc<Budget>,
        clock: Clock,
    ) -> Result<(), Malformed> {
        let mut head = None;
        if get_flag(input)? {
            let status = Status { cleared_ms, ..Status::get(input)? };
            head = Some(Record { history, lineage, ..Record::new(status, Bytes::copy_from_slice(get_bytes(input)?)) });
        }
        let (missed, first) = (input.try_get_u64()?, input.try_get_u64()?);
        let serial = match self.get(key) {
            Some((serial, _)) => serial,
            None if head.is_some() => self.insert(Bytes::copy_from_slice(key), Record::default()),
            // The owner of this table has removed the record.
            None => 0,
        };
        let mut marks = marks.into_iter();
        let mut arrivals = arrivals.into_iter();
        let messages = get_list(input, |input| {
            let number = input.try_get_u64()?;
            let mark = marks.next().unwrap_or_default();
            let arrived_ms = arrivals.next().unwrap_or(RESTORED);
            let copy = |message: &Message<'_>| {
                (serial != 0).then(|| Stored::offline(&Message { mark, arrived_ms, ..*message }, budget))?
            };
            Ok((number, Message::get(input, clock, copy)?))
        })?;
        self.update(key, serial, |record| {
            if let Some(head) = head {
                record.set_head(head);
            }
            record.missed = missed;
            record.drop_before(first);
            for (number, copy) in messages {
                match copy.filter(|_| number >= record.end()) {
                    Some(copy) => record.messages.push_back((number, copy)),
                    None => record.missed = record.missed.saturating_add(1),
                }
            }
        });
        Ok(())
    }
}

/// Knows what a copy of a table lacks. It holds one entry per record, however far behind the copy is.
#[derive(Debug, Default)]
pub struct Follower {
    /// In the order of their first change, so that a busy session does not starve the others.
    changed: VecDeque<Bytes>,
    is_changed: HashSet<Bytes>,
    sent: HashMap<Bytes, Sent>,
}

#[derive(Debug, Clone, Copy)]
struct Sent {
    serial: u64,
    revision: Option<u64>,
    end: u64,
}

impl Follower {
    /// For a copy that is empty.
    pub fn new(table: &Table) -> Self {
        let mut follower = Self::default();
        table.iter().for_each(|(key, _)| follower.note(key));
        follower
    }

    /// Notes that the record with this key was added, changed or removed.
    pub fn note(&mut self, key: &Bytes) {
        if self.is_changed.insert(key.clone()) {
            self.changed.push_back(key.clone());
        }
    }

    /// Forgets the keys that came and went before the copy saw them. A copy that is stuck would collect them for ever.
    pub fn prune(&mut self, table: &Table) {
        if self.changed.len() > 2 * (table.records.len() + self.sent.len()) + 1024 {
            self.changed.retain(|key| table.records.contains_key(key) || self.sent.contains_key(key));
            self.is_changed = self.changed.iter().cloned().collect();
        }
    }

    /// Whether the copy lacks nothing.
    pub fn is_current(&self) -> bool {
        self.changed.is_empty()
    }

    /// Encodes changes until the copy lacks nothing, or they have `enough` bytes.
    pub fn changes(&mut self, table: &Table, enough: usize, clock: Clock) -> BytesMut {
        let mut out = BytesMut::new();
        while out.len() < enough
            && let Some(key) = self.changed.pop_front()
        {
            self.is_changed.remove(&key);
            let current = table.get(&key);
            if self.sent.get(&key).is_some_and(|sent| Some(sent.serial) != current.map(|(serial, _)| serial)) {
                self.sent.remove(&key);
                out.put_u8(REMOVE);
                put_bytes(&key, &mut out);
            }
            let Some((serial, record)) = current else { continue };
            let sent = self.sent.entry(key.clone()).or_insert(Sent { serial, revision: None, end: 0 });
            put_update(&key, record, sent, enough, clock, &mut out);
            if sent.end < record.end() {
                self.note(&key);
            }
        }
        out
    }
}

fn put_update(key: &[u8], record: &Record, sent: &mut Sent, enough: usize, clock: Clock, out: &mut BytesMut) {
    let has_head = sent.revision.replace(record.revision) != Some(record.revision);
    let history = if has_head { record.history.clone() } else { Bytes::new() };
    let mut note = MergeNote { cleared_ms: record.status.cleared_ms, history, marks: Vec::new(), arrivals: Vec::new() };

    let mut messages = BytesMut::new();
    for (number, copy) in record.messages.range(record.messages.partition_point(|(number, _)| *number < sent.end)..) {
        messages.put_u64(*number);
        copy.message().put(clock, &mut messages);
        note.marks.push(copy.mark);
        note.arrivals.push(copy.arrived_ms);
        sent.end = number.saturating_add(1);
        if out.len() + messages.len() >= enough {
            break;
        }
    }

    if !note.history.is_empty() || !note.marks.is_empty() {
        note.put(out);
    }
    if has_head && !record.lineage.is_empty() {
        put_note(LINEAGE_NOTE, &record.lineage, out);
    }

    out.put_u8(UPDATE);
    put_bytes(key, out);
    out.put_u8(has_head.into());
    if has_head {
        record.status.put(out);
        put_bytes(&record.state, out);
    }
    out.put_u64(record.missed);
    out.put_u64(record.messages.front().map_or(u64::MAX, |(number, _)| *number));
    put_len(note.marks.len(), out);
    out.put_slice(&messages);
}
