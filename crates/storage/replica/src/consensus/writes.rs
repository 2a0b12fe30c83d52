//! The write in progress, the next one, and the messages that wait for them.

use raft::eraftpb::Message;
use sinew_store::{Record, Write};

use crate::cache::weight;

/// The most messages that wait for one write.
const MAX_HELD: usize = 16_384;

/// What happens when a write is complete.
#[derive(Default)]
pub(super) struct Completion {
    /// The number of the last `Ready` of raft-rs that it covers.
    pub(super) ready: u64,
    pub(super) messages: Vec<Message>,
    has_vote: bool,
}

#[derive(Default)]
pub(super) struct Writes {
    current: Option<Completion>,
    next: Option<(Write, Completion)>,
    next_bytes: usize,
    /// When the last write started.
    pub(super) started: u64,
    /// The committed index in the mark that ends the log. `None` if a batch ends it.
    pub(super) marked: Option<u64>,
}

impl Writes {
    pub(super) const fn is_idle(&self) -> bool {
        self.current.is_none() && self.next.is_none()
    }

    pub(super) const fn is_writing(&self) -> bool {
        self.current.is_some()
    }

    fn pending(&self) -> impl Iterator<Item = &Completion> {
        self.current.iter().chain(self.next.iter().map(|(_, completion)| completion))
    }

    pub(super) fn has_vote(&self) -> bool {
        self.pending().any(|completion| completion.has_vote)
    }

    /// If so, a replica with a slow disk ignores appends and votes. Their senders repeat them.
    pub(super) fn is_full(&self, max_bytes: usize) -> bool {
        self.next_bytes > max_bytes || self.pending().any(|completion| completion.messages.len() > MAX_HELD)
    }

    /// Schedules a write, and returns it for changes.
    pub(super) fn schedule(&mut self) -> &mut Write {
        &mut self.next.get_or_insert_default().0
    }

    pub(super) fn set_vote(&mut self, vote: (u64, u64)) {
        let (write, completion) = self.next.get_or_insert_default();
        (write.vote, completion.has_vote) = (Some(vote), true);
    }

    pub(super) fn push(&mut self, record: Record) {
        self.next_bytes += weight(&record.data);
        let records = &mut self.schedule().records;
        records.truncate(records.partition_point(|earlier| earlier.index < record.index));
        records.push(record);
    }

    /// The completion after which everything so far is on the disk.
    pub(super) fn last(&mut self) -> Option<&mut Completion> {
        self.next.as_mut().map(|(_, completion)| completion).or(self.current.as_mut())
    }

    pub(super) fn start(&mut self, committed: u64, now: u64) -> Option<Write> {
        let (write, completion) = self.next.take_if(|_| self.current.is_none())?;
        self.marked = (write.records.is_empty() && write.vote.is_none()).then_some(committed);
        (self.current, self.next_bytes, self.started) = (Some(completion), 0, now);
        Some(Write { committed, ..write })
    }

    pub(super) fn complete(&mut self) -> Completion {
        self.current.take().unwrap_or_default()
    }
}
