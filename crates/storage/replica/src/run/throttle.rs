//! Slows the leader's batches as its disk fills, so that freeing space keeps up and publishers wait instead of failing.

use sinew_store::Space;

/// The spare room must last this long. Deleting a file takes a fraction of that, and the index grows as well.
const HORIZON_MS: u64 = 1_500;
/// This part of the reserve counts as spare in any case, so that a disk with nothing to free does become full.
const LEAST_PART: u64 = 32;
/// An idle log saves up for this long at most.
const BURST_MS: u64 = 200;

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The bytes per `HORIZON_MS`. `None` on a full disk, which takes no messages anyway.
    rate: Option<u64>,
    /// When the batches so far are paid for, in microseconds.
    paid_at: u64,
}

impl Throttle {
    pub(super) fn set_space(&mut self, space: Space) {
        self.rate = (!space.is_low()).then(|| space.spare().max(space.reserve() / LEAST_PART));
    }

    pub(super) const fn permits(&self, now_ms: u64) -> bool {
        self.paid_at / 1_000 <= now_ms + BURST_MS
    }

    pub(super) fn charge(&mut self, bytes: usize, now_ms: u64) {
        let cost = self.rate.and_then(|rate| (rate.min(bytes as u64) * HORIZON_MS * 1_000).checked_div(rate));
        self.paid_at = self.paid_at.max(now_ms * 1_000) + cost.unwrap_or(0);
    }
}

#[test]
fn only_a_disk_that_would_soon_be_full_slows_the_log() {
    let batches = |free_mib: u64| {
        let mut throttle = Throttle::default();
        throttle.set_space(Space { free: free_mib << 20, total: 1 << 40 });
        (0..HORIZON_MS).filter(|now| throttle.permits(*now).then(|| throttle.charge(1 << 20, *now)).is_some()).count()
    };
    assert_eq!([10_000, 1_124, 1_024, 1_000].map(batches), [1_500, 114, 37, 1_500]);
}
