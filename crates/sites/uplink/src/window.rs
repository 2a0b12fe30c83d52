//! How many bytes may be in flight: two round trips at the measured rate.
//!
//! More would only wait in the buffers of a slow path, in front of every call and small message.

use std::time::Duration;

const SMALLEST: usize = 4 << 10;
const FIRST: usize = 16 << 10;
const LARGEST: usize = 4 << 20;

/// A shorter round trip counts as this long, so that the pauses of either process don't empty a fast link.
const SHORTEST_TRIP: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub(crate) bytes: usize,
    /// The round trip without queues.
    shortest: Option<Duration>,
    pub(crate) round_trip: Option<Duration>,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: FIRST, shortest: None, round_trip: None }
    }
}

impl Window {
    /// Records that a frame was acknowledged after `took`, and `delivered` bytes in that time.
    pub(crate) fn measured(&mut self, took: Duration, delivered: u64) {
        // The smallest window builds no queue, so then the path itself has become longer.
        let shortest = self.shortest.filter(|_| self.bytes > SMALLEST).map_or(took, |known| known.min(took));
        self.shortest = Some(shortest);
        self.round_trip = Some(self.round_trip.map_or(took, |mean| (mean * 3 + took) / 4));
        let allowed = shortest.max(SHORTEST_TRIP) * 2;
        let fitting = delivered as f64 * allowed.as_secs_f64() / took.as_secs_f64().max(1e-4);
        let fitting = (fitting as usize).clamp(SMALLEST, LARGEST);
        if fitting > self.bytes {
            self.bytes = fitting.min(self.bytes * 2);
        } else if took > allowed {
            self.bytes = (self.bytes * 3 + fitting) / 4;
        }
    }
}
