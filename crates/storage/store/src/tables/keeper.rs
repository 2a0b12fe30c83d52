//! Writes changes to files, merges the files, and deletes the merged ones.

use std::fmt;
use std::sync::Arc;

use super::cursor::{Cursor, Layer, Merged};
use super::file::{Table, TableInfo, names};
use super::map::Tables;
use super::write::TableWriter;
use crate::directory::Directory;
use crate::error::Result;
use crate::header::Label;

/// The fewest tables that are merged for their number alone.
const MERGE_WIDTH: usize = 4;
/// The entries that one step of a merge handles.
const STEP_ENTRIES: usize = 16_384;

/// The only writer of the files of one [`Tables`]. All its calls block.
pub struct Keeper {
    tables: Arc<Tables>,
    directory: Directory,
    label: Label,
    counter: u32,
    /// Each has newer inputs than the one before, and goes first. So a long merge does not let small tables pile up.
    merges: Vec<Merge>,
    /// Merged tables that a state file or a reader still needs.
    retired: Vec<Arc<Table>>,
}

struct Merge {
    /// The position of the first input among the files. Only later positions change while it runs.
    start: usize,
    count: usize,
    inputs: Merged<'static>,
    output: TableWriter,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").field("merges", &self.merges.len()).finish_non_exhaustive()
    }
}

impl Keeper {
    pub(crate) fn new(tables: Arc<Tables>, directory: &Directory, label: Label) -> Self {
        let counter = tables.files().iter().map(|table| table.info.number as u32).max().unwrap_or(0);
        Self { tables, directory: directory.clone(), label, counter, merges: Vec::new(), retired: Vec::new() }
    }

    /// The tables that it writes.
    pub const fn tables(&self) -> &Arc<Tables> {
        &self.tables
    }

    /// Writes the changes that were frozen first, and tells `removed` each key that they remove from the files.
    pub fn flush(&mut self, removed: &mut dyn FnMut(&[u8])) -> Result<()> {
        let Some(changes) = self.tables.layers.read().frozen.front().cloned() else { return Ok(()) };
        let (mut writer, is_oldest) = (self.writer(), self.tables.files().is_empty());
        for (key, value) in changes.iter().filter(|(_, value)| value.is_some() || !is_oldest) {
            if value.is_none() {
                removed(key);
            }
            writer.push((key, value))?;
        }
        let table = self.finish(writer)?;
        let mut layers = self.tables.layers.write();
        layers.frozen.pop_front();
        layers.files.extend(table);
        Ok(())
    }

    /// Does a few milliseconds of merging. Returns false if there is nothing to merge.
    pub fn merge(&mut self) -> Result<bool> {
        self.delete_retired()?;
        self.start_merge()?;
        let Some(merge) = self.merges.last_mut() else { return Ok(false) };
        for _ in 0..STEP_ENTRIES {
            let Some(entry) = merge.inputs.entry() else { break };
            // Below the oldest table there is nothing for a tombstone to hide.
            if entry.1.is_some() || merge.start > 0 {
                merge.output.push(entry)?;
            }
            merge.inputs.advance()?;
        }
        if let Some(Merge { start, count, output, .. }) = self.merges.pop_if(|merge| merge.inputs.entry().is_none()) {
            let table = self.finish(output)?;
            self.retired.extend(self.tables.layers.write().files.splice(start..start + count, table));
        }
        Ok(true)
    }

    fn start_merge(&mut self) -> Result<()> {
        let (files, free) = (self.tables.files(), self.merges.last().map_or(0, |merge| merge.start + merge.count));
        let infos: Vec<_> = files.iter().map(|table| table.info).collect();
        let Some(start) = choose(&infos, free, self.directory.space()?.free) else { return Ok(()) };
        let cursors = files[start..].iter().rev().map(|table| Cursor::new(Arc::clone(table), &[]).map(Layer::File));
        let (inputs, output) = (Merged::new(cursors.collect::<Result<_>>()?), self.writer());
        self.merges.push(Merge { start, count: files.len() - start, inputs, output });
        Ok(())
    }

    fn delete_retired(&mut self) -> Result<()> {
        for table in self.retired.extract_if(.., |table| Arc::strong_count(table) == 1) {
            names(table.info.number).iter().try_for_each(|name| self.directory.remove_if_present(name))?;
        }
        Ok(())
    }

    /// The salt keeps the numbers of different replicas and runs apart.
    fn writer(&mut self) -> TableWriter {
        self.counter = self.counter.wrapping_add(1);
        TableWriter::new(&self.directory, self.label, u64::from(self.directory.salt) << 32 | u64::from(self.counter))
    }

    fn finish(&self, writer: TableWriter) -> Result<Option<Arc<Table>>> {
        let open = |info| Table::open(&self.directory, self.label, info, Arc::clone(&self.tables.common)).map(Arc::new);
        writer.finish()?.map(open).transpose()
    }
}

/// The position from which all tables should be merged into one. Those before `free` are being merged already.
fn choose(tables: &[TableInfo], free: usize, free_bytes: u64) -> Option<usize> {
    let sum = |from: usize, field: fn(&TableInfo) -> u64| tables[from..].iter().map(field).sum::<u64>();
    (free..tables.len().saturating_sub(1)).find(|&start| {
        let entries = sum(start, |table| table.entries);
        // An entry is rewritten only if its table triples, which bounds both the tables and the rewrites by a logarithm.
        let grows = tables.len() - start >= MERGE_WIDTH && 3 * tables[start].entries <= entries;
        // Each tombstone hides an entry, so about half of all entries go away.
        let shrinks = start == 0 && 4 * sum(0, |table| table.tombstones) >= entries;
        // Both copies of the result may take half of the free space.
        (grows || shrinks) && 4 * sum(start, |table| table.size) <= free_bytes
    })
}
