//! The entries of the tables that name deleted messages whose bytes must leave the log's files.
//!
//! The state adds them and never reads them. Each replica removes them from its own tables once it has erased the
//! bytes.

use std::ops::{Range, RangeInclusive};

use sinew_wire::entry::{self, Entries};

use crate::key::{Fields, Reader, Section};
use crate::run::{Location, Run};
use crate::tables::Tables;

/// The key whose value tells the [`batch`] of the last deletion.
pub const LAST: &[u8] = &[Section::LastErasure as u8];

/// Decodes the value of [`LAST`].
pub fn batch(value: &[u8]) -> u64 {
    Reader(value).number()
}

/// The bounds of the keys for messages that were stored by these batches.
pub fn bounds(batches: RangeInclusive<u64>) -> (Vec<u8>, Vec<u8>) {
    let of = |batch: &u64| Fields::section(Section::Erasures).number(*batch);
    (of(batches.start()).to_vec(), of(batches.end()).end().to_vec())
}

/// A deleted message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Erasure {
    /// The block of entries that has it.
    pub block: Location,
    /// The entries before it.
    skip: u32,
    /// Its stream's owner and its number, which tell a message from its dead letters.
    user: [u64; 2],
    /// A dead letter shares the bytes of its original.
    pub is_dead_letter: bool,
}

impl Erasure {
    /// Notes that `batch` has deleted the first message of `run`.
    pub(crate) fn add(run: &Run, owner: u64, batch: u64, tables: &mut dyn Tables) {
        let (user, is_dead_letter) = ([owner, run.first()], run.label.source.is_some());
        tables.replace(&Self { block: run.span.block, skip: run.span.skip, user, is_dead_letter }.key(), &[]);
        tables.replace(LAST, &Fields::default().number(batch));
    }

    /// Its key, which has an empty value. The keys sort by their place in the log.
    pub fn key(&self) -> Vec<u8> {
        let Self { block, skip, user, is_dead_letter } = *self;
        let place = [block.batch, block.offset.into(), block.len.into(), skip.into()];
        Fields::section(Section::Erasures).numbers(place).numbers(user).number(is_dead_letter.into()).to_vec()
    }

    /// Decodes a key from within [`bounds`].
    pub fn decode(key: &[u8]) -> Self {
        let [batch, offset, len, skip, owner, seq, is_dead_letter] =
            Reader::after(&Fields::section(Section::Erasures), key).numbers();
        let block = Location { batch, offset: offset as u32, len: len as u32 };
        Self { block, skip: skip as u32, user: [owner, seq], is_dead_letter: is_dead_letter > 0 }
    }

    /// Whether one of these parts of its block includes it.
    pub fn is_in(&self, parts: &[Range<u32>]) -> bool {
        parts.iter().any(|part| part.contains(&self.skip))
    }

    /// Its id, headers and payload, unless they are all zeros in `block`. The lengths before them must stay, because
    /// they lead to the later entries.
    pub fn remains(&self, block: &[u8]) -> Option<Location> {
        remains_at(self.block, block, entry::prefix_len(block, self.skip as usize))
    }
}

/// The [remains](Erasure::remains) of all entries of a block that are in none of the `used` parts.
pub fn unused_remains(at: Location, block: &[u8], used: &[Range<u32>]) -> Vec<Location> {
    let mut is_used = vec![false; Entries::new(block).count()];
    for part in used {
        is_used.iter_mut().take(part.end as usize).skip(part.start as usize).for_each(|is_used| *is_used = true);
    }

    let (mut remains, mut start) = (Vec::new(), 0);
    for ((_, entry), is_used) in Entries::new(block).zip(is_used) {
        if !is_used {
            remains.extend(remains_at(at, block, start));
        }
        start += entry.encoded_len();
    }
    remains
}

fn remains_at(at: Location, block: &[u8], start: usize) -> Option<Location> {
    let (from, to) = (start + entry::FIXED_LEN, start + entry::prefix_len(&block[start..], 1));
    let remains = || Location { offset: at.offset + from as u32, len: (to - from) as u32, ..at };
    block.get(from..to)?.iter().any(|byte| *byte != 0).then(remains)
}
