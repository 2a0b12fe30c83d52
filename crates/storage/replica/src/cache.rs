//! The newest applied batches, which all readers share.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::machine::{Batch, Location};

/// The memory that a cached batch takes, with its bookkeeping.
pub(crate) const fn weight(data: &Bytes) -> usize {
    data.len() + 384
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    batches: VecDeque<Batch>,
    pub(crate) bytes: usize,
}

impl Cache {
    /// Drops the oldest batches beyond `max_bytes`.
    pub(crate) fn push(&mut self, batch: Batch, max_bytes: usize) {
        self.bytes += weight(&batch.data);
        self.batches.push_back(batch);
        while self.bytes > max_bytes
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= weight(&oldest.data);
        }
    }

    pub(crate) fn get(&self, at: Location) -> Option<Bytes> {
        let data = &self.batches[self.batches.binary_search_by_key(&at.batch, |batch| batch.index).ok()?].data;
        Some(data.slice_ref(data.get(at.offset as usize..)?.get(..at.len as usize)?))
    }
}
