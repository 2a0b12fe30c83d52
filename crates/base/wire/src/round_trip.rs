//! How timeouts follow the round trip. All parts of the protocol that wait for a peer use this one rule.

use std::time::Duration;

/// Enough for an answer whose packet is lost twice, since each retransmission waits twice as long as the one before.
const ROUND_TRIPS: u32 = 6;

/// A longer round trip counts as this long, so that a peer cannot make others wait without limit.
const LONGEST: Duration = Duration::from_secs(5);

/// How long to wait for a peer: `timeout`, or six round trips if that is longer.
///
/// ```
/// # use std::time::Duration;
/// # use sinew_wire::round_trip::patience;
/// let timeout = Duration::from_secs(3);
/// assert_eq!(patience(timeout, Duration::from_millis(80)), timeout);
/// assert_eq!(patience(timeout, Duration::from_secs(2)), Duration::from_secs(12));
/// assert_eq!(patience(timeout, Duration::MAX), Duration::from_secs(30));
/// ```
pub fn patience(timeout: Duration, round_trip: Duration) -> Duration {
    timeout.max(round_trip.min(LONGEST) * ROUND_TRIPS)
}

/// The round trip to a peer: the shorter of the last two measurements. One late answer is more likely a pause of either
/// process than a longer path, and must not delay noticing that the peer has died.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoundTrip(Option<[Duration; 2]>);

impl RoundTrip {
    /// Records how long an answer took.
    pub fn measured(&mut self, took: Duration) {
        self.0 = Some([self.0.map_or(took, |[_, last]| last), took]);
    }

    /// `None` before the first measurement.
    pub fn get(&self) -> Option<Duration> {
        self.0.map(|[before, last]| before.min(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_rises_with_the_second_late_answer_and_falls_at_once() {
        let mut round_trip = RoundTrip::default();
        assert_eq!(round_trip.get(), None);
        for (took, expected) in [(1, 1), (2_000, 1), (1, 1), (600, 1), (700, 600), (2, 2)] {
            round_trip.measured(Duration::from_millis(took));
            assert_eq!(round_trip.get(), Some(Duration::from_millis(expected)));
        }
    }
}
