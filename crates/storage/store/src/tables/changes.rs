//! The changes that are not in a file yet.
//!
//! Storing a run adds three keys, of which two follow those of the run before. A `BTreeMap` would search for each from
//! its root and allocate its value, and that would be most of a replica's work on messages with many topics.

use super::block::Entry;
use super::sheet::Sheet;

const HINTS: usize = 32;

/// A sheet and a position in it, or the number of sheets and 0.
type Place = (usize, usize);

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// In the order of their keys. None is empty, and the first also has the keys below its floor.
    #[allow(clippy::vec_box, reason = "a split moves all later sheets")]
    sheets: Vec<Box<Sheet>>,
    /// The sheet that was changed last, by the first byte of the key.
    hints: [usize; HINTS],
    /// The memory that they take.
    pub(super) bytes: usize,
}

fn hint_of(key: &[u8]) -> usize {
    // Filtered keys differ from the others in the highest bit.
    key.first().map_or(0, |byte| usize::from(byte.rotate_left(1)) % HINTS)
}

impl Changes {
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        if self.sheets.is_empty() {
            self.add_sheet(0, Sheet::default());
        }

        let at = self.sheet_of(key);
        self.hints[hint_of(key)] = at;

        let sheet = &mut self.sheets[at];
        self.bytes -= sheet.weight();
        sheet.set(key, value, is_new);
        if sheet.len() == 0 {
            self.sheets.remove(at);
            self.hints.iter_mut().for_each(|hint| *hint -= usize::from(*hint > at));
            return;
        }

        let later = sheet.is_full().then(|| sheet.split());
        self.bytes += sheet.weight();
        if let Some(later) = later {
            self.add_sheet(at + 1, later);
        }
    }

    fn add_sheet(&mut self, at: usize, sheet: Sheet) {
        self.bytes += sheet.weight();
        self.sheets.insert(at, Box::new(sheet));
        self.hints.iter_mut().for_each(|hint| *hint += usize::from(*hint >= at));
    }

    fn sheet_of(&self, key: &[u8]) -> usize {
        let reaches = |at: usize| at == 0 || self.sheets.get(at).is_some_and(|sheet| &sheet.floor[..] <= key);
        let hint = self.hints[hint_of(key)];
        if reaches(hint) && !reaches(hint + 1) {
            return hint;
        }

        self.sheets.get(1..).unwrap_or_default().partition_point(|sheet| &sheet.floor[..] <= key)
    }

    /// The place of the first key that is not below this one.
    fn place_of(&self, key: &[u8]) -> Place {
        let at = self.sheet_of(key);
        let Some(sheet) = self.sheets.get(at) else { return (0, 0) };
        let (Ok(position) | Err(position)) = sheet.search(key);
        if position < sheet.len() { (at, position) } else { (at + 1, 0) }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        let sheet = self.sheets.get(self.sheet_of(key))?;
        Some(sheet.entry(sheet.search(key).ok()?))
    }

    /// The entry with the greatest key below this one.
    pub(super) fn before(&self, key: &[u8]) -> Option<Entry<'_>> {
        match self.place_of(key) {
            (at, 0) => self.sheets[..at].last().map(|sheet| sheet.entry(sheet.len() - 1)),
            (at, position) => Some(self.sheets[at].entry(position - 1)),
        }
    }

    pub(super) fn starting_at(&self, key: &[u8]) -> Rest<'_> {
        Rest { changes: self, place: self.place_of(key) }
    }
}

/// The entries from some key on.
pub(super) struct Rest<'a> {
    changes: &'a Changes,
    place: Place,
}

impl<'a> Iterator for Rest<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        let (at, position) = self.place;
        let sheet = self.changes.sheets.get(at)?;
        self.place = if position + 1 < sheet.len() { (at, position + 1) } else { (at + 1, 0) };
        Some(sheet.entry(position))
    }
}
