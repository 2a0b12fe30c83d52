//! Writes changes to files, merges the files, and deletes the merged ones.

use std::fmt;
use std::sync::Arc;

use super::file::{self, Table, TableInfo, stored_bytes};
use super::map::Tables;
use super::merge::{Merge, Step};
use super::tier::{Tier, sum};
use super::write::Factory;
use crate::directory::{Directory, Loan};
use crate::disk::PARTS;
use crate::error::Result;
use crate::header::Label;

/// The fewest tiers that are merged for their number alone.
const MERGE_WIDTH: usize = 4;

/// The only writer of the files of one [`Tables`]. All its calls block.
pub struct Keeper {
    tables: Arc<Tables>,
    factory: Factory,
    /// Each has newer inputs than the one before, and goes first. So a long merge does not let small tiers pile up.
    merges: Vec<Merge>,
    /// Merged tables that a state file or a reader still needs.
    retired: Vec<Arc<Table>>,
    /// For those, and for the unfinished slices.
    loan: Loan,
    /// The start of the last merge that lacked room, and the best prospects with which one has.
    failed: Option<(usize, Prospects)>,
}

/// What decides whether a merge has room. It lacks that if another program fills the disk, or if it meets a table of
/// release 0.1.2, which can have any size.
#[derive(Clone, Copy)]
struct Prospects {
    free: u64,
    tombstones: u64,
    tiers: usize,
}

impl Prospects {
    const fn are_better_than(self, old: Self) -> bool {
        self.free / 9 > old.free / 8 || self.tombstones / 9 > old.tombstones / 8 || self.tiers < old.tiers
    }

    fn best(self, other: Self) -> Self {
        Self {
            free: self.free.max(other.free),
            tombstones: self.tombstones.max(other.tombstones),
            tiers: self.tiers.min(other.tiers),
        }
    }
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").field("merges", &self.merges.len()).finish_non_exhaustive()
    }
}

impl Keeper {
    /// No new table gets the number of one of `existing`.
    pub(crate) fn new(tables: Arc<Tables>, directory: &Directory, label: Label, existing: &[TableInfo]) -> Self {
        let counter = existing.iter().map(|table| table.number as u32).max().unwrap_or(0);
        let factory = Factory { directory: directory.clone(), label, common: Arc::clone(&tables.common), counter };
        Self { tables, factory, merges: Vec::new(), retired: Vec::new(), loan: directory.loan(), failed: None }
    }

    /// Starts empty tables beside the `existing` ones of a log that is not open, and deletes all others.
    pub fn beside(directory: &Directory, label: Label, existing: &[TableInfo]) -> Result<Self> {
        Self::remove_all_but(directory, existing)?;
        Ok(Self::new(Arc::new(Tables::open(directory, label, &[])?), directory, label, existing))
    }

    /// Deletes the other tables of a log that is not open.
    pub fn remove_all_but(directory: &Directory, kept: &[TableInfo]) -> Result<()> {
        let used: Vec<_> = kept.iter().flat_map(|table| file::names(table.number)).collect();
        let unused = |name: &&String| file::is_table(name) && !used.contains(name);
        directory.list()?.iter().filter(unused).try_for_each(|name| directory.remove(name))
    }

    /// The tables that it writes.
    pub const fn tables(&self) -> &Arc<Tables> {
        &self.tables
    }

    /// Whether merged tables wait for their deletion, which `Store::save_merged` may permit.
    pub const fn has_retired(&self) -> bool {
        !self.retired.is_empty()
    }

