//! Periodic timers that fire together. Waking up costs an idle process more than the work that follows.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::time::{Interval, MissedTickBehavior, interval_at};

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

thread_local! {
    static IS_ALIGNED: Cell<bool> = const { Cell::new(true) };
}

/// Lets each timer of this thread count from its own start. In a simulation, a moment of real time would change the run.
#[doc(hidden)]
pub fn unalign_ticks() {
    IS_ALIGNED.set(false);
}

/// The first multiple of `period` after `now`, counted from a moment that the whole process shares.
pub fn next_tick(period: Duration, now: Instant) -> Instant {
    let origin = if IS_ALIGNED.get() { *ORIGIN } else { now };
    let passed = now.saturating_duration_since(origin).as_nanos() % period.as_nanos().max(1);
    now + period - Duration::from_nanos(passed as u64)
}

/// An interval that fires at each [`next_tick`], and skips those that it has missed. Needs tokio's time driver.
pub fn ticks(period: Duration) -> Interval {
    let first = next_tick(period, tokio::time::Instant::now().into_std());
    let mut interval = interval_at(first.into(), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}
