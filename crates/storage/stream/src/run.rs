//! A run of stored messages, and where its bytes are in the log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sinew_wire::stream::{Label, StoredRun};
use sinew_wire::{PeerId, entry};

use crate::cause::Cause;
use crate::key::{Fields, Reader};

/// The mark of messages that no persistent MQTT session has published.
pub const NO_SESSION: u32 = 0;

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
    /// Dead letters have one from format 6 of the log on.
    pub(crate) cause: Option<Arc<Cause>>,
    /// The [session](crate::marks) that has published them. `None` if it is unknown, as before format 8 of the log.
    pub(crate) mark: Option<u32>,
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

    /// An upper bound of what the run adds to a response, in bytes.
    pub(crate) fn response_bytes(&self) -> usize {
        let source = self.label.source.as_ref().map_or(0, |source| source.0.len());
        let cause = self.cause.as_deref().map_or(0, Cause::header_bytes);
        self.span.block.len as usize + self.label.topic.len() + source + cause + 112
    }

    /// Its value in the tables. The fields that seldom change come first, which compresses better.
    pub(crate) fn encode(&self) -> Fields {
        let (Span { block, entries, skip, messages }, label) = (self.span, &*self.label);
        let (source, source_seq) = label.source.as_deref().map_or(("", 0), |(topic, seq)| (topic, *seq));
        let mark = self.mark.map_or(0, |mark| u64::from(mark) + 1);
        let flags = mark << 1 | u64::from(label.deleted);
        let mut fields = Fields::default();
        fields
            .put_numbers([entries, skip, messages, block.len].map(u64::from))
            .put_bytes(&label.publisher.public_key()[..])
            .put_numbers([label.ttl_ms, label.delay_ms, flags, source_seq])
            .put_text(source)
            .put_numbers([self.time, block.batch])
            .put_text(&label.topic)
            .put_numbers([block.offset.into()]);

        if let Some(cause) = &self.cause {
            fields.put_numbers([cause.attempts.into()]).put_bytes(cause.error.as_bytes());
        }
        fields
    }

    pub(crate) fn decode(last: u64, value: &[u8]) -> Self {
        let mut fields = Reader(value);
        let [entries, skip, messages, len] = fields.numbers().map(|number| number as u32);
        let publisher = PeerId::from_public_key(fields.bytes(32).try_into().unwrap_or_default());
        let ([ttl_ms, delay_ms, flags, source_seq], source) = (fields.numbers(), fields.text());
        let ([time, batch], topic, offset) = (fields.numbers(), fields.text().to_owned(), fields.number() as u32);
        let source = (source_seq > 0).then(|| Box::new((source.to_owned(), source_seq)));
        let label = Arc::new(Label { topic, publisher, ttl_ms, delay_ms, deleted: flags & 1 > 0, source });
        let attempts = fields.number() as u32;
        let cause =
            (attempts > 0).then(|| Arc::new(Cause { attempts, error: String::from_utf8_lossy(fields.0).into_owned() }));
        Self {
            last,
            time,
            span: Span { block: Location { batch, offset, len }, entries, skip, messages },
            label,
            cause,
            mark: (flags >> 1).checked_sub(1).map(|mark| mark as u32),
        }
    }
}

pub(crate) fn merged(a: impl Iterator<Item = Run>, b: impl Iterator<Item = Run>) -> impl Iterator<Item = Run> {
    let (mut a, mut b) = (a.peekable(), b.peekable());
    std::iter::from_fn(move || a.next_if(|a| b.peek().is_none_or(|b| a.last < b.last)).or_else(|| b.next()))
}

/// Messages that were selected for a response, and still have to be read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub(crate) run: Run,
    pub(crate) deliveries: u32,
}

impl Piece {
    /// One message of a run, for a reader.
    pub(crate) fn single(run: &Run, seq: u64) -> Self {
        Self { run: run.part(seq, seq), deliveries: 0 }
    }

    /// The number of its messages.
    pub fn messages(&self) -> u64 {
        self.run.messages()
    }

    /// The bytes to read, if there are any.
    pub fn location(&self) -> Option<Location> {
        Some(self.run.span.block).filter(|block| block.len > 0)
    }

    /// Whether its block has further messages after it.
    pub const fn has_rest(&self) -> bool {
        self.run.span.skip + self.run.span.messages < self.run.span.entries
    }

    /// Appends its entries to `out` and describes them. `block` holds the bytes at [`Piece::location`]. A client must
    /// get the [date](crate::Calendar::date) of the time.
    pub fn extract(&self, block: &[u8], out: &mut Vec<u8>) -> StoredRun {
        let Span { entries, skip, messages, .. } = self.run.span;
        let block = if block.is_empty() { &[0; entry::FIXED_LEN] } else { block };
        let rest = &block[entry::prefix_len(block, skip as usize)..];
        let len = if skip + messages == entries { rest.len() } else { entry::prefix_len(rest, messages as usize) };
        let explained = self.run.cause.as_ref().map(|cause| cause.added_to(&rest[..len]));
        let extracted = explained.as_deref().unwrap_or_else(|| &rest[..len]);
        out.extend_from_slice(extracted);
        StoredRun {
            label: Label::clone(&self.run.label),
            first_seq: self.run.first(),
            time_ms: self.run.time,
            deliveries: self.deliveries,
            bytes: extracted.len() as u32,
        }
    }
}
