//! Keeps large messages from the peers that would close the link on them, such as those of older versions.

use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Features, MAX_HEADERS, MAX_SMALL_HEADERS};

use crate::run::Slice;
use crate::subscriber::Shared;

/// Whether the slice has a message that a peer with `features` can't accept.
#[inline]
pub(crate) fn is_any(slice: &Slice, features: Features, shared: &Shared) -> bool {
    let by_headers =
        slice.run().any_headers && !features.contains(Features::LARGE_HEADERS) && slice.bytes() > MAX_SMALL_HEADERS;
    let by_payload = !features.contains(Features::LARGE_PAYLOADS) && slice.bytes() > shared.small_payload();
    (by_headers || by_payload)
        && Entries::new(slice.block()).any(|(_, entry)| reason(slice, &entry, features, shared).is_some())
}

/// Splits a slice into the parts that the peer accepts, and those to drop for a reason.
pub(crate) fn split(slice: &Slice, features: Features, shared: &Shared) -> Vec<(Slice, Option<DropReason>)> {
    slice.split_by(|entry| reason(slice, entry, features, shared))
}

fn reason(slice: &Slice, entry: &Entry<'_>, features: Features, shared: &Shared) -> Option<DropReason> {
    // The copy of a retained value wraps a whole message, and only has to fit into a frame.
    let wrapping = if slice.run().topic.as_str().starts_with("$retained.") { MAX_HEADERS } else { 0 };
    if entry.payload.len() > shared.small_payload() + wrapping && !features.contains(Features::LARGE_PAYLOADS) {
        Some(DropReason::PayloadTooLarge)
    } else if entry.headers.len() > MAX_SMALL_HEADERS && !features.contains(Features::LARGE_HEADERS) {
        Some(DropReason::HeadersTooLarge)
    } else {
        None
    }
}
