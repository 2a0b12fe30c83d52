//! Turns the rate of joins into the pause of their gossip.

use std::time::{Duration, Instant};

/// Each join adds this share of the longest pause.
const STEP: f64 = 0.1;

/// This many joins in quick succession cause no pause.
const FREE_JOINS: f64 = 2.0;

/// Counts the recent joins. A join counts half after twice the longest pause.
#[derive(Debug)]
pub(super) struct Pace {
    joins: f64,
    at: Instant,
}

impl Pace {
    pub(super) const fn new(now: Instant) -> Self {
        Self { joins: 0.0, at: now }
    }

    pub(super) fn count_join(&mut self, longest: Duration, now: Instant) {
        self.joins = (self.joins(longest, now) + 1.0).min(2.0 / STEP);
        self.at = now;
    }

    /// How long news that can wait is held at this node.
    pub(super) fn pause(&self, longest: Duration, now: Instant) -> Duration {
        longest.mul_f64(((self.joins(longest, now) - FREE_JOINS) * STEP).clamp(0.0, 1.0))
    }

    fn joins(&self, longest: Duration, now: Instant) -> f64 {
        let halvings =
            now.saturating_duration_since(self.at).div_duration_f64(2 * longest.max(Duration::from_nanos(1)));
        self.joins * (-halvings).exp2()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "time has to begin somewhere")]
    fn only_a_crowd_of_joins_causes_a_pause() {
        let second = Duration::from_secs(1);
        let mut now = Instant::now();
        let mut pace = Pace::new(now);

        for _ in 0..20 {
            now += 3 * second;
            pace.count_join(second, now);
            assert_eq!(pace.pause(second, now), Duration::ZERO);
        }

        (0..500).for_each(|_| pace.count_join(second, now));
        assert_eq!(pace.pause(second, now), second);
        assert_eq!(pace.pause(second, now + 7 * second), Duration::ZERO);
    }
}
