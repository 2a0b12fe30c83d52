//! Estimates how long a provider takes per call, and from that how long queued calls will wait.

use std::time::{Duration, Instant};

/// Minimum interval between queue scans that timers trigger.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);

/// What a finished call shows about its provider's time per call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeSample {
    /// The provider answered after this time.
    Answered(Duration),
    /// The call was abandoned after this time.
    AtLeast(Duration),
    Unknown,
}

/// The estimate for one provider.
#[derive(Debug)]
pub(crate) struct ServiceTime {
    /// Moving average of the time per call. Zero until the first call ends.
    average: Duration,
    /// When the latest call was dispatched.
    started: Instant,
    /// The time of the last queue scan, and the average at that time.
    scanned: (Instant, Duration),
}

/// When the calls in a provider's queue are expected to be answered.
#[derive(Debug)]
pub(crate) struct Forecast {
    pub(crate) has_free_slot: bool,
    now: Instant,
    per_call: Duration,
    /// The time until the next start, and between two further starts.
    first: Duration,
    interval: Duration,
}

impl Forecast {
    /// Whether a call with `ahead` calls before it would miss its deadline.
    pub(crate) fn is_late(&self, ahead: usize, deadline: Instant) -> bool {
        !self.is_in_time(self.wait(ahead), deadline)
    }

    /// Whether it would meet its deadline even after a slightly longer wait. A late answer is wasted work.
    pub(crate) fn is_safe(&self, ahead: usize, deadline: Instant) -> bool {
        let wait = self.wait(ahead);
        self.is_in_time(wait.saturating_add(wait / 8), deadline)
    }

    fn wait(&self, ahead: usize) -> Duration {
        self.interval.saturating_mul(u32::try_from(ahead).unwrap_or(u32::MAX)).saturating_add(self.first)
    }

    fn is_in_time(&self, wait: Duration, deadline: Instant) -> bool {
        wait.saturating_add(self.per_call) <= deadline.saturating_duration_since(self.now)
    }
}

impl ServiceTime {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { average: Duration::ZERO, started: now, scanned: (now, Duration::ZERO) }
    }

    pub(crate) const fn started(&mut self, now: Instant) {
        self.started = now;
    }

    /// Adds a sample. Returns whether the provider has slowed down enough to justify another queue scan.
    pub(crate) fn ended(&mut self, sample: TimeSample) -> bool {
        let took = match sample {
            TimeSample::Answered(took) => took,
            TimeSample::AtLeast(took) if took > self.average => took,
            TimeSample::AtLeast(_) | TimeSample::Unknown => return false,
        };
        self.average = if self.average.is_zero() { took } else { (self.average * 7 + took) / 8 };
        self.average > self.scanned.1 + self.scanned.1 / 8
    }

    /// The forecast for a call that finds all slots taken, judging by finished calls only.
    pub(crate) fn for_new_call(&self, concurrency: usize, now: Instant) -> Forecast {
        self.forecast(self.average, concurrency, false, now)
    }

    /// The forecast for the calls that are waiting.
    pub(crate) fn for_queue(&self, concurrency: usize, has_free_slot: bool, now: Instant) -> Forecast {
        self.forecast(self.per_call(now), concurrency, has_free_slot, now)
    }

    fn forecast(&self, per_call: Duration, concurrency: usize, has_free_slot: bool, now: Instant) -> Forecast {
        let interval = wait(per_call, 0, concurrency);
        let passed = if has_free_slot { interval } else { now.saturating_duration_since(self.started) };
        Forecast { has_free_slot, now, per_call, first: interval.saturating_sub(passed), interval }
    }

    /// Expected time until a call with `ahead` calls before it starts, if the running calls have only just begun.
    pub(crate) fn expected_wait(&self, ahead: usize, concurrency: usize, now: Instant) -> Duration {
        wait(self.per_call(now), ahead, concurrency)
    }

    /// Expected time per call. Until the first call ends, the age of the newest running call serves as a lower bound.
    fn per_call(&self, now: Instant) -> Duration {
        if self.average.is_zero() { now.saturating_duration_since(self.started) } else { self.average }
    }

    pub(crate) fn may_scan(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.scanned.0) >= SCAN_INTERVAL
    }

    /// Records a queue scan.
    pub(crate) const fn scanned(&mut self, now: Instant) {
        self.scanned = (now, self.average);
    }
}

fn wait(average: Duration, ahead: usize, concurrency: usize) -> Duration {
    let before = u32::try_from(ahead + 1).unwrap_or(u32::MAX);
    average.saturating_mul(before) / u32::try_from(concurrency.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn latency(forecast: &Forecast, ahead: usize) -> Duration {
        forecast.wait(ahead) + forecast.per_call
    }

    #[test]
    fn the_time_that_a_call_has_run_shortens_the_wait() {
        let now = Instant::now();
        let mut service_time = ServiceTime::new(now);
        service_time.ended(TimeSample::Answered(4 * SECOND));
        assert!(service_time.for_new_call(1, now).is_safe(0, now + 10 * SECOND));
        assert!(service_time.for_new_call(1, now).is_late(1, now + 10 * SECOND));
        assert_eq!(latency(&service_time.for_new_call(1, now + 3 * SECOND), 1), 9 * SECOND);
    }

    #[test]
    fn the_wait_is_the_queue_length_divided_by_the_concurrency() {
        let now = Instant::now();
        let mut service_time = ServiceTime::new(now);
        assert_eq!(latency(&service_time.for_new_call(1, now), 10_000), Duration::ZERO, "nothing is known");
        assert!(service_time.ended(TimeSample::Answered(SECOND)), "it is worth a look");
        assert_eq!(service_time.expected_wait(63, 64, now), SECOND);
        assert_eq!(latency(&service_time.for_new_call(64, now), 127), 3 * SECOND);
        service_time.scanned(now);
        assert!(
            !service_time.ended(TimeSample::Answered(SECOND)) && !service_time.ended(TimeSample::AtLeast(SECOND / 2))
        );
        assert_eq!(latency(&service_time.for_new_call(64, now), 63), 2 * SECOND);
        assert!(service_time.ended(TimeSample::AtLeast(9 * SECOND)), "it has become slower");
    }

    #[test]
    fn before_the_first_answer_the_running_time_is_the_estimate() {
        let now = Instant::now();
        let mut service_time = ServiceTime::new(now);
        assert_eq!(latency(&service_time.for_queue(64, false, now + SECOND), 64), 2 * SECOND);
        service_time.started(now + SECOND);
        assert_eq!(latency(&service_time.for_queue(64, false, now + SECOND), 64), Duration::ZERO);
        service_time.ended(TimeSample::Answered(SECOND));
        assert_eq!(
            latency(&service_time.for_queue(64, false, now + 9 * SECOND), 64),
            2 * SECOND,
            "then its answers say it"
        );
    }
}
