//! The changes that are not in a file yet.

use std::collections::btree_map::{self, BTreeMap};
use std::ops::Bound;

use smallvec::SmallVec;

use super::block::Entry;

/// Most keys fit, which saves a pointer to follow in each comparison.
type Key = SmallVec<[u8; 24]>;

/// The memory of an entry apart from its bytes, with the unused room in the tree's nodes.
const OVERHEAD: usize = 112;

#[derive(Debug)]
struct Change {
    value: Option<Box<[u8]>>,
    /// No older layer has a value for the key, so removing it needs no tombstone.
    is_new: bool,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    entries: BTreeMap<Key, Change>,
    /// An estimate of the memory that they take.
    pub(super) bytes: usize,
}

impl Changes {
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        let len = |value: Option<&[u8]>| value.map_or(0, <[u8]>::len);
        self.bytes += len(value);
        match self.entries.entry(Key::from_slice(key)) {
            btree_map::Entry::Vacant(vacant) => {
                self.bytes += OVERHEAD + key.len();
                vacant.insert(Change { value: value.map(Box::from), is_new });
            }
            btree_map::Entry::Occupied(mut known) => {
                self.bytes -= len(known.get().value.as_deref());
                if value.is_none() && known.get().is_new {
                    self.bytes -= OVERHEAD + key.len();
                    known.remove();
                } else {
                    known.get_mut().value = value.map(Box::from);
                }
            }
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.entries.get_key_value(key).map(entry)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        self.entries.iter().map(entry)
    }

    /// `from` must not be above `to`.
    pub(super) fn range(&self, from: &[u8], to: &[u8]) -> Range<'_> {
        Range(self.entries.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))))
    }
}

pub(super) struct Range<'a>(btree_map::Range<'a, Key, Change>);

impl<'a> Range<'a> {
    pub(super) fn pop_first(&mut self) -> Option<Entry<'a>> {
        self.0.next().map(entry)
    }

    pub(super) fn pop_last(&mut self) -> Option<Entry<'a>> {
        self.0.next_back().map(entry)
    }
}

fn entry<'a>((key, change): (&'a Key, &'a Change)) -> Entry<'a> {
    (key, change.value.as_deref())
}
