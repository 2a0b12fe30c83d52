//! The header that every file starts with.

use bytes::{Buf, BufMut, Bytes};
use crc32c::crc32c;

use crate::directory::Handle;
use crate::error::{Result, StoreError};

pub(crate) const LEN: usize = 36;
const SALT_AT: usize = 28;
/// The major and minor version of all files but a state file with tables.
const VERSION: [u16; 2] = [1, 1];
/// A release without tables refuses this version, and so never sees a state without its larger part.
const WITH_TABLES: [u16; 2] = [2, 0];
const VERSION_AT: usize = 8;
/// A realm has one log. The field leaves room for more.
const LOG_NUMBER: u32 = 0;

pub(crate) type Magic = &'static [u8; 8];

/// The log that a file belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Label {
    /// The CRC32C of the realm's name.
    pub realm: u32,
    /// A random number, chosen when the log was created.
    pub log: u64,
}

impl Label {
    /// The label of log `log` in this realm.
    pub fn new(realm: &str, log: u64) -> Self {
        Self { realm: crc32c(realm.as_bytes()), log }
    }
}

pub(crate) fn encode(magic: Magic, label: Label, salt: u32) -> Vec<u8> {
    let mut out = magic.to_vec();
    VERSION.into_iter().for_each(|part| out.put_u16_le(part));
    out.put_u32_le(label.realm);
    out.put_u32_le(LOG_NUMBER);
    out.put_u64_le(label.log);
    out.put_u32_le(salt);
    append_checksum(&mut out, 0);
    out
}

pub(crate) fn decode(magic: Magic, bytes: &[u8], file: &Handle) -> Result<Label> {
    let fields = bytes.get(..LEN).and_then(checked).and_then(|header| header.strip_prefix(magic));
    let mut fields = fields.ok_or_else(|| file.damaged("invalid file header"))?;
    let (major, _minor) = (fields.get_u16_le(), fields.get_u16_le());
    if major != VERSION[0] && major != WITH_TABLES[0] {
        return Err(StoreError::Version(file.name.to_string(), major));
    }
    let (realm, _number) = (fields.get_u32_le(), fields.get_u32_le());
    Ok(Label { realm, log: fields.get_u64_le() })
}

/// Changes the version in the header that `file` starts with.
pub(crate) fn mark_with_tables(file: &mut [u8]) {
    file[VERSION_AT..][..4].copy_from_slice(WITH_TABLES.map(u16::to_le_bytes).as_flattened());
    let checksum = crc32c(&file[..LEN - 4]);
    file[LEN - 4..LEN].copy_from_slice(&checksum.to_le_bytes());
}

/// Whether a valid header has the version of [`mark_with_tables`].
pub(crate) fn is_with_tables(file: &[u8]) -> bool {
    file[VERSION_AT..].starts_with(&WITH_TABLES[0].to_le_bytes())
}

/// The salt, unchecked, so that records after a damaged header can still be salvaged.
pub(crate) fn salt(bytes: &[u8]) -> u32 {
    bytes.get(SALT_AT..LEN).map_or(0, |mut field| field.get_u32_le())
}

/// Appends the checksum of `out[from..]`.
pub(crate) fn append_checksum(out: &mut Vec<u8>, from: usize) {
    out.put_u32_le(crc32c(&out[from..]));
}

/// The bytes before a trailing checksum, if it matches.
pub(crate) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (body, checksum) = bytes.split_last_chunk()?;
    (crc32c(body) == u32::from_le_bytes(*checksum)).then_some(body)
}

/// Encodes a file that consists of a header, 64-bit numbers, other bytes and a checksum.
pub(crate) fn encode_file(magic: Magic, label: Label, numbers: &[u64], rest: &[u8]) -> Vec<u8> {
    let mut out = encode(magic, label, 0);
    out.reserve(numbers.len() * 8 + rest.len() + 4);
    numbers.iter().for_each(|number| out.put_u64_le(*number));
    out.put_slice(rest);
    append_checksum(&mut out, LEN);
    out
}

/// The inverse of [`encode_file`].
pub(crate) fn decode_file<const N: usize>(
    magic: Magic,
    bytes: &Bytes,
    file: &Handle,
) -> Result<(Label, [u64; N], Bytes)> {
    let label = decode(magic, bytes, file)?;
    let body = checked(&bytes[LEN..]).filter(|body| body.len() >= N * 8);
    let mut body = body.ok_or_else(|| file.damaged("checksum mismatch"))?;
    let numbers = std::array::from_fn(|_| body.get_u64_le());
    Ok((label, numbers, bytes.slice_ref(body)))
}
