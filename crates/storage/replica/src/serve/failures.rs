//! Tracks for how long the writes of this node's clients have been failing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_wire::stream::{Rejection, Response};

/// Failures that are further apart than this are separate events, such as two elections.
const GAP: Duration = Duration::from_secs(6);

/// The first and the latest failure of the last series. A write to another stream that succeeds does not end it.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<Option<(Instant, Instant)>>);

impl Failures {
    pub(super) fn note(&self, now: Instant) {
        let mut series = self.0.lock();
        let first = series.filter(|(_, latest)| now - *latest <= GAP).map_or(now, |(first, _)| first);
        *series = Some((first, now));
    }

    /// Notes the response to a write, if the store is at fault and not the client.
    pub(super) fn note_response(&self, response: &Response) {
        use Rejection::{DiskFull, Full, Unavailable};
        if let Response::Interrupted | Response::Rejected(Full(_)) | Response::NotExecuted(DiskFull | Unavailable(_)) =
            response
        {
            self.note(clock::now());
        }
    }

    /// The length of the series, or zero if it is over.
    pub(super) fn duration(&self, now: Instant) -> Duration {
        let series = self.0.lock().filter(|(_, latest)| now - *latest <= GAP);
        series.map_or(Duration::ZERO, |(first, latest)| latest - first)
    }
}

#[test]
fn only_failures_that_follow_each_other_add_up() {
    let start = clock::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let failures = Failures::default();
    [0, 2, 20, 25, 30].into_iter().for_each(|seconds| failures.note(at(seconds)));

    assert_eq!(failures.duration(at(31)).as_secs(), 10);
    assert_eq!(failures.duration(at(40)).as_secs(), 0);
}
