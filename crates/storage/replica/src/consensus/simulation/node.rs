//! A simulated node: its disk and its process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use sinew_store::{Compaction, Directory, MemoryDisk, Record, Vote, Write};
use sinew_wire::PeerId;

use super::keys::StoredKeys;
use crate::consensus::applied::Flush;
use crate::consensus::core::Core;
use crate::consensus::files::{self, Files};
use crate::consensus::members::Placement;
use crate::error::LogError;

pub(super) struct Process {
    /// Unique among all processes.
    pub(super) run: u64,
    pub(super) core: Core,
    pub(super) files: Files,
    pub(super) compaction: Compaction,
    pub(super) flushes: VecDeque<Flush>,
    pub(super) writing: Option<Write>,
    /// For each read ticket from 1, the highest committed index when the read began.
    pub(super) reads: Vec<u64>,
}

impl Process {
    pub(super) fn apply(&mut self, committed: &[Record], keys: &StoredKeys) {
        let applied = &mut self.files.applied;
        self.flushes.extend(applied.freeze(keys, true).unwrap());
        for record in committed {
            applied.apply(record, keys).unwrap();
            self.flushes.extend(applied.freeze(keys, true).unwrap());
        }
    }
}

pub(super) struct Node {
    pub(super) peer: PeerId,
    pub(super) disk: Arc<MemoryDisk>,
    pub(super) directory: Directory,
    /// An earlier copy of its files.
    pub(super) old_files: BTreeMap<String, Vec<u8>>,
    pub(super) keys: StoredKeys,
    pub(super) process: Option<Process>,
    /// It has no usable replica, and waits for an invitation.
    pub(super) vacant: bool,
    pub(super) clock_ahead: u64,
    pub(super) slow_until: u64,
    pub(super) full_until: u64,
    pub(super) draining_until: u64,
}

impl Node {
    pub(super) fn new(number: usize, file_bytes: u64) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let mut directory = Directory::new(disk.clone(), number as u32);
        directory.file_bytes = file_bytes;
        Self {
            peer: PeerId::from_public_key([number as u8; 32]),
            disk,
            directory,
            old_files: BTreeMap::new(),
            keys: StoredKeys::default(),
            process: None,
            vacant: true,
            clock_ahead: 0,
            slow_until: 0,
            full_until: 0,
            draining_until: 0,
        }
    }

    pub(super) const fn placement(&self) -> Placement {
        Placement::new(self.peer, String::new())
    }

    pub(super) fn core(&self) -> Option<&Core> {
        self.process.as_ref().map(|process| &process.core)
    }

    /// Writes tables and a state file, and compacts. Returns whether a file was rewritten.
    pub(super) fn maintain(&mut self, kept_batches: u64) -> Result<bool, LogError> {
        let Some(Process { files, compaction, flushes, .. }) = &mut self.process else { return Ok(false) };
        flushes.drain(..).try_for_each(|flush| files.flusher.flush(flush, &files.unsaved))?;
        // Before the state file is written, which must then keep the merged tables alive.
        files.flusher.merge()?;
        let Some(checkpoint) = files.unsaved.lock().take() else { return Ok(false) };
        checkpoint.save(&files.store, &self.keys, compaction)?;
        let limit = files.store.state_index().saturating_sub(kept_batches);
        while compaction.measure_next(limit)? {}
        compaction.delete_unused(limit)?;
        Ok(compaction.rewrite_next(limit, &mut |_| {})?)
    }

    pub(super) fn copy_from(&self, source: &Self, fresh: Vote, at_least: u64) -> Result<(), LogError> {
        let export = source.process.as_ref().ok_or(LogError::NotLeader)?.files.store.export()?;
        if export.state.index < at_least {
            return Err(LogError::Removed);
        }
        let (mut import, vote) = files::begin_copy(&self.directory, export.state.clone(), fresh)?;
        for &table in export.state.tables() {
            let mut offset = 0;
            while offset < table.size() {
                let part = export.table_part(table, offset)?;
                import.add_table_part(table, offset, &part)?;
                offset += part.len() as u64;
            }
        }
        while let Some(range) = import.missing() {
            let (records, through) = export.records(range)?;
            import.add(&records, through)?;
        }
        Ok(import.commit(vote)?)
    }
}

pub(super) const fn number_of(peer: PeerId) -> usize {
    peer.public_key()[0] as usize
}
