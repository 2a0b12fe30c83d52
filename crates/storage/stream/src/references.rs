//! The entries of the tables that say which bytes of the log are in use. They sort by their place in the log.

use std::ops::{Range, RangeInclusive};

use crate::key::{Fields, Reader, Section};
use crate::run::{Location, Run};

/// The key that keeps `block` for a user, such as the run of a stream. It has an empty value.
pub fn key(block: Location, user: [u64; 2]) -> impl std::ops::Deref<Target = [u8]> {
    let numbers = [block.batch, block.offset.into(), block.len.into(), user[0], user[1]];
    Fields::build(|key| key.put_section(Section::References).put_numbers(numbers))
}

/// The bounds of the keys for these batches.
pub fn bounds(batches: RangeInclusive<u64>) -> (Vec<u8>, Vec<u8>) {
    let of = |batch: &u64| Fields::section(Section::References).number(*batch);
    (of(batches.start()).to_vec(), of(batches.end()).end().to_vec())
}

/// The bounds of the keys that keep this block.
pub fn bounds_of(block: Location) -> (Vec<u8>, Vec<u8>) {
    let prefix = Fields::section(Section::References).numbers([block.batch, block.offset.into(), block.len.into()]);
    (prefix.to_vec(), prefix.end().to_vec())
}

/// The key of the run that has this reference.
pub fn run_key(reference: &[u8]) -> Vec<u8> {
    let [_, _, _, owner, last] = Reader::after(&Fields::section(Section::References), reference).numbers();
    Fields::of(Section::Runs, owner).number(last).to_vec()
}

/// The entries of its block that a run has, given the value of [`run_key`].
pub fn entries(run: &[u8]) -> Range<u32> {
    let span = Run::decode(0, run).span;
    span.skip..span.skip + span.messages
}

/// Whether a run has all entries of its block, given the value of [`run_key`].
pub fn is_whole(run: &[u8]) -> bool {
    let span = Run::decode(0, run).span;
    span.messages == span.entries
}

/// The block that a key keeps, if it is a reference.
pub fn location(key: &[u8]) -> Option<Location> {
    let [batch, offset, len] = Reader(key.strip_prefix(&[Section::References as u8])?).numbers();
    Some(Location { batch, offset: offset as u32, len: len as u32 })
}
