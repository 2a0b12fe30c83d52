//! Keeps the messages of one publisher on one topic in order, whatever their priorities are.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;

use crate::run::{Priority, Run};

/// The hash of a publisher and a topic, and the ticket and the priority of a run.
type Entry = (u64, u64, Priority);

/// An index of the queued runs. A part of a mixed run counts for all topics of that run.
#[derive(Debug, Default)]
pub(super) struct TopicOrder {
    entries: BTreeSet<Entry>,
    hasher: DefaultHashBuilder,
}

impl TopicOrder {
    pub(super) fn insert(&mut self, run: &Run, ticket: u64) {
        for topic in run.names() {
            self.entries.insert((self.hash(run, topic), ticket, run.priority));
        }
    }

    pub(super) fn remove(&mut self, run: &Run, ticket: u64) {
        for topic in run.names() {
            self.entries.remove(&(self.hash(run, topic), ticket, run.priority));
        }
    }

    /// The priority of an earlier run of the same publisher that has a topic in common with this one.
    pub(super) fn earlier(&self, run: &Run, ticket: u64) -> Option<Priority> {
        run.names().find_map(|topic| {
            let hash = self.hash(run, topic);
            let before = (hash, 0, Priority::Background)..(hash, ticket, Priority::Background);
            self.entries.range(before).next().map(|(_, _, priority)| *priority)
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.entries.len() * size_of::<Entry>()
    }

    fn hash(&self, run: &Run, topic: &str) -> u64 {
        self.hasher.hash_one((run.lane, topic))
    }
}