    /// Writes the changes that were frozen first, and tells `removed` each key that they remove from the files.
    pub fn flush(&mut self, removed: &mut dyn FnMut(&[u8])) -> Result<()> {
        let Some(changes) = self.tables.layers.read().frozen.front().cloned() else { return Ok(()) };
        let is_oldest = self.tables.tiers().is_empty();
        let mut writer = self.factory.writer();
        let mut tables = Vec::new();
        for (key, value) in changes.starting_at(&[]).filter(|(_, value)| value.is_some() || !is_oldest) {
            if value.is_none() {
                removed(key);
            }
            writer.push((key, value))?;
            if writer.is_full() {
                tables.extend(self.factory.finish(&mut writer)?);
            }
        }
        tables.extend(self.factory.finish(&mut writer)?);

        let mut layers = self.tables.layers.write();
        layers.frozen.pop_front();
        layers.tiers.extend(Tier::new(tables));
        Ok(())
    }

    /// Does a few milliseconds of merging. Returns false if there is nothing to merge, or if the next slice needs the
    /// space of retired tables.
    pub fn merge(&mut self) -> Result<bool> {
        let directory = &self.factory.directory;
        for table in self.retired.extract_if(.., |table| Arc::strong_count(table) == 1) {
            file::remove(directory, table.info.number)?;
        }
        let must_wait = stored_bytes(&self.retired) > directory.file_bytes.max(directory.space()?.spare());
        self.update_loan();
        if must_wait {
            return Ok(false);
        }

        self.start_merge()?;
        let Some(merge) = self.merges.pop() else { return Ok(false) };
        self.advance(merge)?;
        self.update_loan();
        Ok(true)
    }

    fn update_loan(&mut self) {
        self.loan.set(stored_bytes(&self.retired) + self.merges.iter().map(Merge::taken).sum::<u64>());
    }

    fn advance(&mut self, mut merge: Merge) -> Result<()> {
        let inputs = merge.start..merge.end();
        match merge.step(&mut self.factory)? {
            Step::Busy => self.merges.push(merge),
            Step::NoRoom => {
                merge.abandon(&self.factory.directory)?;
                let now = self.prospects()?;
                self.failed = Some((inputs.start, self.failed.map_or(now, |(_, earlier)| now.best(earlier))));
            }
            Step::Slice { tiers, retired } => {
                self.failed.take_if(|(start, _)| merge.is_done() && inputs.start <= *start);
                self.tables.layers.write().tiers.splice(inputs, tiers);
                self.retired.extend(retired);
                self.merges.extend((!merge.is_done()).then_some(merge));
            }
        }
        Ok(())
    }

    fn prospects(&self) -> Result<Prospects> {
        let tiers = self.tables.tiers();
        let free = self.factory.directory.space()?.free;
        Ok(Prospects { free, tombstones: sum(&tiers, |table| table.tombstones), tiers: tiers.len() })
    }

    fn start_merge(&mut self) -> Result<()> {
        let oldest = match self.failed {
            Some((start, then)) if !self.prospects()?.are_better_than(then) => start + 1,
            _ => 0,
        };
        let tiers = self.tables.tiers();
        let waste = self.factory.directory.lasting_space()?.tolerated_waste();

        let mut idle = self.merges.last().map_or(0, Merge::end).max(oldest)..tiers.len();
        if let Some(start) =
            idle.find(|&start| grows(&tiers[start..]) || (start == oldest && shrinks(&tiers, start, waste)))
        {
            self.merges.push(Merge::new(tiers, start, start == oldest, self.factory.writer())?);
        }
        Ok(())
    }
}

/// An entry is rewritten only if its tier triples, which bounds both the tiers and the rewrites by a logarithm.
fn grows(tiers: &[Tier]) -> bool {
    tiers.len() >= MERGE_WIDTH && 3 * sum(&tiers[..1], |table| table.entries) <= sum(tiers, |table| table.entries)
}

/// Whether a merge from `start` on drops `waste` [`PARTS`] of its entries. Each tombstone goes with the one that it hides.
fn shrinks(tiers: &[Tier], start: usize, waste: u64) -> bool {
    // Those of the first input stay if there are older tiers.
    let tombstones = sum(&tiers[start + usize::from(start > 0)..], |table| table.tombstones);
    2 * tombstones * PARTS >= waste * sum(&tiers[start..], |table| table.entries)
}
