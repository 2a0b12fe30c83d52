//! Slows the sources down while their node is busy.

use std::time::{Duration, Instant};

/// From this load on, intervals are scaled to this length. Both are percentages.
const STEPS: [(usize, u32); 3] = [(85, 500), (70, 300), (50, 150)];

/// How long the load must stay lower before the factor falls.
const HOLD: Duration = Duration::from_secs(10);

/// The factor rises at once and falls late, because slower sources lower the load that caused it.
#[derive(Debug, Default)]
pub(crate) struct LoadFactor {
    /// When the load last reached each of the [`STEPS`].
    reached: [Option<Instant>; STEPS.len()],
}

impl LoadFactor {
    /// Takes a sample of the load and returns the factor, both in percent.
    pub(crate) fn sample(&mut self, load: usize, now: Instant) -> u32 {
        let mut factor = 100;
        for ((threshold, scale), reached) in STEPS.into_iter().zip(&mut self.reached) {
            *reached = if load >= threshold { Some(now) } else { reached.filter(|at| now < *at + HOLD) };
            factor = reached.map_or(factor, |_| factor.max(scale));
        }
        factor
    }
}
