//! The messages that a consumer has given up after their last delivery, while they are in a stream with rules.
//!
//! Nobody has acknowledged them, so retention by interest must keep them.

use crate::key::{Fields, Section};
use crate::tables::Tables;

/// Those of the consumer that owns these tables.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GivenUp(pub(crate) u64);

impl GivenUp {
    fn entry(self, seq: u64) -> Fields {
        Fields::of(Section::GivenUp, self.0).number(seq)
    }

    pub(crate) fn contains(self, seq: u64, tables: &dyn Tables) -> bool {
        tables.get(&self.entry(seq)).is_some()
    }

    pub(crate) fn insert(self, seq: u64, tables: &mut dyn Tables) {
        tables.replace(&self.entry(seq), &[]);
    }

    pub(crate) fn remove(self, first: u64, last: u64, tables: &mut dyn Tables) {
        // The tables' filters make this much faster than a scan.
        if first == last && !self.contains(first, tables) {
            return;
        }

        let mut keys = Vec::new();
        tables.scan(&self.entry(first), &self.entry(last).end(), &mut |key, _| {
            keys.push(key.to_vec());
            true
        });
        keys.iter().for_each(|key| tables.remove(key));
    }
}
