//! The monotonic clock of the runtime, which a simulation can pause and advance.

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
