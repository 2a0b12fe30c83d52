//! The connections that an overlay would need for the traffic: one opens on demand, and closes when it is idle.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// As in the overlay of a large realm.
pub(crate) const IDLE: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct Connections {
    last_used: BTreeMap<[usize; 2], Instant>,
    pub(crate) handshakes: usize,
}

impl Connections {
    pub(crate) fn used(&mut self, from: usize, to: usize, now: Instant) {
        let before = self.last_used.insert([from.min(to), from.max(to)], now);
        self.handshakes += usize::from(before.is_none_or(|at| at + IDLE < now));
    }

    /// The open connections of the node that has most.
    pub(crate) fn most(&self, now: Instant) -> usize {
        let mut open = BTreeMap::new();
        for node in self.last_used.iter().filter(|(_, at)| now <= **at + IDLE).flat_map(|(pair, _)| pair) {
            *open.entry(node).or_default() += 1;
        }
        open.into_values().max().unwrap_or(0)
    }
}
