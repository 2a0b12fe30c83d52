//! The only module that uses bincode.
//!
//! bincode 2.0.1 is unmaintained (RUSTSEC-2025-0141). So it is confined to these functions, decodes under a hard size
//! limit and is fuzzed. Golden tests pin its output, so that it can be replaced without other changes.
//!
//! Control frames use it through [`crate::Control::decode`]. Other crates pass their own serde types to [`encode`] and
//! [`decode`]. Integers have a fixed size and are little endian, and an enum is encoded by its variant's index.

use bincode::config::{Configuration, Fixint, LittleEndian};
use bincode::de::read::{Reader, SliceReader};
use bincode::de::{BorrowDecode, Decoder, DecoderImpl};
use bincode::serde::BorrowCompat;
use bytes::{BufMut, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{DecodeError, Limit, MAX_CONTROL};

/// Maximum input of [`decode`]: 512 KiB. Callers apply their own, tighter limits to untrusted input.
pub const MAX_BYTES: usize = 512 << 10;

/// The limit bounds the sum of all length fields in a value, and is checked before allocation.
const CONFIG: Configuration<LittleEndian, Fixint, bincode::config::Limit<MAX_BYTES>> =
    bincode::config::standard().with_fixed_int_encoding().with_limit();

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
    bincode::serde::encode_into_std_write(value, out, CONFIG)
        .expect("bincode supports our types, and writing to memory cannot fail")
}

/// Decodes a value that takes all of `bytes`.
///
/// Fails on more than [`MAX_BYTES`], on malformed input and on trailing bytes. Before any allocation, length fields are
/// checked against the input size, rounded up to 16 KiB, 64 KiB or 512 KiB.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_start(bytes).and_then(whole)
}

/// Like [`decode`], but skips the fields that a later release has appended to the value.
pub fn decode_extensible<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_start(bytes).map(|(value, _)| value)
}

fn decode_start<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    let limit = [MAX_CONTROL, 64 << 10, MAX_BYTES].into_iter().find(|limit| bytes.len() <= *limit);
    let limit = limit.ok_or_else(|| DecodeError::too_large(Limit::FrameBytes, bytes.len(), MAX_BYTES))?;

    decode_within(bytes, limit)
}

/// Decodes the body of a control or mesh frame.
pub(crate) fn decode_control<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    decode_within(body, MAX_CONTROL).and_then(whole)
}

/// Returns the value, and how many bytes follow it.
fn decode_within<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<(T, usize), DecodeError> {
    // bincode's limit is part of the decoder's type, so each limit would compile all of `T`'s decoding again. Using up
    // the difference has the same effect.
    let mut decoder = DecoderImpl::new(SliceReader::new(bytes), CONFIG, ());
    decoder.claim_bytes_read(MAX_BYTES - limit).map_err(malformed)?;

    let BorrowCompat(value) = BorrowCompat::<T>::borrow_decode(&mut decoder).map_err(malformed)?;
    Ok((value, count_rest(decoder.reader())))
}

fn whole<T>((value, extra): (T, usize)) -> Result<T, DecodeError> {
    if extra == 0 { Ok(value) } else { Err(DecodeError::Trailing(extra)) }
}

/// The reader does not tell its length.
fn count_rest(reader: &mut SliceReader<'_>) -> usize {
    (1..=usize::MAX).take_while(|len| reader.peek_read(*len).is_some()).count()
}

fn malformed(error: bincode::error::DecodeError) -> DecodeError {
    DecodeError::Control(error.to_string())
}
