//! Optional lz4 compression of the entries of a run.
//!
//! Only the publisher's SDK packs. A node unpacks the entries to validate them and keeps both forms. Subscribers that
//! support compression get the packed form.

use crate::{DecodeError, FrameLimits, Limit};

/// Runs with fewer entry bytes are not worth packing.
pub const MIN_BYTES: usize = 1 << 10;

/// One byte of lz4 data expands to at most 255 bytes.
const MAX_EXPANSION: usize = 255;

/// Packs a block of entries, or `None` when it is small or does not shrink by at least an eighth.
pub fn pack(entries: &[u8]) -> Option<Vec<u8>> {
    if entries.len() < MIN_BYTES {
        return None;
    }
    let packed = lz4_flex::block::compress(entries);
    (packed.len() <= entries.len() - entries.len() / 8).then_some(packed)
}

/// Unpacks entries that must come out at exactly `entries_len` bytes.
///
/// Before allocating, checks that `entries_len` is within `limits` and that `packed` is long enough to produce that
/// many bytes. Unpacking never writes more than `entries_len` bytes.
pub fn unpack(packed: &[u8], entries_len: u32, limits: &FrameLimits) -> Result<Vec<u8>, DecodeError> {
    let len = entries_len as usize;
    if len > limits.run {
        return Err(DecodeError::too_large(Limit::FrameBytes, len, limits.run));
    }
    if len > packed.len().saturating_mul(MAX_EXPANSION) {
        return Err(DecodeError::invalid("packed entries", "are too short for the announced length"));
    }
    let mut out = vec![0; len];
    match lz4_flex::block::decompress_into(packed, &mut out) {
        Ok(written) if written == len => Ok(out),
        Ok(_) => Err(DecodeError::invalid("packed entries", "are shorter than announced")),
        Err(_) => Err(DecodeError::invalid("packed entries", "are not valid lz4 of the announced length")),
    }
}
