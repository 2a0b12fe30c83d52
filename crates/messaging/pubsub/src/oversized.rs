//! Keeps large messages from the clients that have not announced that they accept them.

use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Features, MAX_SMALL_HEADERS};

use crate::run::Slice;
use crate::subscriber::Shared;

/// Whether the slice has a message that a client with `features` can't accept.
#[inline]
pub(crate) fn is_any(slice: &Slice, features: Features, shared: &Shared) -> bool {
    let by_headers =
        slice.run().any_headers && !features.contains(Features::LARGE_HEADERS) && slice.bytes() > MAX_SMALL_HEADERS;
    let by_payload = !features.contains(Features::LARGE_PAYLOADS) && slice.bytes() > shared.small_payload();
    (by_headers || by_payload)
        && Entries::new(slice.block()).any(|(_, entry)| reason(&entry, features, shared).is_some())
}

/// Splits a slice into the parts that the client accepts, and those to drop for a reason.
pub(crate) fn split(slice: &Slice, features: Features, shared: &Shared) -> Vec<(Slice, Option<DropReason>)> {
    slice.split_by(|entry| reason(entry, features, shared))
}

fn reason(entry: &Entry<'_>, features: Features, shared: &Shared) -> Option<DropReason> {
    if entry.payload.len() > shared.small_payload() && !features.contains(Features::LARGE_PAYLOADS) {
        Some(DropReason::PayloadTooLarge)
    } else if entry.headers.len() > MAX_SMALL_HEADERS && !features.contains(Features::LARGE_HEADERS) {
        Some(DropReason::HeadersTooLarge)
    } else {
        None
    }
}
