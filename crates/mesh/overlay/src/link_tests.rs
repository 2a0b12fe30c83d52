//! Says when a node tests whether its link is thin. This does no I/O.
//!
//! A thin link is tested to notice its end. Any other is tested only after two peers have answered late or failed, which
//! may have other causes. The pauses grow while the tests change nothing, so neither costs many bytes.

use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// The bounds of the time between two tests. They also hold for single pings, whose pause grows with a connection's age.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_secs(5);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// The factor from one pause to the next.
const BACKOFF: u32 = 4;

#[derive(Debug)]
pub(crate) struct LinkTests {
    pause: Duration,
    /// When the last test began, or the verdict last changed.
    last: Instant,
    is_thin: bool,
    /// The last peer with trouble since the last test, and whether another one has had some before it.
    troubled: Option<PeerId>,
    is_doubted: bool,
}

impl LinkTests {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { pause: SHORTEST_PAUSE, last: now, is_thin: false, troubled: None, is_doubted: false }
    }

    pub(crate) fn note_trouble(&mut self, peer: PeerId) {
        self.is_doubted |= self.troubled.replace(peer).is_some_and(|other| other != peer);
    }

    pub(crate) fn is_due(&mut self, is_thin: bool, now: Instant) -> bool {
        if is_thin != self.is_thin {
            *self = Self { is_thin, ..Self::new(now) };
        }
        (is_thin || self.is_doubted) && self.last + self.pause <= now
    }

    pub(crate) fn begin(&mut self, now: Instant) {
        let was_calm = !self.is_thin && self.last + self.pause * BACKOFF < now;
        self.pause = if was_calm { SHORTEST_PAUSE } else { (self.pause * BACKOFF).min(LONGEST_PAUSE) };
        (self.last, self.troubled, self.is_doubted) = (now, None, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the tests in half an hour. `late` names the peers that answer late in a second.
    fn tests(is_thin: bool, late: impl Fn(u64) -> &'static [u8]) -> Vec<u64> {
        let start = Instant::now();
        let mut tests = LinkTests::new(start);

        let begins = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            late(*second).iter().for_each(|key| tests.note_trouble(PeerId::from_public_key([*key; 32])));
            tests.is_due(is_thin, now).then(|| tests.begin(now)).is_some()
        };
        (0..1_800).filter(begins).collect()
    }

    #[test]
    fn a_thin_link_and_a_jittery_one_are_tested_ever_more_rarely() {
        assert_eq!(tests(true, |_| &[]), [5, 25, 105, 425, 1_025, 1_625]);
        assert_eq!(tests(false, |_| &[1, 2]), [5, 25, 105, 425, 1_025, 1_625]);
    }

    #[test]
    fn a_fast_link_is_tested_at_once_after_two_late_peers_and_never_after_one() {
        assert_eq!(tests(false, |second| if second % 500 == 100 { &[1, 2] } else { &[] }), [100, 600, 1_100, 1_600]);
        assert!(tests(false, |_| &[1]).is_empty());
    }
}
