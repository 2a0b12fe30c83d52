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

    /// Time until the answer to a call with `ahead` calls before it, judging by finished calls only.
    pub(crate) fn until_answered(&self, ahead: usize, concurrency: usize) -> Duration {
        wait(self.average, ahead, concurrency).saturating_add(self.average)
    }

    /// Expected time until a call with `ahead` calls before it starts.
    pub(crate) fn expected_wait(&self, ahead: usize, concurrency: usize, now: Instant) -> Duration {
        wait(self.per_call(now), ahead, concurrency)
    }

    /// Expected time until a call with `ahead` calls before it is answered.
    pub(crate) fn expected_latency(&self, ahead: usize, concurrency: usize, now: Instant) -> Duration {
        self.expected_wait(ahead, concurrency, now).saturating_add(self.per_call(now))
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

    #[test]
    fn the_wait_is_the_queue_length_divided_by_the_concurrency() {
        let now = Instant::now();
        let mut service_time = ServiceTime::new(now);
        assert_eq!(service_time.until_answered(10_000, 1), Duration::ZERO, "nothing is known");
        assert!(service_time.ended(TimeSample::Answered(SECOND)), "it is worth a look");
        assert_eq!(service_time.expected_wait(63, 64, now), SECOND);
        assert_eq!(service_time.until_answered(127, 64), 3 * SECOND);
        service_time.scanned(now);
        assert!(
            !service_time.ended(TimeSample::Answered(SECOND)) && !service_time.ended(TimeSample::AtLeast(SECOND / 2))
        );
        assert_eq!(service_time.until_answered(63, 64), 2 * SECOND);
        assert!(service_time.ended(TimeSample::AtLeast(9 * SECOND)), "it has become slower");
    }

    #[test]
    fn before_the_first_answer_the_running_time_is_the_estimate() {
        let now = Instant::now();
        let mut service_time = ServiceTime::new(now);
        assert_eq!(service_time.expected_latency(63, 64, now + SECOND), 2 * SECOND);
        service_time.started(now + SECOND);
        assert_eq!(service_time.expected_latency(63, 64, now + SECOND), Duration::ZERO);
        service_time.ended(TimeSample::Answered(SECOND));
        assert_eq!(service_time.expected_latency(63, 64, now + 9 * SECOND), 2 * SECOND, "then its answers say it");
    }
}
