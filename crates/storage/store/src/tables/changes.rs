//! The changes that are not in a file yet.
//!
//! Storing a run adds three keys, of which two follow those of the run before. A `BTreeMap` would search for each from
//! its root and allocate its value, and that would be most of a replica's work on messages with many topics.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::block::Entry;
use super::sheet::Sheet;

/// The start of a key. It sorts as the key does, but keys may share it.
type Head = [u64; 3];

fn head_of(key: &[u8]) -> Head {
    let mut words = [[0; 8]; 3];
    let len = key.len().min(size_of::<Head>());
    words.as_flattened_mut()[..len].copy_from_slice(&key[..len]);
    words.map(u64::from_be_bytes)
}

/// `a <= b` without a branch, which a search would mispredict at every other step.
fn is_at_most(a: &Head, b: &Head) -> bool {
    let high = |head: &Head| (u128::from(head[0]) << 64) | u128::from(head[1]);
    (high(a) < high(b)) | ((high(a) == high(b)) & (a[2] <= b[2]))
}

/// The changes whose keys have the same first byte.
#[derive(Debug, Default)]
struct Group {
    byte: Option<u8>,
    /// In the order of their keys. None is empty, and the first also has the keys below its floor. With the head of
    /// its floor, a search passes a sheet without a miss in the processor's cache.
    sheets: Vec<(Head, Box<Sheet>)>,
    /// The sheet that was found last. Most changes follow another one there, or a read of their key.
    latest: AtomicUsize,
}

impl Group {
    /// The group must have a sheet.
    fn sheet_of(&self, key: &[u8]) -> usize {
        let head = head_of(key);
        let reaches = |(its_head, sheet): &(Head, Box<Sheet>)| match *its_head == head {
            true => sheet.floor.as_slice() <= key,
            false => is_at_most(its_head, &head),
        };

        let latest = self.latest.load(Ordering::Relaxed);
        let is_reached = |at: usize| self.sheets.get(at).is_some_and(|sheet| at == 0 || reaches(sheet));
        if is_reached(latest) && !is_reached(latest + 1) {
            return latest;
        }

        // The oldest runs are removed in turn with the storing of new ones.
        let last = self.sheets.len() - 1;
        let found = if is_reached(last) {
            last
        } else if is_reached(1) {
            self.sheets[1..].partition_point(reaches)
        } else {
            0
        };
        self.latest.store(found, Ordering::Relaxed);
        found
    }

    /// Returns the sheet's weight.
    fn add(&mut self, at: usize, sheet: Sheet) -> usize {
        let weight = sheet.weight();
        self.sheets.insert(at, (head_of(&sheet.floor), Box::new(sheet)));
        weight
    }
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// In the order of their keys.
    groups: Vec<Group>,
    /// The memory that they take.
    pub(super) bytes: usize,
}

impl Changes {
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        let group = self.group_of(key).unwrap_or_else(|at| {
            self.groups.insert(at, Group { byte: key.first().copied(), ..Group::default() });
            at
        });
        let group = &mut self.groups[group];
        if group.sheets.is_empty() {
            self.bytes += group.add(0, Sheet::default());
        }

        let at = group.sheet_of(key);
        let (_, sheet) = &mut group.sheets[at];
        self.bytes -= sheet.weight();
        sheet.set(key, value, is_new);
        if sheet.len() == 0 {
            group.sheets.remove(at);
            return;
        }

        let later = sheet.is_full().then(|| sheet.split());
        self.bytes += sheet.weight();
        if let Some(later) = later {
            self.bytes += group.add(at + 1, later);
        }
    }

    fn group_of(&self, key: &[u8]) -> Result<usize, usize> {
        self.groups.binary_search_by_key(&key.first().copied(), |group| group.byte)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        let group = self.groups.get(self.group_of(key).ok()?).filter(|group| !group.sheets.is_empty())?;
        let (_, sheet) = &group.sheets[group.sheet_of(key)];
        sheet.search(key).ok().map(|position| sheet.entry(position))
    }

    /// The entry with the greatest key below this one.
    pub(super) fn before(&self, key: &[u8]) -> Option<Entry<'_>> {
        let Rest { group, sheet, position, .. } = self.starting_at(key);
        if position > 0 {
            return Some(self.groups[group].sheets[sheet].1.entry(position - 1));
        }

        let (_, earlier) = match sheet {
            0 => self.groups[..group].iter().rev().find_map(|group| group.sheets.last())?,
            _ => &self.groups[group].sheets[sheet - 1],
        };
        Some(earlier.entry(earlier.len() - 1))
    }

    pub(super) fn starting_at(&self, key: &[u8]) -> Rest<'_> {
        let groups = &self.groups;
        let group = match self.group_of(key) {
            Ok(group) if !groups[group].sheets.is_empty() => group,
            Ok(group) | Err(group) => return Rest { groups, group, sheet: 0, position: 0 },
        };

        let sheet = groups[group].sheet_of(key);
        let (Ok(position) | Err(position)) = groups[group].sheets[sheet].1.search(key);
        Rest { groups, group, sheet, position }
    }
}

/// The entries from some key on. Each of its numbers may be just past the end.
pub(super) struct Rest<'a> {
    groups: &'a [Group],
    group: usize,
    sheet: usize,
    position: usize,
}

impl<'a> Iterator for Rest<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            match self.groups.get(self.group)?.sheets.get(self.sheet) {
                Some((_, sheet)) if self.position < sheet.len() => {
                    self.position += 1;
                    return Some(sheet.entry(self.position - 1));
                }
                Some(_) => {
                    self.sheet += 1;
                    self.position = 0;
                }
                None => {
                    self.group += 1;
                    self.sheet = 0;
                }
            }
        }
    }
}
