//! Slows the news of joins down while many nodes join a large realm, so that one message carries many of them.
//!
//! Only the joining node knows whether anything depends on its news, so its record says that it can wait. Once the
//! node has a client, it signs a record without that mark, which overtakes the earlier ones.
//!
//! Any other news takes the waiting records along.

use std::time::{Duration, Instant};

use super::Membership;

/// Each member takes part in each round of gossip, so the pause is longer by one step for so many members.
const MEMBERS_PER_STEP: usize = 100;
const MAX_STEPS: usize = 5;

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
