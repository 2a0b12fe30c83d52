//! A few kilobytes of sorted entries: the unit in which tables are compressed, checked and cached.

use bytes::{Buf, BufMut};
use crc32c::crc32c_append;
use smallvec::SmallVec;

/// The length and the checksum before each stored block.
pub(super) const FRAME_LEN: usize = 8;
/// A block ends with the entry that brings it to this size.
const TARGET_BYTES: usize = 4 << 10;
/// No valid block is larger, stored or not.
pub(super) const MAX_BYTES: usize = 1 << 20;

/// A key and its value. An entry without a value is a *tombstone*, which hides the key in older layers.
pub(super) type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// Collects the entries of a block.
#[derive(Debug, Default)]
pub(super) struct Draft {
    data: Vec<u8>,
    last: usize,
    pub(super) entries: usize,
}

impl Draft {
    pub(super) fn push(&mut self, (key, value): Entry<'_>) {
        let short = |len: usize| u16::try_from(len).expect("keys and values are a few kilobytes at most");
        (self.last, self.entries) = (self.data.len(), self.entries + 1);
        self.data.put_u16_le(short(key.len()));
        self.data.put_u16_le(value.map_or(0, |value| short(value.len() + 1)));
        self.data.put_slice(key);
        self.data.put_slice(value.unwrap_or_default());
    }

    /// With fewer than two entries per block, the levels of a file would never end in one root.
    pub(super) const fn is_full(&self) -> bool {
        self.data.len() >= TARGET_BYTES && self.entries > 1
    }

    /// Appends the stored form to `out`, starts anew, and returns the last key.
    pub(super) fn finish(&mut self, seed: u32, out: &mut Vec<u8>) -> Vec<u8> {
        let packed = lz4_flex::compress_prepend_size(&self.data);
        out.put_u32_le(packed.len() as u32);
        out.put_u32_le(crc32c_append(seed, &packed));
        out.put_slice(&packed);
        let last_key = entry_at(&self.data, self.last).0.to_vec();
        self.data.clear();
        self.entries = 0;
        last_key
    }
}

/// The length of the stored block that `bytes` starts with, according to its frame.
pub(super) fn stored_len(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|len| FRAME_LEN + u32::from_le_bytes(*len) as usize)
}

/// Whether `stored` is exactly one block with the right checksum.
pub(super) fn is_intact(stored: &[u8], seed: u32) -> bool {
    stored_len(stored) == Some(stored.len()) && (&stored[4..]).get_u32_le() == crc32c_append(seed, &stored[FRAME_LEN..])
}

/// A block that was read.
#[derive(Debug)]
pub(super) struct Block {
    data: Vec<u8>,
    /// What all its keys start with.
    prefix: SmallVec<[u8; 32]>,
    slots: Vec<Slot>,
}

/// Lets a search pass an entry without reading it. Most of a search's time goes to misses in the processor's cache.
#[derive(Debug)]
struct Slot {
    start: u32,
    head: u32,
}

/// The first bytes of a key after the prefix. It sorts as the key does, but keys may share it.
pub(super) fn head(rest: &[u8]) -> u32 {
    let padded = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
    u32::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(padded))
}

impl Block {
    /// `stored` must be intact. The result has at least one entry.
    pub(super) fn decode(stored: &[u8]) -> Option<Self> {
        let (len, packed) = lz4_flex::block::uncompressed_size(&stored[FRAME_LEN..]).ok()?;
        let data = lz4_flex::decompress(packed, Some(len).filter(|len| *len <= MAX_BYTES)?).ok()?;
        let (mut slots, mut at) = (Vec::with_capacity(32), 0);
        while at < data.len() {
            slots.push(Slot { start: at as u32, head: 0 });
            let (key, value) = lengths(data.get(at..at + 4)?);
            at += 4 + key + value.saturating_sub(1);
        }
        let key = |slot: &Slot| entry_at(&data, slot.start as usize).0;
        let (first, last) = (key(slots.first().filter(|_| at == data.len())?), key(slots.last()?));
        let prefix: SmallVec<_> = first.iter().zip(last).map_while(|(a, b)| (a == b).then_some(*a)).collect();
        for slot in &mut slots {
            slot.head = head(key(slot).get(prefix.len()..)?);
        }
        Some(Self { data, prefix, slots })
    }

    pub(super) const fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn entry(&self, position: usize) -> Entry<'_> {
        entry_at(&self.data, self.slots[position].start as usize)
    }

    /// The number of keys below `key`.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        let Some(head) = key.strip_prefix(&*self.prefix).map(head) else {
            return if key < &*self.prefix { 0 } else { self.len() };
        };
        let is_below = |slot: &Slot| entry_at(&self.data, slot.start as usize).0 < key;
        self.slots.partition_point(|slot| slot.head < head || (slot.head == head && is_below(slot)))
    }

    /// The memory that it takes in the cache.
    pub(super) fn weight(&self) -> usize {
        self.data.capacity() + self.prefix.len() + size_of::<Slot>() * self.slots.capacity() + 512
    }
}

fn lengths(head: &[u8]) -> (usize, usize) {
    (u16::from_le_bytes([head[0], head[1]]).into(), u16::from_le_bytes([head[2], head[3]]).into())
}

fn entry_at(data: &[u8], start: usize) -> Entry<'_> {
    let (key_len, value_len) = lengths(&data[start..start + 4]);
    let (key, rest) = data[start + 4..].split_at(key_len);
    (key, value_len.checked_sub(1).map(|len| &rest[..len]))
}
