//! Keeps large headers from peers of older versions, which would close the link.

use sinew_core::Batch;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Features, MAX_SMALL_HEADERS};

use crate::run::Slice;

pub(crate) const fn is_large(entry: &Entry<'_>) -> bool {
    entry.headers.len() > MAX_SMALL_HEADERS
}

/// Whether the slice has a message that a peer with `features` can't accept.
#[inline]
pub(crate) fn exceed(slice: &Slice, features: Features) -> bool {
    slice.run().any_headers
        && !features.contains(Features::LARGE_HEADERS)
        && slice.bytes() > MAX_SMALL_HEADERS
        && Entries::new(slice.block()).any(|(_, entry)| is_large(&entry))
}
