//! While a leaf moves, two of the hub's nodes queue messages for it. It skips those that the first one has sent.

use std::collections::BTreeMap;
use std::ops::Range;

/// The messages of further publishers and topics may be delivered twice.
const MAX_RANGES: usize = 65_536;

/// The sequence numbers that have arrived. A publisher's messages are in order only within a topic.
#[derive(Debug, Default)]
pub struct Overlap(BTreeMap<(u64, String), Range<u64>>);

impl Overlap {
    /// Notes a run of the old session. Returns whether there was room.
    pub fn note(&mut self, publisher: u64, topic: &str, run: Range<u64>) -> bool {
        let key = (publisher, topic.to_owned());
        if self.0.len() >= MAX_RANGES && !self.0.contains_key(&key) {
            return false;
        }

        let known = self.0.entry(key).or_insert_with(|| run.clone());
        *known = known.start.min(run.start)..known.end.max(run.end);
        true
    }

    /// How many messages at the start of a run of the new session have arrived before.
    pub fn repeated(&mut self, publisher: u64, topic: &str, run: Range<u64>) -> u64 {
        let key = (publisher, topic.to_owned());
        let Some(known) = self.0.get(&key).filter(|known| known.start <= run.start).cloned() else { return 0 };
        if run.end >= known.end {
            self.0.remove(&key);
        }
        known.end.min(run.end).saturating_sub(run.start)
    }
}
