//! The end of the log in memory, as raft-rs's storage. It never reads the disk; it notes what is missing instead.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use sinew_store::Record;

use super::checkpoint::Summary;
use super::files::Loaded;
use super::message::to_entry;
use crate::cache::weight;

pub(super) struct Tail {
    pub(super) applied: Summary,
    /// All batches that are not applied yet, and the newest applied ones.
    records: VecDeque<Record>,
    bytes: usize,
    /// The disk has complete batches from this index on.
    pub(super) first_complete: u64,
    /// Older batches that were just read for a follower.
    pub(super) fetched: Vec<Record>,
    /// The indexes to read from, oldest request first.
    pub(super) to_fetch: RefCell<VecDeque<u64>>,
    /// Followers that need batches which have been compacted.
    pub(super) too_far_behind: RefCell<BTreeSet<u64>>,
    term_and_vote: (u64, u64),
}

impl Tail {
    pub(super) fn new(Loaded { vote, applied, tail, first_complete }: Loaded) -> Self {
        // Copied files can be of a later term than this replica has seen.
        let copied_term = applied.term_at(applied.index).unwrap_or(0);
        Self {
            applied,
            bytes: tail.iter().map(|record| weight(&record.data)).sum(),
            records: tail.into(),
            first_complete,
            fetched: Vec::new(),
            to_fetch: RefCell::default(),
            too_far_behind: RefCell::default(),
            term_and_vote: (vote.term, vote.voted_for).max((copied_term, 0)),
        }
    }

    fn first_in_memory(&self) -> u64 {
        self.records.front().map_or(self.applied.index + 1, |record| record.index)
    }

    /// Appends a batch, replacing those from its index on.
    pub(super) fn push(&mut self, record: Record) {
        let kept = (record.index - self.first_in_memory()) as usize;
        self.bytes -= self.records.drain(kept..).map(|replaced| weight(&replaced.data)).sum::<usize>();
        self.bytes += weight(&record.data);
        self.records.push_back(record);
    }

    pub(super) fn evict(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes && self.first_in_memory() <= self.applied.index {
            self.bytes -= self.records.pop_front().map_or(0, |oldest| weight(&oldest.data));
        }
    }
}

fn limited<'a>(records: impl Iterator<Item = &'a Record>, high: u64, max_bytes: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let fits = |record: &&Record| {
        let is_first = bytes == 0;
        bytes += weight(&record.data) as u64;
        record.index < high && (is_first || bytes <= max_bytes)
    };
    records.take_while(fits).cloned().map(to_entry).collect()
}

impl Storage for Tail {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let ((term, vote), members) = (self.term_and_vote, &self.applied.members);
        let configuration = ConfState {
            voters: members.voters.iter().copied().collect(),
            voters_outgoing: members.outgoing.iter().copied().collect(),
            learners: members.replicas.iter().map(|replica| replica.id).filter(|id| !members.votes(*id)).collect(),
            learners_next: members.outgoing.difference(&members.voters).copied().collect(),
            ..ConfState::default()
        };
        Ok(RaftState::new(HardState { term, vote, commit: self.applied.index, ..HardState::default() }, configuration))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_bytes: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max_bytes = max_bytes.into().unwrap_or(u64::MAX);
        if let Some(skipped) = low.checked_sub(self.first_in_memory()) {
            return Ok(limited(self.records.range(skipped as usize..), high, max_bytes));
        }
        if self.fetched.first().is_some_and(|first| first.index == low) {
            return Ok(limited(self.fetched.iter(), high, u64::MAX));
        }
        let mut to_fetch = self.to_fetch.borrow_mut();
        if !to_fetch.contains(&low) {
            to_fetch.push_back(low);
        }
        Err(StorageError::LogTemporarilyUnavailable.into())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(match index.checked_sub(self.first_in_memory()) {
            Some(position) => self.records.get(position as usize).ok_or(StorageError::Unavailable)?.term,
            None => self.applied.term_at(index).ok_or(StorageError::Compacted)?,
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first_complete.min(self.first_in_memory()).max(self.applied.terms[0].0 + 1))
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.records.back().map_or(self.applied.index, |record| record.index))
    }

    /// Files are copied outside Raft.
    fn snapshot(&self, _index: u64, follower: u64) -> raft::Result<Snapshot> {
        self.too_far_behind.borrow_mut().insert(follower);
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
