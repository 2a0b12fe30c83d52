//! The entries of the tables that say which bytes of the log are in use. They sort by their place in the log.

use std::ops::RangeInclusive;

use crate::key::{Fields, Reader, Section};
use crate::run::Location;

/// The key that keeps `block` for a user, such as the run of a stream. It has an empty value.
pub fn key(block: Location, user: [u64; 2]) -> impl std::ops::Deref<Target = [u8]> {
    Fields::section(Section::References).numbers([block.batch, block.offset.into(), block.len.into()]).numbers(user)
}

/// The bounds of the keys for these batches.
pub fn bounds(batches: RangeInclusive<u64>) -> (Vec<u8>, Vec<u8>) {
    let of = |batch: &u64| Fields::section(Section::References).number(*batch);
    (of(batches.start()).to_vec(), of(batches.end()).end().to_vec())
}

/// The block that a key keeps, if it is a reference.
pub fn location(key: &[u8]) -> Option<Location> {
    let [batch, offset, len] = Reader(key.strip_prefix(&[Section::References as u8])?).numbers();
    Some(Location { batch, offset: offset as u32, len: len as u32 })
}
