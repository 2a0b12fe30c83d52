//! Converts messages, arguments and results together with their headers.

use bytes::BytesMut;

use super::error::ArrayError;
use super::payload::Payload;
use crate::entry::{Entries, Entry};
use crate::{Headers, Mark, encode_header};

/// Whether these encoded headers have the mark [`Mark::Arrays`].
#[inline]
pub fn is_marked(headers: &[u8]) -> bool {
    headers.len() >= Mark::Arrays.encoded().len() && Mark::of(Headers::unchecked(headers)) == Some(Mark::Arrays)
}

/// Whether a block of entries has a message with arrays.
pub fn any_in(block: &[u8]) -> bool {
    Entries::new(block).any(|(_, entry)| is_marked(entry.headers))
}

/// These headers with the mark `form` in place of [`Mark::Arrays`]. They do not grow.
pub fn headers_of_json(headers: &[u8], form: Option<Mark>) -> BytesMut {
    let mut changed = BytesMut::new();
    for (key, value) in Headers::unchecked(headers).iter().filter(|(key, _)| *key != Mark::HEADER) {
        let _fitted_before = encode_header(key, value, &mut changed);
    }

    changed.extend_from_slice(form.map_or(&[], Mark::encoded));
    changed
}

/// The headers and the payload for a reader of JSON. The payload has at most `limit` bytes.
pub fn value_as_json(headers: &[u8], payload: &[u8], limit: usize) -> Result<(BytesMut, Vec<u8>), ArrayError> {
    let payload = Payload::parse(payload)?;
    Ok((headers_of_json(headers, payload.form()), payload.to_json(limit)?))
}

/// Appends a message as a reader of JSON gets it: converted if it has arrays, and otherwise unchanged. After an error,
/// nothing is appended.
pub fn entry_as_json(entry: &Entry<'_>, limit: usize, out: &mut BytesMut) -> Result<(), ArrayError> {
    if is_marked(entry.headers) {
        let (headers, payload) = value_as_json(entry.headers, entry.payload, limit)?;
        Entry { id: entry.id, headers: &headers, payload: &payload }.encode(out);
    } else {
        entry.encode(out);
    }
    Ok(())
}

/// As [`entry_as_json`] for a block. The limit applies to all of its converted payloads together.
pub fn entries_as_json(block: &[u8], limit: usize) -> Result<BytesMut, ArrayError> {
    let mut out = BytesMut::new();
    let mut left = limit;
    for (_, entry) in Entries::new(block) {
        let before = out.len();
        entry_as_json(&entry, left, &mut out).map_err(|error| match error {
            ArrayError::TooLarge { .. } => ArrayError::TooLarge { limit },
            other => other,
        })?;

        if is_marked(entry.headers) {
            left = left.saturating_sub(out.len() - before);
        }
    }
    Ok(out)
}
