//! Writes the fields of packets.

use bytes::{BufMut, BytesMut};

use crate::error::Reason;
use crate::packet::Version;

/// The largest variable byte integer, which limits the length of a packet.
pub(crate) const MAX_VARINT: usize = (1 << 28) - 1;

pub(crate) const fn varint_len(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

#[inline]
pub(crate) fn varint(mut value: usize, out: &mut BytesMut) {
    while value >= 0x80 {
        out.extend_from_slice(&[value as u8 | 0x80]);
        value >>= 7;
    }
    out.extend_from_slice(&[value as u8]);
}

/// Writes bytes after their length. The limits on names and headers keep them below 64 KiB.
#[inline]
pub(crate) fn binary(bytes: &[u8], out: &mut BytesMut) {
    out.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Whether a receiver may close its connection because of this character in a string. libmosquitto does.
pub(crate) fn is_disallowed(character: char) -> bool {
    let is_noncharacter = matches!(character, '\u{fdd0}'..='\u{fdef}') || u32::from(character) & 0xfffe == 0xfffe;
    character.is_control() || is_noncharacter
}

/// Writes any bytes as a string of the same length, with spaces in place of what a client might reject.
pub(crate) fn text(bytes: &[u8], out: &mut BytesMut) {
    out.put_u16(bytes.len() as u16);
    if bytes.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        return out.put_slice(bytes);
    }
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match is_disallowed(character) {
                true => out.put_bytes(b' ', character.len_utf8()),
                false => out.put_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        out.put_bytes(b' ', chunk.invalid().len());
    }
}

/// Writes a packet whose body is `head`, the properties (MQTT 5 only) and `tail`.
pub(crate) fn packet(first: u8, version: Version, [head, properties, tail]: [&[u8]; 3], out: &mut BytesMut) {
    out.put_u8(first);
    varint(head.len() + properties_len(version, properties.len()) + tail.len(), out);
    out.put_slice(head);
    if version == Version::V5 {
        varint(properties.len(), out);
        out.put_slice(properties);
    }
    out.put_slice(tail);
}

/// The bytes that properties of this length take in a packet.
pub(crate) const fn properties_len(version: Version, len: usize) -> usize {
    match version {
        Version::V3 => 0,
        Version::V5 => varint_len(len) + len,
    }
}

/// Writes a PUBACK, PUBREC, PUBREL or PUBCOMP. MQTT 3.1.1 cannot express a reason.
#[inline]
pub(crate) fn ack(first: u8, version: Version, id: u16, reason: Reason, out: &mut BytesMut) {
    let [high, low] = id.to_be_bytes();
    if reason == Reason::Success || version == Version::V3 {
        out.extend_from_slice(&[first, 2, high, low]);
    } else {
        out.extend_from_slice(&[first, 4, high, low, reason as u8, 0]);
    }
}
