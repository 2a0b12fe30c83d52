//! Numbers and byte strings, as messages and the state file lay them out.

use bytes::{Buf, BufMut, Bytes};

pub(super) fn put_numbers(numbers: &[u64], out: &mut Vec<u8>) {
    numbers.iter().for_each(|number| out.put_u64_le(*number));
}

pub(super) fn take_numbers<const N: usize>(bytes: &mut impl Buf) -> Option<[u64; N]> {
    (bytes.remaining() >= N * 8).then(|| std::array::from_fn(|_| bytes.get_u64_le()))
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(super) fn take_bytes(bytes: &mut Bytes) -> Option<Bytes> {
    let len = bytes.try_get_u32_le().ok()? as usize;
    (len <= bytes.len()).then(|| bytes.split_to(len))
}
