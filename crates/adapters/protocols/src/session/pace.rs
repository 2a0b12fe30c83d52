//! Slows a fast publisher while its subscribers fall behind.
//!
//! A NATS or MQTT client can write a burst faster than a healthy subscriber reads it. Without a brake, such a burst would
//! overflow the subscriber's queue within a second. The brake is only a rate limit, so no subscriber can stop a publisher.

use std::time::{Duration, Instant};

/// The subscribers are checked once per this many published bytes.
const STEP_BYTES: usize = 256 << 10;

/// The least time that a step takes when a queue is [`MOST_FILL`] full: just under 1 MB/s. Slower publishers never wait.
const SLOWEST_STEP: Duration = Duration::from_millis(270);

/// The brake is fully on from here. The rest of the queue is for the moments in which the reader takes nothing.
const MOST_FILL: f64 = 0.75;

/// A queue that is less full than this needs no brake.
const LEAST_FILL: f64 = 1.0 / 16.0;

#[derive(Debug, Default)]
pub(super) struct Pace {
    bytes: usize,
    step_start: Option<Instant>,
    /// The client's input is not read until then.
    pub(super) paused_until: Option<Instant>,
}

impl Pace {
    /// Counts published bytes. `fill` returns the used fraction of the fullest subscriber's queue.
    #[inline]
    pub(super) fn published(&mut self, bytes: usize, now: Instant, fill: impl FnOnce() -> f64) {
        self.bytes += bytes;
        if self.bytes < STEP_BYTES {
            return;
        }
        let (fill, steps) = (fill().min(1.0), std::mem::take(&mut self.bytes) as f64 / STEP_BYTES as f64);
        let end = self.step_start.unwrap_or(now) + SLOWEST_STEP.mul_f64(brake(fill) * steps);
        self.paused_until = (fill >= LEAST_FILL && end > now).then_some(end);
        self.step_start = self.paused_until.or(Some(now));
    }
}

/// From 0 to 1. It rises slowly at first, so that a fast reader with a short backlog keeps its fast publisher.
fn brake(fill: f64) -> f64 {
    let part = (fill / MOST_FILL).min(1.0);
    0.05 * part + 0.95 * part.powi(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_publisher_with_a_lagging_subscriber_pauses() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        let mut step = |ms, fill| {
            pace.published(STEP_BYTES, start + Duration::from_millis(ms), || fill);
            pace.paused_until.map(|until| (until - start).as_millis())
        };
        assert_eq!([step(0, 0.01), step(1, 0.25), step(15, 0.75), step(600, 1.0)], [None, Some(14), Some(284), None]);
    }
}
