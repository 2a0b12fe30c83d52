//! Splits input into packets, and reads their fields.

use sinew_wire::Limit;

use crate::error::Violation;
use crate::packet::Qos;

/// A complete packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packet<'a> {
    /// The type and the flags.
    pub(crate) first: u8,
    pub(crate) body: Reader<'a>,
    /// Its length in bytes, with the fixed header.
    pub(crate) len: usize,
}

impl<'a> Packet<'a> {
    /// The packet at the start of `input`, or `None` if it is incomplete. The fixed header suffices to refuse one that
    /// exceeds `max_len`.
    #[inline]
    pub(crate) fn split(input: &'a [u8], max_len: usize) -> Result<Option<Self>, Violation> {
        let Some((&first, rest)) = input.split_first() else { return Ok(None) };
        let Some((remaining, digits)) = varint(rest)? else { return Ok(None) };
        let len = 1 + digits + remaining as usize;
        if len > max_len {
            return Err(Violation::too_large(Limit::FrameBytes, max_len));
        }
        Ok(input.get(1 + digits..len).map(|body| Self { first, body: Reader(body), len }))
    }
}

/// A variable byte integer and its length, or `None` if it is incomplete.
#[inline]
fn varint(bytes: &[u8]) -> Result<Option<(u32, usize)>, Violation> {
    let mut value = 0;
    for index in 0..4 {
        let Some(byte) = bytes.get(index) else { return Ok(None) };
        value |= u32::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
        }
    }
    Err(Violation::malformed("a variable byte integer is longer than four bytes"))
}

/// The QoS in the two lowest bits.
#[inline]
pub(crate) fn qos(bits: u8) -> Result<Qos, Violation> {
    match bits & 3 {
        0 => Ok(Qos::Zero),
        1 => Ok(Qos::One),
        2 => Ok(Qos::Two),
        _ => Err(Violation::malformed("QoS 3 does not exist")),
    }
}

/// Checks the rules for every MQTT string.
pub(crate) fn text(bytes: &[u8]) -> Result<&str, Violation> {
    let valid = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    valid.ok_or_else(|| Violation::malformed("a string is not UTF-8 or contains a null character"))
}

fn truncated() -> Violation {
    Violation::malformed("a packet ends inside a field")
}

/// The unread part of a packet.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], Violation> {
        self.0.split_off(..len).ok_or_else(truncated)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        let (field, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*field)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, Violation> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, Violation> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Violation> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u32, Violation> {
        let (value, len) = varint(self.0)?.ok_or_else(truncated)?;
        self.take(len).map(|_| value)
    }

    #[inline]
    pub(crate) fn binary(&mut self) -> Result<&'a [u8], Violation> {
        let len = self.u16()?;
        self.take(len.into())
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, Violation> {
        text(self.binary()?)
    }

    #[inline]
    pub(crate) fn packet_id(&mut self) -> Result<u16, Violation> {
        match self.u16()? {
            0 => Err(Violation::protocol("a packet identifier is 0")),
            id => Ok(id),
        }
    }

    /// Fails if bytes are left.
    #[inline]
    pub(crate) fn finish(self) -> Result<(), Violation> {
        if self.is_empty() { Ok(()) } else { Err(Violation::malformed("a packet has bytes after its last field")) }
    }
}
