//! Applies committed batches, and moves the changes that they make from memory to files.

use std::collections::BTreeMap;
use std::sync::Arc;

use sinew_store::{Directory, Keeper, Record, Store, Tables};
use sinew_stream::references;

use super::checkpoint::{Checkpoint, Summary};
use crate::error::Result;
use crate::machine::{Application, Batch};

/// With more tiers of tables than this, merging goes before flushing, and so slows the writers down.
const MAX_TIERS: u64 = 40;

/// The changes of the tables go to a file at this size. While that is written, as much may collect again.
pub(crate) const fn flush_bytes(directory: &Directory) -> usize {
    directory.cache_bytes / 2
}

/// How far the application has got.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) summary: Summary,
    pub(super) store: Arc<Store>,
    pub(crate) tables: Arc<Tables>,
    /// The batch of the last checkpoint.
    pub(super) checkpointed: u64,
    pub(crate) flush_bytes: usize,
}

/// An order to write the changes that were frozen with it.
#[derive(Debug)]
pub(crate) struct Flush {
    /// The rest of the state, if it was frozen at the end of a log file.
    rest: Option<(Summary, Vec<u8>)>,
}

impl Flush {
    pub(crate) const fn is_checkpoint(&self) -> bool {
        self.rest.is_some()
    }
}

impl Applied {
    pub(crate) fn apply(&mut self, record: &Record, application: &dyn Application) -> Result<()> {
        let format = self.summary.members.format;
        self.summary.apply(record)?;
        if self.summary.members.has_switched() && self.summary.members.format > format {
            application.switch_format(self.summary.members.format);
        }
        Batch::of(record).map_or(Ok(()), |batch| application.apply(&batch))
    }

    /// Whether the changes in memory have reached their bound.
    pub(crate) fn is_full(&self) -> bool {
        self.tables.changed_bytes() >= self.flush_bytes
    }

    /// Freezes the changes if they end a log file, or if they are full and `may_flush`. Call it between all batches.
    ///
    /// A batch is applied after it is written, and so the store knows by then whether it ends a file. Or the file is
    /// sealed by a later write, before the next batch is written.
    pub(crate) fn freeze(&mut self, application: &dyn Application, may_flush: bool) -> Result<Option<Flush>> {
        if self.summary.index > self.checkpointed && self.store.ends_file(self.summary.index) {
            return self.checkpoint(application).map(Some);
        }
        Ok((may_flush && self.is_full()).then(|| self.tables.freeze()).map(|()| Flush { rest: None }))
    }

    pub(super) fn checkpoint(&mut self, application: &dyn Application) -> Result<Flush> {
        self.checkpointed = self.summary.index;
        self.tables.freeze();
        Ok(Flush { rest: Some((self.summary.trimmed(), application.snapshot()?)) })
    }
}

/// Carries out the flushes in their order. All its calls block.
#[derive(Debug)]
pub(crate) struct Flusher {
    keeper: Keeper,
    store: Arc<Store>,
    /// See [`Checkpoint::freed`].
    freed: BTreeMap<u64, u64>,
    /// The checkpoint whose contents the files have, unless later changes were flushed.
    checkpoint: Option<u64>,
}

impl Flusher {
    pub(super) fn new(keeper: Keeper, store: Arc<Store>) -> Self {
        Self { checkpoint: Some(store.state_index()), keeper, store, freed: BTreeMap::new() }
    }

    /// A new checkpoint takes the place of one that is still `unsaved`.
    pub(crate) fn flush(&mut self, flush: Flush, unsaved: &parking_lot::Mutex<Option<Checkpoint>>) -> Result<()> {
        self.write_frozen()?;
        let Some((summary, snapshot)) = flush.rest else { return Ok(()) };
        self.checkpoint = Some(summary.index);
        let (mut unsaved, mut freed) = (unsaved.lock(), std::mem::take(&mut self.freed));
        for (file, bytes) in unsaved.take().into_iter().flat_map(|older| older.freed) {
            *freed.entry(file).or_default() += bytes;
        }
        *unsaved = Some(Checkpoint { summary, snapshot, tables: self.keeper.tables().written(), freed });
        Ok(())
    }

    pub(super) fn write_frozen(&mut self) -> Result<()> {
        while self.keeper.tables().sizes().tiers > MAX_TIERS && self.merge()? {}
        self.checkpoint = None;
        let (files, freed) = (self.store.sealed(), &mut self.freed);
        Ok(self.keeper.flush(&mut |key| {
            if let Some(block) = references::location(key)
                && let Some((last, _)) = files.get(files.partition_point(|(last, _)| *last < block.batch))
            {
                *freed.entry(*last).or_default() += u64::from(block.len);
            }
        })?)
    }

    /// Does a few milliseconds of merging. Returns false if there is nothing to merge.
    pub(crate) fn merge(&mut self) -> Result<bool> {
        if self.keeper.merge()? {
            return Ok(true);
        }

        let Some(index) = self.checkpoint.filter(|_| self.keeper.has_retired()) else { return Ok(false) };
        Ok(self.store.save_merged(index, self.keeper.tables().written())?)
    }

    /// Whether merged tables wait for their deletion.
    pub(crate) const fn has_retired(&self) -> bool {
        self.keeper.has_retired()
    }
}
