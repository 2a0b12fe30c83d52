//! Some changes with neighbouring keys, in one buffer. So a change needs no allocation of its own.

use std::cmp::Ordering;

use smallvec::SmallVec;

use super::block::{Entry, head};

/// A sheet is split at either limit.
const MAX_SLOTS: usize = 64;
const MAX_BYTES: usize = 8 << 10;

/// Where a change is in the buffer. Its value follows its key.
#[derive(Debug, Clone, Copy)]
struct Slot {
    start: u32,
    key_len: u16,
    value_len: u16,
    has_value: bool,
    /// No older layer has a value for the key, so removing it needs no tombstone.
    is_new: bool,
}

impl Slot {
    fn len(self) -> usize {
        usize::from(self.key_len) + usize::from(self.value_len)
    }

    fn bytes(self, data: &[u8]) -> &[u8] {
        &data[self.start as usize..][..self.len()]
    }

    fn key(self, data: &[u8]) -> &[u8] {
        &data[self.start as usize..][..usize::from(self.key_len)]
    }
}

#[derive(Debug, Default)]
pub(super) struct Sheet {
    /// The keys below this one belong to earlier sheets.
    pub(super) floor: SmallVec<[u8; 40]>,
    /// Sorted by key.
    slots: Vec<Slot>,
    /// What all keys start with.
    prefix: SmallVec<[u8; 32]>,
    /// The [`head`] of each slot's key. Reading the key itself would miss the processor's cache.
    heads: SmallVec<[u32; MAX_SLOTS]>,
    data: Vec<u8>,
    /// The bytes of `data` that belong to no slot any more.
    unused: usize,
    /// The position after the latest new key.
    next: usize,
    /// Whether that key has directly followed the one before it.
    ascends: bool,
}

impl Sheet {
    pub(super) const fn len(&self) -> usize {
        self.slots.len()
    }

    /// The memory that it takes.
    pub(super) fn weight(&self) -> usize {
        let keys = self.floor.len() + self.prefix.len();
        size_of::<Self>() + keys + self.data.capacity() + self.slots.capacity() * size_of::<Slot>()
    }

    pub(super) fn entry(&self, position: usize) -> Entry<'_> {
        let slot = self.slots[position];
        let (key, value) = slot.bytes(&self.data).split_at(slot.key_len.into());
        (key, slot.has_value.then_some(value))
    }

    /// The position of a key, or else where it belongs.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(head) = key.strip_prefix(self.prefix.as_slice()).map(head) else {
            return Err(if key < self.prefix.as_slice() { 0 } else { self.len() });
        };

        let heads = self.heads.as_slice();
        let end = heads.partition_point(|other| *other <= head);
        let Some(last) = end.checked_sub(1).filter(|last| heads[*last] == head) else { return Err(end) };

        // The runs of one topic share their head, and a new one follows them all.
        match self.slots[last].key(&self.data).cmp(key) {
            Ordering::Less => Err(end),
            Ordering::Equal => Ok(last),
            Ordering::Greater => {
                let start = heads[..last].partition_point(|other| *other < head);
                let found = self.slots[start..last].binary_search_by(|slot| slot.key(&self.data).cmp(key));
                found.map(|at| start + at).map_err(|at| start + at)
            }
        }
    }

    /// Makes the prefix as long as it can be. The sheet must have a key.
    fn renew_heads(&mut self) {
        let first = self.slots[0].key(&self.data);
        let last = self.slots[self.len() - 1].key(&self.data);
        let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        if shared == self.prefix.len() && self.heads.len() == self.len() {
            return;
        }

        self.prefix = SmallVec::from_slice(&first[..shared]);
        self.heads.clear();
        self.heads.extend(self.slots.iter().map(|slot| head(&slot.key(&self.data)[shared..])));
    }

    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        match self.search(key) {
            Ok(position) => self.replace(position, key, value),
            Err(position) => {
                let slot = self.append(key, value, is_new);
                self.slots.insert(position, slot);
                match key.strip_prefix(self.prefix.as_slice()) {
                    Some(rest) if self.len() > 1 => self.heads.insert(position, head(rest)),
                    _ => self.renew_heads(),
                }

                self.ascends = position == self.next;
                self.next = position + 1;
            }
        }
    }

    fn replace(&mut self, position: usize, key: &[u8], value: Option<&[u8]>) {
        let old = self.slots[position];
        if let Some(value) = value.filter(|value| old.has_value && value.len() == usize::from(old.value_len)) {
            self.data[old.start as usize + key.len()..][..value.len()].copy_from_slice(value);
            return;
        }

        if value.is_none() && old.is_new {
            self.slots.remove(position);
            self.heads.remove(position);
            self.next -= usize::from(position < self.next);
        } else {
            self.slots[position] = self.append(key, value, old.is_new);
        }

        self.unused += old.len();
        if self.unused > self.data.len() / 2 {
            self.repack(self.data.len());
        }
    }

    fn append(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) -> Slot {
        let short = |bytes: &[u8]| u16::try_from(bytes.len()).expect("keys and values are a few kilobytes at most");
        let start = self.data.len() as u32;
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value.unwrap_or_default());

        Slot { start, key_len: short(key), value_len: value.map_or(0, short), has_value: value.is_some(), is_new }
    }

    fn repack(&mut self, capacity: usize) {
        self.data = gather(&mut self.slots, &self.data, capacity);
        self.unused = 0;
    }

    pub(super) const fn is_full(&self) -> bool {
        self.len() >= MAX_SLOTS || (self.len() > 1 && self.data.len() - self.unused >= MAX_BYTES)
    }

    /// Moves the later keys of a full sheet to a new one.
    pub(super) fn split(&mut self) -> Self {
        // Ascending keys leave full sheets behind, and go on in the new one.
        let half = self.len() / 2;
        let cut = if self.ascends { self.next.saturating_sub(1).clamp(half, self.len() - 1) } else { half };
        let used = self.data.len() - self.unused;

        let mut slots = Vec::with_capacity(MAX_SLOTS);
        slots.extend(self.slots.drain(cut..));
        let data = gather(&mut slots, &self.data, used + used / 16);

        self.unused += data.len();
        if self.unused > used / 8 {
            self.repack(used + used / 16);
        }

        self.heads.truncate(cut);
        self.renew_heads();

        let floor = SmallVec::from_slice(slots[0].key(&data));
        let next = self.next.saturating_sub(cut);
        let mut later = Self { floor, slots, data, next, ascends: self.ascends, ..Self::default() };
        later.renew_heads();
        later
    }
}

/// Copies the bytes of these slots to a new buffer, and points them there.
fn gather(slots: &mut [Slot], old: &[u8], capacity: usize) -> Vec<u8> {
    let mut data = Vec::with_capacity(capacity);
    for slot in slots {
        let start = data.len() as u32;
        data.extend_from_slice(slot.bytes(old));
        slot.start = start;
    }
    data
}
