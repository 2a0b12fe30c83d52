//! How fast a provider works, and so how long calls are going to wait for it.

use std::time::{Duration, Instant};

/// The queue is not looked through more often than this because of calls that only wait.
const LOOK: Duration = Duration::from_millis(50);

/// What a call that has ended says of how long its provider takes for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Spent {
    /// It was answered after so long.
    Answered(Duration),
    /// It was given up after so long.
    AtLeast(Duration),
    /// Nothing.
    Unknown,
}

/// What is known of the pace of a provider.
#[derive(Debug)]
pub(crate) struct Pace {
    /// How long it takes for one call, smoothed; zero before that is known.
    service: Duration,
    /// The last call was handed to it then.
    started: Instant,
    /// When the queue was looked through last, and what `service` was then.
    looked: (Instant, Duration),
}

impl Pace {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { service: Duration::ZERO, started: now, looked: (now, Duration::ZERO) }
    }

    pub(crate) const fn started(&mut self, now: Instant) {
        self.started = now;
    }

    /// A call has ended. Whether it takes longer than it seemed when the queue was looked through.
    pub(crate) fn ended(&mut self, spent: Spent) -> bool {
        let took = match spent {
            Spent::Answered(took) => took,
            Spent::AtLeast(took) if took > self.service => took,
            Spent::AtLeast(_) | Spent::Unknown => return false,
        };
        self.service = if self.service.is_zero() { took } else { (self.service * 7 + took) / 8 };
        self.service > self.looked.1 + self.looked.1 / 8
    }

    /// How long it takes until a call is answered that has so many before it.
    pub(crate) fn until_answered(&self, ahead: usize, concurrency: usize) -> Duration {
        wait(self.service, ahead, concurrency).saturating_add(self.service)
    }

    /// How long such a call waits until it is begun, as it seems.
    pub(crate) fn until_begun_as_it_seems(&self, ahead: usize, concurrency: usize, now: Instant) -> Duration {
        wait(self.seems(now), ahead, concurrency)
    }

    /// And until it is answered.
    pub(crate) fn until_answered_as_it_seems(&self, ahead: usize, concurrency: usize, now: Instant) -> Duration {
        self.until_begun_as_it_seems(ahead, concurrency, now).saturating_add(self.seems(now))
    }

    /// What a call takes. Before the first one has ended each takes as long at least as all that are at hand have been there.
    fn seems(&self, now: Instant) -> Duration {
        if self.service.is_zero() { now.saturating_duration_since(self.started) } else { self.service }
    }

    pub(crate) fn may_look(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.looked.0) >= LOOK
    }

    /// The queue is looked through.
    pub(crate) const fn looked(&mut self, now: Instant) {
        self.looked = (now, self.service);
    }
}

fn wait(service: Duration, ahead: usize, concurrency: usize) -> Duration {
    let before = u32::try_from(ahead + 1).unwrap_or(u32::MAX);
    service.saturating_mul(before) / u32::try_from(concurrency.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_wait_is_the_queue_by_the_calls_at_once() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        assert_eq!(pace.until_answered(10_000, 1), Duration::ZERO, "nothing is known");
        assert!(pace.ended(Spent::Answered(SECOND)), "it is worth a look");
        assert_eq!(pace.until_begun_as_it_seems(63, 64, now), SECOND);
        assert_eq!(pace.until_answered(127, 64), 3 * SECOND);
        pace.looked(now);
        assert!(!pace.ended(Spent::Answered(SECOND)) && !pace.ended(Spent::AtLeast(SECOND / 2)));
        assert_eq!(pace.until_answered(63, 64), 2 * SECOND);
        assert!(pace.ended(Spent::AtLeast(9 * SECOND)), "it has become slower");
    }

    #[test]
    fn who_has_not_answered_yet_takes_as_long_as_it_has_had() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        assert_eq!(pace.until_answered_as_it_seems(63, 64, now + SECOND), 2 * SECOND);
        pace.started(now + SECOND);
        assert_eq!(pace.until_answered_as_it_seems(63, 64, now + SECOND), Duration::ZERO);
        pace.ended(Spent::Answered(SECOND));
        assert_eq!(pace.until_answered_as_it_seems(63, 64, now + 9 * SECOND), 2 * SECOND, "then its answers say it");
    }
}
