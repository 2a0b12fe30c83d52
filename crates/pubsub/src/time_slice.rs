//! Limits how long a task works without yielding.

use std::time::{Duration, Instant};

const MAX_DURATION: Duration = Duration::from_millis(1);

/// The time since a task last yielded.
#[derive(Debug)]
pub(crate) struct TimeSlice(Instant);

impl TimeSlice {
    pub(crate) fn begin() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.elapsed() >= MAX_DURATION
    }
}
