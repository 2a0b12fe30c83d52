//! Limits how long a task works without yielding.

use std::time::{Duration, Instant};

use sinew_connection::clock;

const MAX_DURATION: Duration = Duration::from_millis(1);

/// The time since a task last yielded.
#[derive(Debug)]
pub(crate) struct TimeSlice(Instant);

impl TimeSlice {
    pub(crate) fn begin() -> Self {
        Self(clock::now())
    }

    pub(crate) fn is_over(&self) -> bool {
        clock::since(self.0) >= MAX_DURATION
    }

    /// If the slice is over, lets other tasks run and begins the next one.
    pub(crate) async fn yield_if_over(&mut self) {
        if self.is_over() {
            tokio::task::yield_now().await;
            *self = Self::begin();
        }
    }
}
