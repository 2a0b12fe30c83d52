//! How often an instance fails, compared with another.

/// Weight of the latest call in the rate.
const WEIGHT: f32 = 1.0 / 16.0;

/// "Far more" is twice the other's rate plus this. Four failures in a row exceed it.
const MARGIN: f32 = 0.2;

/// The recent failures of an instance: errors of the application, panics and timeouts.
///
/// The rate alone says little, because the callers may be at fault. Then all instances have the same.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failures {
    rate: f32,
    /// Successes since the last failure.
    streak: u16,
}

impl Failures {
    pub(crate) const NONE: Self = Self { rate: 0.0, streak: 0 };

    pub(crate) fn failed(&mut self) {
        self.rate += (1.0 - self.rate) * WEIGHT;
        self.streak = 0;
    }

    pub(crate) fn succeeded(&mut self) {
        // Without the floor it would decay to a subnormal number, which is slow to compute with.
        self.rate = (self.rate * (1.0 - WEIGHT)).max(f32::EPSILON);
        self.streak = self.streak.saturating_add(1);
    }

    /// Successes in a row outweigh the past on both sides, so that a recovery shows within a few calls.
    pub(crate) fn far_exceed(self, other: Self) -> bool {
        self.streak == 0 && self.rate > 2.0 * other.rate.min(1.0 / (f32::from(other.streak) + 1.0)) + MARGIN
    }
}
