//! The only module that uses bincode.
//!
//! bincode 2.0.1 is unmaintained (RUSTSEC-2025-0141). So it is confined to these functions, decodes under a hard size
//! limit and is fuzzed. Golden tests pin its output, so that it can be replaced without other changes.
//!
//! Control frames use it through [`crate::Control::decode`]. Other crates pass their own serde types to [`encode`] and
//! [`decode`]. Integers have a fixed size and are little endian, and an enum is encoded by its variant's index.

use bincode::config::{Configuration, Fixint, LittleEndian};
use bytes::{BufMut, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{DecodeError, Limit, MAX_CONTROL};

/// Maximum input of [`decode`]: 512 KiB. Callers apply their own, tighter limits to untrusted input.
pub const MAX_BYTES: usize = 512 << 10;

/// `LIMIT` bounds the sum of all length fields in a value, and is checked before allocation.
const fn config<const LIMIT: usize>() -> Configuration<LittleEndian, Fixint, bincode::config::Limit<LIMIT>> {
    bincode::config::standard().with_fixed_int_encoding().with_limit::<LIMIT>()
}

/// Encodes a value.
///
/// # Panics
///
/// If the type uses something that bincode lacks, such as a sequence of unknown length or serde's `flatten`.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    write(value, &mut out);
    out
}

/// The length of [`encode`]'s output, computed without allocating.
pub(crate) fn encoded_len<T: Serialize>(value: &T) -> usize {
    write(value, &mut std::io::sink())
}

pub(crate) fn encode_into<T: Serialize>(value: &T, out: &mut BytesMut) {
    write(value, &mut out.writer());
}

fn write<T: Serialize>(value: &T, out: &mut impl std::io::Write) -> usize {
    bincode::serde::encode_into_std_write(value, out, config::<MAX_BYTES>())
        .expect("bincode supports our types, and writing to memory cannot fail")
}

/// Decodes a value that takes all of `bytes`.
///
/// Fails on more than [`MAX_BYTES`], on malformed input and on trailing bytes. Before any allocation, length fields are
/// checked against the input size, rounded up to 16 KiB, 64 KiB or 512 KiB.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    const MIDDLE: usize = 64 << 10;
    if bytes.len() <= MAX_CONTROL {
        decode_within::<T, MAX_CONTROL>(bytes)
    } else if bytes.len() <= MIDDLE {
        decode_within::<T, MIDDLE>(bytes)
    } else if bytes.len() <= MAX_BYTES {
        decode_within::<T, MAX_BYTES>(bytes)
    } else {
        Err(DecodeError::too_large(Limit::FrameBytes, bytes.len(), MAX_BYTES))
    }
}

/// Decodes the body of a control or mesh frame.
pub(crate) fn decode_control<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    decode_within::<T, MAX_CONTROL>(body)
}

fn decode_within<T: DeserializeOwned, const LIMIT: usize>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, read) =
        bincode::serde::decode_from_slice(bytes, config::<LIMIT>()).map_err(|e| DecodeError::Control(e.to_string()))?;
    match bytes.len() - read {
        0 => Ok(value),
        extra => Err(DecodeError::Trailing(extra)),
    }
}
