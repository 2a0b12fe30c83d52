//! Other nodes take a while to learn of a want. Until then a retained value may cross without its message.

use std::time::{Duration, Instant};

const LEARNING_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct NewWants {
    /// When the latest one started.
    latest: Option<Instant>,
    /// When the link last came back from an absence.
    renewed: Option<Instant>,
}

impl NewWants {
    pub(crate) const fn add(&mut self, now: Instant) {
        self.latest = Some(now);
    }

    pub(crate) const fn renew_all(&mut self, now: Instant) {
        self.latest = Some(now);
        self.renewed = Some(now);
    }

    pub(crate) fn has_any(&self, at: Instant) -> bool {
        self.latest.is_some_and(|since| self.has(since, at))
    }

    /// Whether the want that exists `since` counts as new.
    pub(crate) fn has(&self, since: Instant, at: Instant) -> bool {
        at < since.max(self.renewed.unwrap_or(since)) + LEARNING_TIME
    }
}
