//! A simulated node: its disk, its process and a small state machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_store::{Compaction, Directory, MemoryDisk, Store, Vote, Write, Writer};
use sinew_wire::PeerId;

use crate::channel::Channel;
use crate::consensus::checkpoint::Checkpoint;
use crate::consensus::core::Core;
use crate::consensus::fields::{put_numbers, take_numbers};
use crate::consensus::files;
use crate::consensus::members::Placement;
use crate::error::LogError;
use crate::machine::{Application, Batch, Location, Machine};

/// Keeps a digest of all batches, and for each of a few keys the last batch that wrote it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Keys {
    digest: u64,
    batches: [u64; 8],
}

impl Keys {
    fn decode(snapshot: Option<&[u8]>) -> Self {
        let [digest, batches @ ..] = snapshot.map_or([0; 9], |mut bytes| take_numbers(&mut bytes).unwrap());
        Self { digest, batches }
    }
}

impl Machine for Keys {
    fn apply(&mut self, batch: &Batch) -> Result<(), String> {
        let [value] = take_numbers(&mut &batch.data[..]).unwrap();
        self.digest = self.digest.rotate_left(7) ^ value ^ batch.time;
        // Some keys are rarely written, and so keep parts of old files alive.
        self.batches[value.trailing_zeros().min(7) as usize] = batch.index;
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut out = self.digest.to_le_bytes().to_vec();
        put_numbers(&self.batches, &mut out);
        out
    }

    fn live(&self, visit: &mut dyn FnMut(Location)) {
        self.batches.iter().filter(|batch| **batch > 0).for_each(|&batch| visit(Location { batch, offset: 2, len: 4 }));
    }
}

impl Application for Mutex<Keys> {
    fn load(&self, snapshot: Option<&[u8]>) -> Result<Box<dyn Machine>, String> {
        Ok(Box::new(Keys::decode(snapshot)))
    }

    fn restore(&self, snapshot: Option<&[u8]>) -> Result<(), String> {
        *self.lock() = Keys::decode(snapshot);
        Ok(())
    }

    fn apply(&self, batch: &Batch) -> Result<(), String> {
        self.lock().apply(batch)
    }

    fn next_due(&self) -> Option<u64> {
        None
    }

    fn accept(&self, _: Channel) {}
}

pub(super) struct Process {
    /// Unique among all processes.
    pub(super) run: u64,
    pub(super) core: Core,
    pub(super) store: Arc<Store>,
    pub(super) writer: Writer,
    pub(super) writing: Option<Write>,
    /// For each read ticket from 1, the highest committed index when the read began.
    pub(super) reads: Vec<u64>,
}

pub(super) struct Node {
    pub(super) peer: PeerId,
    pub(super) disk: Arc<MemoryDisk>,
    pub(super) directory: Directory,
    /// An earlier copy of its files.
    pub(super) old_files: BTreeMap<String, Vec<u8>>,
    pub(super) keys: Mutex<Keys>,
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
            keys: Mutex::default(),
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

    /// Writes a state file and compacts. Returns whether a file was rewritten.
    pub(super) fn maintain(&self, kept_batches: u64) -> Result<bool, LogError> {
        let Some(Process { core, store, .. }) = &self.process else { return Ok(false) };
        let sealed = store.sealed().into_iter().rfind(|(last, _)| *last <= core.applied().index);
        let Some((index, _)) = sealed.filter(|(last, _)| *last > store.state_index()) else { return Ok(false) };
        let checkpoint = Checkpoint::build(store, &self.keys, index)?;
        checkpoint.save(store)?;
        let compaction = Compaction::new(store, checkpoint.into_live(), index.saturating_sub(kept_batches));
        compaction.delete_unused()?;
        Ok(compaction.rewrite_next(&mut |_| {})?)
    }

    pub(super) fn copy_from(&self, source: &Self, fresh: Vote, at_least: u64) -> Result<(), LogError> {
        let export = source.process.as_ref().ok_or(LogError::NotLeader)?.store.export()?;
        if export.state.index < at_least {
            return Err(LogError::Removed);
        }
        let (mut import, vote) = files::begin_copy(&self.directory, export.state.clone(), fresh)?;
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
