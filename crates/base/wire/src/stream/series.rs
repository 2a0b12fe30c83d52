//! Consecutive writes of one client that travel together.
//!
//! A series has just the effect of its writes, one after the other. Each keeps its number and gets its own response, so
//! a client may repeat it alone or in another series.

use std::ops::Range;
use std::time::Duration;

use super::request::{Operation, Sequence, Series};
use crate::codec;

/// The most bytes of entries in a series, which are those of a run.
const MAX_ENTRY_BYTES: usize = 64 << 10;

/// Well below [`super::MAX_REQUEST_HEAD`].
const MAX_HEAD_BYTES: usize = 48 << 10;

impl Series {
    /// The most writes in a series.
    pub const MAX_WRITES: usize = 256;

    /// The most unanswered writes of a client, in a log that has executed a series.
    pub const OPEN_WRITES: usize = 4_096;

    /// After a series was refused as a whole, its sender writes singly for this long.
    pub const PAUSE: Duration = Duration::from_secs(60);

    /// How many of these writes, each with the size of its entries, can form a series from the first one on.
    pub fn fitting<'a>(writes: impl Iterator<Item = (&'a Operation, usize)>) -> usize {
        let mut head_bytes = 0;
        let mut entry_bytes = 0;
        let fits = |(operation, bytes): &(&Operation, usize)| {
            entry_bytes += bytes;
            head_bytes += head_len(operation).unwrap_or(MAX_HEAD_BYTES);
            entry_bytes <= MAX_ENTRY_BYTES && head_bytes < MAX_HEAD_BYTES
        };
        writes.take(Self::MAX_WRITES).take_while(fits).count()
    }

    /// Joins writes that are [fitting](Self::fitting), and their entries.
    pub fn join<'a>(
        first: Sequence,
        writes: impl Iterator<Item = (&'a Operation, &'a [u8])> + Clone,
    ) -> (Self, Vec<u8>) {
        let entries: Vec<&[u8]> = writes.clone().map(|(_, entries)| entries).collect();
        let mut series = Self { first, writes: Vec::with_capacity(entries.len()) };
        series.writes.extend(writes.map(|(operation, entries)| (operation.clone(), entries.len() as u32)));
        (series, entries.concat())
    }

    /// Whether it keeps to the limits, and describes exactly this many bytes of entries.
    pub fn is_valid(&self, entry_bytes: usize) -> bool {
        let sizes =
            self.writes.iter().map(|(operation, bytes)| (operation, (*bytes as usize).min(MAX_ENTRY_BYTES + 1)));
        !self.writes.is_empty()
            && self.first.number.checked_add(self.writes.len() as u64).is_some()
            && Self::fitting(sizes.clone()) == self.writes.len()
            && sizes.map(|(_, bytes)| bytes).sum::<usize>() == entry_bytes
    }

    /// The writes of a valid series, each with the place of its entries.
    pub fn parts(&self) -> impl Iterator<Item = (&Operation, Range<usize>)> {
        let mut end = 0;
        self.writes.iter().map(move |(operation, bytes)| (operation, next_range(&mut end, *bytes)))
    }

    /// Like [`Series::parts`], with the position of each write among those of its client.
    pub fn into_parts(self) -> impl Iterator<Item = (Sequence, Operation, Range<usize>)> {
        let mut next = self.first;
        let mut end = 0;
        self.writes.into_iter().map(move |(operation, bytes)| {
            let sequence = next;
            next = Sequence { number: sequence.number + 1, previous: sequence.number, ..sequence };
            (sequence, operation, next_range(&mut end, bytes))
        })
    }
}

const fn next_range(end: &mut usize, bytes: u32) -> Range<usize> {
    let start = *end;
    *end += bytes as usize;
    start..*end
}

/// The most that a write adds to the head, if it may be in a series. A delete may not, because a full disk takes it.
fn head_len(operation: &Operation) -> Option<usize> {
    let append = operation.append().filter(|append| !append.delete)?;
    let put = match operation {
        Operation::Append(_) => 0,
        Operation::Put(_, put) => codec::encoded_len(put),
        _ => return None,
    };
    Some(48 + append.topic.len() + put)
}
