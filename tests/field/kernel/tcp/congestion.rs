//! How much a TCP connection may have in flight, and how long it waits for an acknowledgement.
//!
//! Source: RFC 6298 and RFC 6582 (NewReno), with the constants of Linux.

use std::time::Duration;

use super::MSS;

const FIRST_TIMEOUT: Duration = Duration::from_secs(1);
const LEAST_MARGIN: Duration = Duration::from_millis(200);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Congestion {
    pub(super) window: u64,
    threshold: u64,
    /// The smoothed round trip, and its variation.
    round_trip: Option<(Duration, Duration)>,
    /// The timeouts since the last progress.
    pub(super) timeouts: u32,
}

impl Congestion {
    pub(super) const fn new() -> Self {
        Self { window: 10 * MSS, threshold: u64::MAX, round_trip: None, timeouts: 0 }
    }

    pub(super) fn timeout(&self) -> Duration {
        let base = self.round_trip.map_or(FIRST_TIMEOUT, |(mean, variation)| mean + LEAST_MARGIN.max(4 * variation));
        (base * (1 << self.timeouts)).min(LONGEST_TIMEOUT)
    }

    pub(super) fn measure(&mut self, sample: Duration) {
        self.round_trip = Some(match self.round_trip {
            Some((mean, variation)) => ((7 * mean + sample) / 8, (3 * variation + mean.abs_diff(sample)) / 4),
            None => (sample, sample / 2),
        });
    }

    /// A window that is not used does not grow.
    pub(super) fn grow(&mut self, acknowledged: u64, in_flight: u64) {
        if 2 * in_flight >= self.window {
            self.window += if self.window < self.threshold { acknowledged } else { MSS * acknowledged / self.window };
        }
    }

    pub(super) fn halve(&mut self, in_flight: u64) {
        self.threshold = (in_flight / 2).max(2 * MSS);
        self.window = self.threshold;
    }

    pub(super) fn time_out(&mut self, in_flight: u64) {
        if self.timeouts == 0 {
            self.halve(in_flight);
        }

        self.window = MSS;
        self.timeouts += 1;
    }
}
