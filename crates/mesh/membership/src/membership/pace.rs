//! Slows the news of joins down while many nodes join a large realm, so that one message carries many of them.
//!
//! Only the joining node knows whether anything depends on its news, so its record says that it can wait. Once the
//! node has a client, it signs a record without that mark, which overtakes the earlier ones.
//!
//! Any other news takes the waiting records along.

use std::time::{Duration, Instant};

use super::Membership;

/// Each join adds this share of the longest pause.
const STEP: f64 = 0.1;

/// This many joins in quick succession cause no pause.
const FREE_JOINS: f64 = 2.0;

/// Each member takes part in each round of gossip, so the pause is longer by one step for so many members.
const MEMBERS_PER_STEP: usize = 100;
const MAX_STEPS: usize = 5;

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

    fn count_join(&mut self, longest: Duration, now: Instant) {
        self.joins = (self.joins(longest, now) + 1.0).min(2.0 / STEP);
        self.at = now;
    }

    /// How long news that can wait is held at this node.
    fn pause(&self, longest: Duration, now: Instant) -> Duration {
        longest.mul_f64(((self.joins(longest, now) - FREE_JOINS) * STEP).clamp(0.0, 1.0))
    }

    fn joins(&self, longest: Duration, now: Instant) -> f64 {
        let halvings =
            now.saturating_duration_since(self.at).div_duration_f64(2 * longest.max(Duration::from_nanos(1)));
        self.joins * (-halvings).exp2()
    }
}

impl Membership {
    /// Whether the other members may hold this node's news back. A settle would end that.
    pub fn is_paced(&self, now: Instant) -> bool {
        self.detector.is_large() && self.own.can_wait(now)
    }

    /// From now on, this node's news travels at full speed. Returns whether some members may not have its last record
    /// yet, because that could wait. A settle or a change of a key that is not reserved has the same effect.
    pub fn hurry(&mut self, now: Instant) -> bool {
        let is_recent = self.own.stop_waiting(now) < self.longest_pause() * self.fan_out() as u32;
        let may_be_large = self.detector.is_large() || !self.has_compared;
        if !self.own.record().can_wait || !is_recent || !may_be_large || self.own.left {
            return false;
        }

        self.sign(now);
        self.schedule_flush(now);

        // This node may lack news too, whose gossip has passed before its neighbours knew it.
        self.schedule.trust_gossip_until = now;
        self.detector.is_large()
    }

    /// For how long this node holds the news of joins back.
    pub(super) fn join_pause(&self, now: Instant) -> Duration {
        if self.detector.is_large() { self.pace.pause(self.longest_pause(), now) } else { Duration::ZERO }
    }

    pub(super) fn count_join(&mut self, now: Instant) {
        self.pace.count_join(self.longest_pause(), now);
    }

    fn longest_pause(&self) -> Duration {
        let steps = self.table.up_len().div_ceil(MEMBERS_PER_STEP).clamp(1, MAX_STEPS);
        self.config.join_pause * steps as u32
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
