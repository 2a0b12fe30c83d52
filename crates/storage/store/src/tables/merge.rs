//! Merges neighbouring tiers into one, in *slices* that each fit into the free space.
//!
//! A slice merges the keys below some *cut*. The tables that reach across the cut are copied from there on. Then the
//! new tables hold just what the old ones did, and take their place. With enough room there is only one slice.

use std::sync::Arc;

use super::cursor::{Cursor, Layer, Merged};
use super::file::{self, Table, stored_bytes};
use super::filter;
use super::tier::{self, Tier};
use super::write::{Factory, TableWriter};
use crate::directory::Directory;
use crate::error::Result;

/// The most entries that one step reads, and about the most bytes that it writes.
const STEP_ENTRIES: usize = 16_384;
const STEP_BYTES: u64 = 256 << 10;

pub(super) struct Merge {
    /// The position of the first input among the tiers. Only later positions change while it runs.
    pub(super) start: usize,
    /// What is left of the inputs, oldest first.
    inputs: Vec<Tier>,
    /// The tiers before `start`, if the tombstones that hide nothing in them are to be dropped.
    older: Option<Vec<Tier>>,
    /// The result of the earlier slices.
    merged: Vec<Arc<Table>>,
    /// Set once the slice only has to copy the tables that reach across it.
    cut: Option<Vec<u8>>,
    /// The finished outputs of the slice: first the merged one, then the copy for each input.
    outputs: Vec<Vec<Arc<Table>>>,
    /// The output in progress: what is left to read for it, its finished tables, and its open one.
    source: Merged<'static>,
    tables: Vec<Arc<Table>>,
    writer: TableWriter,
}

pub(super) enum Step {
    Busy,
    /// Going on would fill the disk.
    NoRoom,
    /// These tiers replace those that the merge had before the step.
    Slice {
        tiers: Vec<Tier>,
        retired: Vec<Arc<Table>>,
    },
}

fn read(oldest_first: &[Tier], from: &[u8]) -> Result<Merged<'static>> {
    let cursors = oldest_first.iter().rev().map(|tier| Cursor::new(tier.clone(), from).map(Layer::File));
    Ok(Merged::new(cursors.collect::<Result<_>>()?))
}

impl Merge {
    /// Merges all tiers from `start` on.
    pub(super) fn new(mut tiers: Vec<Tier>, start: usize, drops_tombstones: bool, writer: TableWriter) -> Result<Self> {
        let inputs = tiers.split_off(start);
        Ok(Self {
            start,
            source: read(&inputs, &[])?,
            inputs,
            older: drops_tombstones.then_some(tiers),
            merged: Vec::new(),
            cut: None,
            outputs: Vec::new(),
            tables: Vec::new(),
            writer,
        })
    }

    /// The position after its last input.
    pub(super) const fn end(&self) -> usize {
        self.start + self.inputs.len()
    }

    pub(super) const fn is_done(&self) -> bool {
        self.inputs.is_empty()
    }

    fn new_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.outputs.iter().flatten().chain(&self.tables)
    }

    /// The disk space that the slice has taken so far.
    pub(super) fn taken(&self) -> u64 {
        stored_bytes(self.new_tables()) + 2 * self.writer.written()
    }

    pub(super) fn step(&mut self, factory: &mut Factory) -> Result<Step> {
        self.move_entries()?;

        // A slice leaves a quarter of the space that it found to the log and the flushes.
        let space = factory.directory.space()?;
        let unwritten = 2 * (self.writer.size() - self.writer.written());
        if space.free < unwritten + (self.taken() + unwritten) / 3 {
            return Ok(Step::NoRoom);
        }

        let next = self.source.entry().map(|(key, _)| key.to_vec());
        if next.is_some() && !self.writer.is_full() {
            return Ok(Step::Busy);
        }
        self.tables.extend(factory.finish(&mut self.writer)?);

        if let Some(next) = next {
            let is_large = self.taken() >= factory.directory.file_bytes.max(space.spare() / 2);
            let to_copy = stored_bytes(self.inputs.iter().filter_map(|tier| tier.across(&next)));
            if self.cut.is_some() || !is_large || to_copy > space.free / 2 {
                return Ok(Step::Busy);
            }
            self.cut = Some(next);
        }
        self.next_output()
    }

    fn move_entries(&mut self) -> Result<()> {
        let limit = self.writer.size() + STEP_BYTES;
        for _ in 0..STEP_ENTRIES {
            let Some((key, value)) = self.source.entry() else { break };
            if value.is_some() || self.needs_tombstone(key)? {
                self.writer.push((key, value))?;
            }

            self.source.advance()?;
            if self.writer.is_full() || self.writer.size() >= limit {
                break;
            }
        }
        Ok(())
    }

    fn needs_tombstone(&self, key: &[u8]) -> Result<bool> {
        // Beyond the cut, the other inputs still have what it hides.
        let (Some(older), None) = (&self.older, &self.cut) else { return Ok(true) };
        for tier in older {
            if tier.find(key, filter::hash(key))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn next_output(&mut self) -> Result<Step> {
        self.outputs.push(std::mem::take(&mut self.tables));
        let (Some(cut), Some(input)) = (&self.cut, self.inputs.get(self.outputs.len() - 1)) else {
            return self.end_slice();
        };

        let across = Tier::new(input.across(cut).into_iter().cloned().collect());
        self.source = read(across.as_slice(), cut)?;
        Ok(Step::Busy)
    }

    fn end_slice(&mut self) -> Result<Step> {
        let mut outputs = std::mem::take(&mut self.outputs).into_iter();
        self.merged.extend(outputs.next().unwrap_or_default());

        let cut = self.cut.take();
        let mut retired = Vec::new();
        for input in std::mem::take(&mut self.inputs) {
            let (replaced, untouched) = match &cut {
                Some(cut) => input.split_at(cut),
                None => (&input.0[..], &[][..]),
            };
            retired.extend_from_slice(replaced);

            let mut rest = outputs.next().unwrap_or_default();
            rest.extend_from_slice(untouched);
            self.inputs.extend(Tier::new(rest));
        }
        self.source = read(&self.inputs, &[])?;

        // No input has a key below the cut any more, so the result can share a tier with one of them.
        let (oldest, others) = self.inputs.split_at(self.inputs.len().min(1));
        let first = Tier::new(self.merged.iter().chain(tier::tables(oldest)).cloned().collect());
        Ok(Step::Slice { tiers: first.into_iter().chain(others.iter().cloned()).collect(), retired })
    }

    /// Deletes the unfinished slice. The earlier ones stay in effect.
    pub(super) fn abandon(self, directory: &Directory) -> Result<()> {
        self.new_tables().try_for_each(|table| file::remove(directory, table.info.number))?;
        self.writer.discard()
    }
}
