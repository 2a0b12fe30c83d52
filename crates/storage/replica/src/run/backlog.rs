//! The committed batches that wait to be applied, and the reads that wait for them.

use std::collections::VecDeque;
use std::time::Duration;

use sinew_connection::clock;
use sinew_store::Record;

use super::worker::Jobs;
use crate::consensus::applied::{Applied, Flush};
use crate::consensus::lag::CAUGHT_UP;
use crate::error::Result;
use crate::host;
use crate::machine::{Application, Batch};
use crate::shared::Shared;

/// After applying for this long, the replica's task answers the others first.
const SLICE: Duration = Duration::from_millis(20);
/// The most flushes that wait for the disk. Only one of them is full; the others end a log file.
pub(super) const MAX_FLUSHES: usize = 4;
/// After flushes of this size the log file is sealed early. A start replays the batches since the last sealed one.
const BYTES_PER_CHECKPOINT: usize = 96 << 20;

pub(super) struct Backlog {
    applied: Applied,
    records: VecDeque<Record>,
    bytes: usize,
    /// The batch that must be applied before the reads up to a ticket may proceed, and that ticket.
    reads: VecDeque<(u64, u64)>,
    flushes: Jobs<Flush>,
    unfinished_flushes: usize,
    flushes_since_checkpoint: usize,
    wants_seal: bool,
}

impl Backlog {
    pub(super) fn new(applied: Applied, flushes: Jobs<Flush>) -> Self {
        let (records, reads) = Default::default();
        Self {
            applied,
            records,
            bytes: 0,
            reads,
            flushes,
            unfinished_flushes: 0,
            flushes_since_checkpoint: 0,
            wants_seal: false,
        }
    }

    pub(super) fn push(&mut self, committed: Vec<Record>, readable: Option<u64>) {
        self.bytes += committed.iter().map(|record| record.data.len()).sum::<usize>();
        self.records.extend(committed);
        self.reads.extend(readable.map(|ticket| (self.records.back().map_or(0, |record| record.index), ticket)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn is_long(&self) -> bool {
        self.records.len() as u64 > CAUGHT_UP
    }

    /// If so, a follower takes no more batches.
    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= self.applied.flush_bytes
    }

    pub(super) const fn flushed(&mut self) {
        self.unfinished_flushes -= 1;
    }

    /// Whether the log file should be sealed, so that a checkpoint follows.
    pub(super) fn take_seal(&mut self) -> bool {
        std::mem::take(&mut self.wants_seal)
    }

    /// Applies batches until it must wait for a flush, or for one [`SLICE`]. Returns whether it could go on at once.
    pub(super) fn apply(&mut self, application: &dyn Application, shared: &Shared) -> Result<bool> {
        let started = clock::now();
        while self.make_room(application)?
            && !host::is_slice_over(started, SLICE)
            && let Some(record) = self.records.pop_front()
        {
            self.bytes -= record.data.len();
            if let Some(batch) = Batch::of(&record) {
                shared.cache.write().push(batch, shared.config.cache_bytes);
                shared.counters.batches.inc();
            }
            let had_switched = self.applied.summary.members.has_switched();
            self.applied.apply(&record, application)?;
            // The old state file has all tables in its snapshot, and each start would have to convert it again.
            self.wants_seal |= self.applied.summary.members.has_switched() && !had_switched;
        }
        Ok(!self.is_empty() && self.make_room(application)?)
    }

    /// The highest ticket whose reads may proceed now, if there is a new one.
    pub(super) fn take_readable(&mut self) -> Option<u64> {
        let ready = self.reads.partition_point(|(index, _)| *index <= self.applied.summary.index);
        let ready = if self.is_empty() { self.reads.len() } else { ready };
        self.reads.drain(..ready).map(|(_, ticket)| ticket).max()
    }

    /// Starts a flush if one is due. Returns whether another batch may be applied.
    fn make_room(&mut self, application: &dyn Application) -> Result<bool> {
        if self.unfinished_flushes == MAX_FLUSHES {
            return Ok(false);
        } else if let Some(flush) = self.applied.freeze(application, self.unfinished_flushes == 0)? {
            self.flushes_since_checkpoint = if flush.is_checkpoint() { 0 } else { self.flushes_since_checkpoint + 1 };
            self.wants_seal |= self.flushes_since_checkpoint >= BYTES_PER_CHECKPOINT / self.applied.flush_bytes;
            self.unfinished_flushes += 1;
            (self.flushes)(flush);
        }
        Ok(!self.applied.is_full())
    }
}
