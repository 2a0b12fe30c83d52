//! The monotonic clock of the runtime, which a simulation can pause and advance, and a clock that includes suspends.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The current time. Outside of a paused runtime it is that of [`Instant::now`].
#[inline]
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The time that has passed since `earlier`, or zero if that is in the future.
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// A smaller difference between the two clocks is no suspend.
const MIN_SUSPEND_MS: u64 = 50;

/// The first reading of both clocks. In this order, a pause between the readings cannot look like a suspend.
#[allow(clippy::disallowed_methods, reason = "only the real clock can show a suspend")]
static START: LazyLock<(Instant, Duration)> = LazyLock::new(|| (Instant::now(), running_time()));

static SUSPENDED_MS: AtomicU64 = AtomicU64::new(0);

/// The time since the machine started. Unlike [`Instant`] it includes suspends, and nobody can set it.
#[cfg(unix)]
pub fn running_time() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = rustix::time::ClockId::Monotonic;

    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

/// The time since the first call. Here [`Instant`] includes suspends.
#[cfg(not(unix))]
pub fn running_time() -> Duration {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    FIRST.elapsed()
}

/// The milliseconds that [`Instant`] has missed since the first call, because the machine was suspended.
#[allow(clippy::disallowed_methods, reason = "only the real clock can show a suspend")]
pub fn suspended_ms() -> u64 {
    let (start, running_at_start) = *START;
    let running = running_time().saturating_sub(running_at_start);
    let measured = running.saturating_sub(start.elapsed()).as_millis() as u64;

    if measured >= known_suspended_ms() + MIN_SUSPEND_MS {
        SUSPENDED_MS.fetch_max(measured, Ordering::Relaxed);
    }
    known_suspended_ms()
}

/// The last result of [`suspended_ms`]. It reads no clock.
#[inline]
pub fn known_suspended_ms() -> u64 {
    SUSPENDED_MS.load(Ordering::Relaxed)
}

/// A moment by the clock of times to live, which counts milliseconds and includes suspends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Stamp(pub i64);

impl Stamp {
    /// The present.
    pub fn now() -> Self {
        Self::at(now())
    }

    /// The present, for a caller that has just read the monotonic clock.
    pub fn at(now: Instant) -> Self {
        suspended_ms();
        Self::quickly(now)
    }

    /// Like [`Stamp::at`], but too early after a suspend that nobody has noticed yet.
    pub(crate) fn quickly(now: Instant) -> Self {
        let millis = now.saturating_duration_since(START.0).as_millis() as u64 + known_suspended_ms();
        Self(millis.try_into().unwrap_or(i64::MAX))
    }

    /// Its value on the wire.
    pub fn millis(self) -> u64 {
        self.0.try_into().unwrap_or(0)
    }

    /// The same moment by the monotonic clock, or `now` if it has passed.
    pub fn to_instant(self, now: Instant) -> Instant {
        now + Duration::from_millis(self.millis().saturating_sub(Self::at(now).millis()))
    }
}
