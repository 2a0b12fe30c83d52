use serde::{Deserialize, Serialize};

use super::bounds::{at_most, bounded};
use super::{DELIVER_BUCKETS, MAX_STATE_BYTES};
use crate::{DecodeError, codec};

/// A node's traffic over the last 15 minutes. It has no timestamps, so nodes' clocks need not agree.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History {
    /// Consecutive completed steps, newest first: at most [`Self::MAX_STEPS`].
    pub steps: Vec<Step>,
}

/// What a node counted in [`History::STEP_SECS`] seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Step {
    /// Messages accepted from publishers.
    pub published: u32,
    /// Messages written to subscribers.
    pub delivered: u32,
    /// Deliveries dropped.
    pub dropped: u32,
    /// Completed calls.
    pub calls: u32,
    /// Histogram of call latencies, by [`DELIVER_BOUNDS_US`](super::DELIVER_BOUNDS_US).
    pub latencies: [u32; DELIVER_BUCKETS],
}

impl History {
    /// Nodes publish their history here while the topic has a subscriber.
    pub const TOPIC: &str = "$history";

    /// Length of a step.
    pub const STEP_SECS: u64 = 5;

    /// Steps in 15 minutes.
    pub const MAX_STEPS: usize = 180;

    /// Encodes the history: 15 KiB when it is full.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes and checks a history.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        bounded(bytes, MAX_STATE_BYTES)?;
        let history: Self = codec::decode(bytes)?;
        at_most("history steps", history.steps.len(), Self::MAX_STEPS)?;
        Ok(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_fixed_and_bounded() {
        let step = Step { published: 1, delivered: 2, dropped: 3, calls: 4, latencies: [5; DELIVER_BUCKETS] };
        let history = |steps| History { steps: vec![step; steps] };
        let words = [1_u32, 0, 1, 2, 3, 4].into_iter().chain([5; 17]);
        assert_eq!(history(1).encode(), words.flat_map(u32::to_le_bytes).collect::<Vec<_>>());
        assert_eq!(History::decode(&history(180).encode()), Ok(history(180)));
        assert!(History::decode(&history(181).encode()).is_err());
    }
}
