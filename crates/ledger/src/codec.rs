//! Reading and writing the binary format. Integers are big-endian, and a list starts with its length in 2 bytes.

use bytes::{BufMut, Bytes};

/// Bytes or a message that no honest operator would send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub &'static str);

pub(crate) const fn require(holds: bool, otherwise: &'static str) -> Result<(), Invalid> {
    if holds { Ok(()) } else { Err(Invalid(otherwise)) }
}

/// A value with a binary encoding.
pub(crate) trait Wire: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(input: &mut Reader) -> Result<Self, Invalid>;
}

pub(crate) fn encode(value: &impl Wire) -> Vec<u8> {
    let mut out = Vec::new();
    value.write(&mut out);
    out
}

pub(crate) fn decode<T: Wire>(bytes: Bytes) -> Result<T, Invalid> {
    let mut input = Reader(bytes);
    let value = T::read(&mut input)?;
    require(input.0.is_empty(), "bytes follow the end").map(|()| value)
}

pub(crate) fn write_list<T: Wire>(items: &[T], out: &mut Vec<u8>) {
    out.put_u16(items.len() as u16);
    items.iter().for_each(|item| item.write(out));
}

pub(crate) struct Reader(Bytes);

impl Reader {
    pub(crate) fn bytes(&mut self, length: usize) -> Result<Bytes, Invalid> {
        require(length <= self.0.len(), "the bytes end too early")?;
        Ok(self.0.split_to(length))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Invalid> {
        let array = *self.0.first_chunk().ok_or(Invalid("the bytes end too early"))?;
        bytes::Buf::advance(&mut self.0, N);
        Ok(array)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Invalid> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Invalid> {
        self.array().map(u16::from_be_bytes)
    }

    /// Refuses the upper half of the range, so that adding to a number cannot overflow.
    pub(crate) fn u32(&mut self) -> Result<u32, Invalid> {
        let number = u32::from_be_bytes(self.array()?);
        require(number <= u32::MAX / 2, "a number is too large").map(|()| number)
    }

    /// Refuses the upper half of the range, like [`Self::u32`].
    pub(crate) fn u64(&mut self) -> Result<u64, Invalid> {
        let number = u64::from_be_bytes(self.array()?);
        require(number <= u64::MAX / 2, "a number is too large").map(|()| number)
    }

    pub(crate) fn optional<T>(&mut self, read: fn(&mut Self) -> Result<T, Invalid>) -> Result<Option<T>, Invalid> {
        match self.u8()? {
            0 => Ok(None),
            1 => read(self).map(Some),
            _ => Err(Invalid("a flag is neither 0 nor 1")),
        }
    }

    pub(crate) fn list<T: Wire>(&mut self, most: usize) -> Result<Vec<T>, Invalid> {
        let length = self.u16()?;
        require(usize::from(length) <= most, "a list is too long")?;
        (0..length).map(|_| T::read(self)).collect()
    }
}
