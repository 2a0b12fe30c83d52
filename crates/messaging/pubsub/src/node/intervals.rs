//! The intervals that two nodes have requested of each other.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_wire::MeshControl;

use crate::attention::throttle::Throttle;
use crate::node_queue::Forwarded;

/// This many of the longest patterns fit into one control frame.
const PATTERNS_PER_FRAME: usize = sinew_wire::MAX_CONTROL / (sinew_topic::MAX_NAME_BYTES + 32);

/// The intervals that this node wants. Changes that are not sent yet replace each other.
#[derive(Debug, Default)]
pub(super) struct Requested {
    /// A missing pattern has the interval 0.
    intervals: HashMap<Pattern, Interval>,
    unsent: HashSet<Pattern>,
}

impl Requested {
    pub(super) fn set(&mut self, pattern: &Pattern, every: Interval) {
        let before = match every.is_zero() {
            true => self.intervals.remove(pattern),
            false => self.intervals.insert(pattern.clone(), every),
        };
        if before.unwrap_or_default() != every {
            self.unsent.insert(pattern.clone());
        }
    }

    /// Sends all intervals again, to a node that has forgotten them.
    pub(super) fn resend(&mut self) {
        self.unsent = self.intervals.keys().cloned().collect();
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn take_frames(&mut self) -> Vec<MeshControl> {
        let millis = |pattern: &Pattern| self.intervals.get(pattern).map_or(0, |every| every.millis());
        let unsent = std::mem::take(&mut self.unsent);
        let patterns: Vec<_> = unsent.iter().map(|pattern| (pattern.to_string(), millis(pattern))).collect();
        patterns.chunks(PATTERNS_PER_FRAME).map(|chunk| MeshControl::Every { patterns: chunk.to_vec() }).collect()
    }
}

/// The throttles for the intervals that the other node wants. A missing pattern has the interval 0.
#[derive(Debug, Default)]
pub(super) struct Throttles {
    pub(super) by_pattern: HashMap<Pattern, Arc<Throttle<Forwarded>>>,
    /// The patterns whose throttles may hold messages that other patterns match too.
    pub(super) overlapping: HashSet<Pattern>,
}

impl Throttles {
    pub(super) fn every(&self, pattern: &Pattern) -> Interval {
        self.by_pattern.get(pattern).map_or(Interval::ZERO, |throttle| throttle.every())
    }

    /// Sends the messages for `pattern` that wait in the throttles of slower patterns.
    pub(super) fn flush_slower(&mut self, pattern: &Pattern, every: Interval) {
        self.overlapping.retain(|other| {
            let Some(throttle) = self.by_pattern.get(other) else { return false };
            let is_slower = throttle.every() > every && sinew_topic::overlaps(pattern, other);
            if is_slower {
                throttle.flush();
            }
            !is_slower
        });
    }
}
