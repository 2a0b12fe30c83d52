//! Backoff for peers whose dials failed.

use std::time::{Duration, Instant};

use rand::RngExt;

/// The first delay. It doubles with each failure.
const FIRST: Duration = Duration::from_millis(250);

/// Maximum delay during [`RECENT`]. The membership retries lost members every second, so a short partition is noticed
/// to have healed within a few seconds.
const LONGEST_IF_RECENT: Duration = Duration::from_secs(2);

/// How long after the first failure the shorter maximum applies.
const RECENT: Duration = Duration::from_secs(120);

/// Maximum delay after that.
const LONGEST: Duration = Duration::from_secs(15);

/// How long after its latest failure a peer is reported as unreached.
const REPORTED: Duration = Duration::from_secs(60);

/// How long after its latest failure a peer is forgotten. One that is still wanted is dialled far more often.
const KEPT: Duration = Duration::from_secs(600);

struct Failed {
    since: Instant,
    last: Instant,
    times: u32,
    until: Instant,
}

/// When one peer may be dialled again.
#[derive(Default)]
pub(crate) struct Backoff(Option<Failed>);

impl Backoff {
    pub(crate) fn may_dial(&self, now: Instant) -> bool {
        self.0.as_ref().is_none_or(|failed| failed.until <= now)
    }

    pub(crate) fn has_failed(&self, now: Instant) -> bool {
        self.0.as_ref().is_some_and(|failed| now < failed.last + KEPT)
    }

    pub(crate) fn failed(&mut self, now: Instant) {
        let before = self.0.take().filter(|failed| now < failed.last + KEPT);
        let (since, times) = before.map_or((now, 1), |failed| (failed.since, failed.times.saturating_add(1)));
        let max = if now < since + RECENT { LONGEST_IF_RECENT } else { LONGEST };
        self.0 = Some(Failed { since, last: now, times, until: now + jittered(FIRST, times, max) });
    }

    /// Makes the pause after the last failure as long as it can get.
    pub(crate) fn pause_longest(&mut self) {
        if let Some(failed) = &mut self.0 {
            failed.until = failed.last + jittered(LONGEST, 1, LONGEST);
        }
    }

    /// The times of the first and of the latest failure, if that is recent.
    pub(crate) fn recent(&self, now: Instant) -> Option<(Instant, Instant)> {
        self.0.as_ref().filter(|failed| now < failed.last + REPORTED).map(|failed| (failed.since, failed.last))
    }

    /// Ends the pause, and lets it grow from the start.
    pub(crate) const fn retry_now(&mut self, now: Instant) {
        if let Some(failed) = &mut self.0 {
            (failed.times, failed.until) = (0, now);
        }
    }

    pub(crate) const fn reset(&mut self) {
        self.0 = None;
    }
}

/// Limits the dials that this node makes to carry the detours of other nodes.
pub(crate) struct DialBudget {
    /// When the dials so far will have been earned.
    paid: Instant,
}

impl DialBudget {
    /// The time that earns one dial.
    const INTERVAL: Duration = Duration::from_secs(2);

    /// The dials that can be saved up.
    const BURST: u32 = 16;

    pub(crate) const fn new(now: Instant) -> Self {
        Self { paid: now }
    }

    /// Whether more than half is left.
    pub(crate) fn has_spare(&self, now: Instant) -> bool {
        self.paid < now + Self::INTERVAL * Self::BURST / 2
    }

    /// Takes a dial, if one is left.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        let paid = self.paid.max(now) + Self::INTERVAL;
        let is_covered = paid <= now + Self::INTERVAL * Self::BURST;
        if is_covered {
            self.paid = paid;
        }
        is_covered
    }
}

/// The delay after `times` failures: exponential from `first` up to `max`, then randomly reduced by up to a quarter.
pub(crate) fn jittered(first: Duration, times: u32, max: Duration) -> Duration {
    sinew_core::backoff(first, times, max).mul_f64(rand::rng().random_range(0.75..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_no_longer_dialled_is_forgotten() {
        let ([mut wanted, mut departed], start) = (<[Backoff; 2]>::default(), Instant::now());
        wanted.failed(start);
        departed.failed(start);
        wanted.failed(start + KEPT / 2);

        assert!(wanted.has_failed(start + KEPT) && !departed.has_failed(start + KEPT));
    }

    #[test]
    fn grows_to_its_bound_and_is_forgotten() {
        let (mut backoff, start) = (Backoff::default(), Instant::now());
        let mut now = start;
        let mut dials = 0;
        while now < start + Duration::from_secs(60) {
            if backoff.may_dial(now) {
                dials += 1;
                backoff.failed(now);
                assert!(!backoff.may_dial(now + Duration::from_millis(150)), "at least three quarters of 250 ms");
                assert!(backoff.may_dial(now + LONGEST_IF_RECENT));
            }
            now += Duration::from_millis(50);
        }
        assert!((30..=45).contains(&dials), "{dials} dials in a minute");
        now = start + Duration::from_secs(600);
        backoff.failed(now);
        assert!(!backoff.may_dial(now + Duration::from_secs(11)));
        backoff.reset();
        assert!(backoff.may_dial(now));
    }

    #[test]
    fn the_budget_allows_a_burst_and_then_a_dial_in_two_seconds() {
        let start = Instant::now();
        let mut budget = DialBudget::new(start);

        assert_eq!((0..100).filter(|_| budget.has_spare(start) && budget.take(start)).count(), 8);
        assert_eq!((0..100).filter(|_| budget.take(start)).count(), 8);
        assert_eq!((0..=600).filter(|tick| budget.take(start + Duration::from_millis(100 * tick))).count(), 30);
    }
}
