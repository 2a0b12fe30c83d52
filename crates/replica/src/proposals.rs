//! The items that wait on the leader for the next batch.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::{LogError, Result};

const BATCH_BYTES: usize = 4 << 20;
const MAX_ITEM: usize = 17 << 20;
/// With the four batches in flight, about 64 MiB are uncommitted at most.
const QUEUE_BYTES: usize = 48 << 20;

/// Whether an item needs free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proposal {
    /// Messages. They are refused when the disks are full.
    Data,
    /// Acknowledgements, deletes and settings. They may use the disks' reserve.
    Control,
}

#[derive(Debug, Default)]
pub(crate) struct Proposals {
    /// The term in which this replica leads.
    term: Option<u64>,
    pub(crate) disks_full: bool,
    pub(crate) bytes: usize,
    batches: VecDeque<Vec<u8>>,
}

impl Proposals {
    /// Returns whether the queue was empty.
    pub(crate) fn push(&mut self, item: &[u8], kind: Proposal) -> Result<bool> {
        if self.term.is_none() {
            return Err(LogError::NotLeader);
        } else if item.len() > MAX_ITEM {
            return Err(LogError::TooLarge);
        } else if self.disks_full && kind == Proposal::Data {
            return Err(LogError::DiskFull);
        } else if !self.has_room() {
            return Err(LogError::Busy);
        }
        let was_empty = self.batches.is_empty();
        self.bytes += item.len();
        match self.batches.back_mut() {
            Some(batch) if batch.len() + item.len() <= BATCH_BYTES => batch.extend_from_slice(item),
            _ => self.batches.push_back(item.to_vec()),
        }
        Ok(was_empty)
    }

    pub(crate) const fn has_room(&self) -> bool {
        self.bytes < QUEUE_BYTES
    }

    pub(crate) fn take(&mut self) -> Option<Bytes> {
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.len();
        // Spare capacity would stay in the cache uncounted.
        Some(batch.into_boxed_slice().into())
    }

    /// Items of an earlier term are dropped. Their senders see the view change, and repeat them.
    pub(crate) fn set_term(&mut self, term: Option<u64>) {
        if self.term != term {
            *self = Self { term, disks_full: self.disks_full, ..Self::default() };
        }
    }
}
