//! The open messages of an ordered consumer, in one line per key. Only the first of a line is delivered.
//!
//! A line is a doubly linked list in the tables. So it takes no memory however long it is, and each step is a few
//! lookups, without a scan over what the tables remember of finished messages.

use serde::{Deserialize, Serialize};
use sinew_wire::stream::OrderBy;

use crate::key::{Fields, Reader, Section};
use crate::tables::Tables;

/// No message has this number.
const NOBODY: u64 = 0;

/// A part of the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lines {
    pub(crate) by: OrderBy,
    owner: u64,
    /// The messages in all lines.
    pub(crate) len: u64,
    /// The end of the line that a pull is extending. Keeping it here saves four of the five accesses for each message.
    #[serde(skip)]
    unwritten: Option<(u64, Place)>,
}

/// Where a message is in its line, or would be.
#[derive(Debug)]
pub(crate) struct Place {
    before: u64,
    after: u64,
    key: Fields,
}

impl Place {
    pub(crate) const fn is_first(&self) -> bool {
        self.before == NOBODY
    }

    fn encode(&self) -> Fields {
        Fields::default().numbers([self.before, self.after]).bytes(&self.key)
    }
}

impl Lines {
    pub(crate) const fn new(by: OrderBy, owner: u64) -> Self {
        Self { by, owner, len: 0, unwritten: None }
    }

    /// The place that a further message on this topic would get. `None` if it waits in no line.
    pub(crate) fn end_for(&self, topic: &str, tables: &dyn Tables) -> Option<Place> {
        if !self.by.applies_to(topic) {
            return None;
        }

        let token = |position: &u8| topic.split('.').nth(usize::from(*position).wrapping_sub(1)).unwrap_or_default();
        let key = match &self.by {
            OrderBy::Tokens(positions) if !self.by.is_keyed() => {
                positions.iter().map(token).fold(Fields::default(), Fields::text)
            }
            _ => Fields::default().text(topic),
        };

        let before = match &self.unwritten {
            Some((last, place)) if *place.key == *key => *last,
            _ => tables.get(&self.end_entry(&key)).map_or(NOBODY, |value| Reader(&value).number()),
        };
        Some(Place { before, after: NOBODY, key })
    }

    pub(crate) fn place_of(&self, seq: u64, tables: &dyn Tables) -> Option<Place> {
        if self.len == 0 && self.by.is_keyed() {
            return None;
        }

        let value = tables.get(&self.place_entry(seq))?;
        let mut fields = Reader(&value);
        let [before, after] = fields.numbers();
        Some(Place { before, after, key: Fields::default().bytes(fields.0) })
    }

    /// Adds a message that is in no line. `end` must be the latest result of [`Lines::end_for`], and [`Lines::flush`]
    /// must follow the last of these calls.
    pub(crate) fn append(&mut self, seq: u64, end: Place, tables: &mut dyn Tables) {
        self.len += 1;
        if end.is_first() {
            tables.insert(&self.place_entry(seq), &end.encode());
            tables.insert(&self.end_entry(&end.key), &Fields::default().number(seq));
            return;
        }

        if let Some((last, place)) = self.unwritten.take_if(|(last, _)| *last == end.before) {
            tables.insert(&self.place_entry(last), &Place { after: seq, ..place }.encode());
        } else {
            self.flush(tables);
            self.edit(end.before, tables, |place| place.after = seq);
        }
        self.unwritten = Some((seq, end));
    }

    /// Brings the tables up to date.
    pub(crate) fn flush(&mut self, tables: &mut dyn Tables) {
        if let Some((seq, place)) = self.unwritten.take() {
            tables.insert(&self.place_entry(seq), &place.encode());
            tables.replace(&self.end_entry(&place.key), &Fields::default().number(seq));
        }
    }

    /// Adds a message unless it is in its line. Returns whether it is the first there.
    pub(crate) fn join(&mut self, seq: u64, topic: &str, tables: &mut dyn Tables) -> bool {
        self.flush(tables);
        if let Some(place) = self.place_of(seq, tables) {
            return place.is_first();
        }

        let Some(end) = self.end_for(topic, tables) else { return true };
        let is_first = end.is_first();
        self.append(seq, end, tables);
        self.flush(tables);
        is_first
    }

    /// Takes a message out of its line, if it is in one. Returns the message that has become the first.
    pub(crate) fn leave(&mut self, seq: u64, tables: &mut dyn Tables) -> Option<u64> {
        self.flush(tables);
        let Place { before, after, key } = self.place_of(seq, tables)?;
        tables.remove(&self.place_entry(seq));
        self.len = self.len.saturating_sub(1);

        if before != NOBODY {
            self.edit(before, tables, |place| place.after = after);
        }
        match (before, after) {
            (NOBODY, NOBODY) => tables.remove(&self.end_entry(&key)),
            (_, NOBODY) => tables.replace(&self.end_entry(&key), &Fields::default().number(before)),
            _ => self.edit(after, tables, |place| place.before = before),
        }
        (before == NOBODY && after != NOBODY).then_some(after)
    }

    fn edit(&self, seq: u64, tables: &mut dyn Tables, change: impl FnOnce(&mut Place)) {
        if let Some(mut place) = self.place_of(seq, tables) {
            change(&mut place);
            tables.replace(&self.place_entry(seq), &place.encode());
        }
    }

    fn place_entry(&self, seq: u64) -> Fields {
        Fields::of(Section::Places, self.owner).number(seq)
    }

    fn end_entry(&self, key: &[u8]) -> Fields {
        Fields::of(Section::LineEnds, self.owner).bytes(key)
    }
}
