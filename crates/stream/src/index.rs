//! Maps the sequence numbers of one stream to places in the log.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sinew_wire::entry;
use sinew_wire::stream::{Label, StoredRun};

/// A range of bytes in the content of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Location {
    /// The batch's index in the log.
    pub batch: u64,
    /// Where the range starts.
    pub offset: u32,
    /// Its length.
    pub len: u32,
}

/// Consecutive messages within one block of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The whole block. Empty for the marker of an expired key.
    pub(crate) block: Location,
    /// The number of entries in the block.
    pub(crate) entries: u32,
    /// The entries before the first message.
    pub(crate) skip: u32,
    pub(crate) messages: u32,
}

impl Span {
    pub(crate) const fn whole(block: Location, entries: u32) -> Self {
        Self { block, entries, skip: 0, messages: entries }
    }

    /// Exact for a whole block. A part counts in proportion, such that the parts add up to the whole.
    pub(crate) fn bytes(&self) -> u64 {
        let before = |entry: u32| u64::from(self.block.len) * u64::from(entry) / u64::from(self.entries);
        before(self.skip + self.messages) - before(self.skip)
    }
}

/// Stored messages with consecutive sequence numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    /// Identifies the run, which only ever shrinks at its front.
    pub(crate) last: u64,
    pub(crate) time: u64,
    pub(crate) span: Span,
    pub(crate) label: Arc<Label>,
}

impl Run {
    pub(crate) fn messages(&self) -> u64 {
        self.span.messages.into()
    }

    pub(crate) fn first(&self) -> u64 {
        self.last + 1 - self.messages()
    }

    /// The number of its messages at or after `seq`.
    pub(crate) fn messages_from(&self, seq: u64) -> u64 {
        (self.last + 1).saturating_sub(seq).min(self.messages())
    }

    /// The messages from `first` to `last`, which must be in the run.
    pub(crate) fn part(&self, first: u64, last: u64) -> Self {
        let (skip, messages) = (self.span.skip + (first - self.first()) as u32, (last + 1 - first) as u32);
        Self { last, span: Span { skip, messages, ..self.span }, ..self.clone() }
    }

    pub(crate) fn expires(&self) -> Option<u64> {
        (self.label.ttl_ms > 0).then(|| self.time.saturating_add(self.label.ttl_ms))
    }

    /// An upper bound of what the run adds to a response, in bytes.
    pub(crate) fn response_bytes(&self) -> usize {
        let source = self.label.source.as_ref().map_or(0, |source| source.0.len());
        self.span.block.len as usize + self.label.topic.len() + source + 112
    }
}

/// Messages that were selected for a response, and still have to be read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub(crate) run: Run,
    pub(crate) deliveries: u32,
}

impl Piece {
    /// The number of its messages.
    pub fn messages(&self) -> u64 {
        self.run.messages()
    }

    /// The bytes to read, if there are any.
    pub fn location(&self) -> Option<Location> {
        Some(self.run.span.block).filter(|block| block.len > 0)
    }

    /// Appends its entries to `out` and describes them. `block` holds the bytes at [`Piece::location`].
    pub fn extract(&self, block: &[u8], out: &mut Vec<u8>) -> StoredRun {
        let Span { entries, skip, messages, .. } = self.run.span;
        let block = if block.is_empty() { &[0; entry::FIXED_LEN] } else { block };
        let rest = &block[entry::prefix_len(block, skip as usize)..];
        let len = if skip + messages == entries { rest.len() } else { entry::prefix_len(rest, messages as usize) };
        out.extend_from_slice(&rest[..len]);
        StoredRun {
            label: Label::clone(&self.run.label),
            first_seq: self.run.first(),
            time_ms: self.run.time,
            deliveries: self.deliveries,
            bytes: len as u32,
        }
    }
}

/// The runs of a stream, sorted by sequence number and so by time.
///
/// A run that is removed from the middle stays as an empty slot until half of all slots are empty.
#[derive(Debug, Default)]
pub(crate) struct Index {
    slots: VecDeque<Run>,
    pub(crate) runs: usize,
    pub(crate) messages: u64,
    /// The messages that mark a key as deleted.
    pub(crate) markers: u64,
    pub(crate) bytes: u64,
}

impl Index {
    pub(crate) fn push(&mut self, run: Run) {
        self.runs += 1;
        self.markers += u64::from(run.label.deleted);
        self.messages += run.messages();
        self.bytes += run.span.bytes();
        self.slots.push_back(run);
    }

    pub(crate) fn oldest(&self) -> Option<&Run> {
        self.slots.front()
    }

    /// No run ends after this sequence number.
    pub(crate) fn last_seq(&self) -> u64 {
        self.slots.back().map_or(0, |run| run.last)
    }

    /// The runs that have a message at or after `seq`.
    pub(crate) fn from(&self, seq: u64) -> impl Iterator<Item = &Run> {
        self.slots.range(self.slot(seq)..).filter(|run| run.span.messages > 0)
    }

    /// The run that contains `seq`.
    pub(crate) fn get(&self, seq: u64) -> Option<&Run> {
        self.slots.get(self.slot(seq)).filter(|run| run.first() <= seq)
    }

    /// The first message that was stored at or after `time`.
    pub(crate) fn first_since(&self, time: u64) -> Option<u64> {
        let later = self.slots.range(self.slots.partition_point(|run| run.time < time)..);
        later.filter(|run| run.span.messages > 0).map(Run::first).next()
    }

    /// Removes and returns up to `messages` from the front of the run that contains `seq`.
    pub(crate) fn remove(&mut self, seq: u64, messages: u64) -> Option<Run> {
        let slot = self.slot(seq);
        let run = self.slots.get_mut(slot).filter(|run| run.first() <= seq)?;
        let removed = run.part(run.first(), run.first() + messages.clamp(1, run.messages()) - 1);
        run.span.skip += removed.span.messages;
        run.span.messages -= removed.span.messages;
        self.messages -= removed.messages();
        self.bytes -= removed.span.bytes();
        if run.span.messages == 0 {
            self.runs -= 1;
            self.markers -= u64::from(removed.label.deleted);
            self.compact();
        }
        Some(removed)
    }

    fn slot(&self, seq: u64) -> usize {
        self.slots.partition_point(|run| run.last < seq)
    }

    fn compact(&mut self) {
        while self.slots.front().is_some_and(|run| run.span.messages == 0) {
            self.slots.pop_front();
        }
        if self.slots.len() > 2 * self.runs {
            self.slots.retain(|run| run.span.messages > 0);
        }
        if self.slots.capacity() > 4 * self.slots.len() + 64 {
            self.slots.shrink_to(2 * self.slots.len());
        }
    }
}
