//! Wakes the timer task.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

const NEVER: u64 = u64::MAX;

/// The next wake-up time of the timer task. Setting an earlier time wakes the task. Setting a later one, the usual
/// case, costs one comparison.
#[derive(Debug)]
pub(crate) struct Alarm {
    since: Instant,
    /// Microseconds since `since`.
    at: AtomicU64,
    wake: Notify,
}

impl Alarm {
    pub(crate) fn new(now: Instant) -> Self {
        Self { since: now, at: AtomicU64::new(NEVER), wake: Notify::new() }
    }

    /// Makes the task wake up no later than `at`.
    pub(crate) fn set(&self, at: Instant) {
        let at = self.micros(at);
        if at < self.at.load(Ordering::Acquire) {
            self.at.fetch_min(at, Ordering::AcqRel);
            self.wake.notify_one();
        }
    }

    /// Clears the alarm. The task calls this before it scans the timers, so that it notices a timer set during the
    /// scan.
    pub(crate) fn begin(&self) {
        self.at.store(NEVER, Ordering::Release);
    }

    /// Sleeps until `next`, or until an earlier time that was set since [`Alarm::begin`].
    pub(crate) async fn wait(&self, next: Option<Instant>) {
        if let Some(next) = next {
            self.at.fetch_min(self.micros(next), Ordering::AcqRel);
        }
        let at = self.at.load(Ordering::Acquire);
        if at == NEVER {
            return self.wake.notified().await;
        }
        let at = self.since + Duration::from_micros(at);
        tokio::select! {
            () = tokio::time::sleep_until(at.into()) => {}
            () = self.wake.notified() => {}
        }
    }

    fn micros(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.since).as_micros()).map_or(NEVER - 1, |at| at.saturating_add(1))
    }
}
