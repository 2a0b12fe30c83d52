//! How late this node's own timers fire. A node that is late can't tell whether the others are.

use std::time::{Duration, Instant};

/// One long pause says little about the next seconds.
const LONGEST_SAMPLE: Duration = Duration::from_millis(400);

const HALF_LIFE: Duration = Duration::from_secs(4);

const MAX_SLOWNESS: u32 = 8;

/// Rises within a few late timers, and fades with time.
#[derive(Debug)]
pub(super) struct Lag {
    level: Duration,
    at: Instant,
}

impl Lag {
    pub(super) const fn new(now: Instant) -> Self {
        Self { level: Duration::ZERO, at: now }
    }

    pub(super) fn measured(&mut self, late: Duration, now: Instant) {
        let halvings = now.saturating_duration_since(self.at).div_duration_f64(HALF_LIFE);
        self.level = self.level.mul_f64((-halvings).exp2());
        self.level += late.min(LONGEST_SAMPLE).saturating_sub(self.level) / 4;
        self.at = now;
    }

    /// 1, and one more for each `unit` of lag.
    pub(super) fn slowness(&self, unit: Duration) -> u32 {
        (1 + self.level.div_duration_f64(unit) as u32).min(MAX_SLOWNESS)
    }
}
