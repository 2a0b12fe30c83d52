//! Keeps the members of a realm from dialling one member on a thin link all at once.
//!
//! Each dialler has a budget of its own, and cannot see the others. So it waits for a random part of the time that all
//! of them would need together.
//!
//! A link that is swamped with handshakes drops most of them, and then looks like a firewall. If each dialler tried other
//! transports and the overlay as well, the member would get several handshakes from each, and be declared failed again.

use std::time::{Duration, Instant};

use crate::path::Path;

/// The time for each member of a large realm to dial one that has returned. Its link may well be fast.
const RETURN_SHARE: Duration = Duration::from_millis(150);
const LONGEST_RETURN: Duration = Duration::from_secs(3);

/// The time for each member to dial one whose link is congested. It doubles with each further failure.
const CONGESTED_SHARE: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(45);

/// For this long after a sign of congestion, any failure counts as another sign.
const CONGESTED: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Crowd {
    was_lost: bool,
    /// Whether all links have opened over QUIC since either node has moved. `None` before the first.
    is_in_reach: Option<bool>,
    /// The member has returned where it was in reach, so silence at this dial is a sign of congestion.
    is_crowded: bool,
    failures: u32,
    congested_at: Option<Instant>,
    not_before: Option<Instant>,
}

impl Crowd {
    pub(super) const fn member_failed(&mut self) {
        self.was_lost = true;
    }

    /// One of the two nodes has other addresses, so the earlier links say nothing about the way between them.
    pub(super) const fn moved(&mut self) {
        (self.is_in_reach, self.is_crowded) = (None, false);
    }

    /// Either node has opened a link.
    pub(super) fn opened(&mut self, path: Path) {
        self.is_in_reach = Some(path == Path::Quic && self.is_in_reach != Some(false));
        self.is_crowded = false;
    }

    /// How long a dial has to wait. `members` is how many others may be dialling too.
    pub(super) fn pause(&mut self, members: u32, is_large: bool, now: Instant) -> Duration {
        let congested = self.not_before.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        if std::mem::take(&mut self.was_lost) && is_large {
            self.is_crowded = self.is_in_reach == Some(true);
            return congested.max(part_of(LONGEST_RETURN.min(RETURN_SHARE * members)));
        }
        congested
    }

    pub(super) fn is_congested(&self, now: Instant) -> bool {
        self.is_crowded || self.congested_at.is_some_and(|at| now < at + CONGESTED)
    }

    /// `was_slow` means that the member has answered, but slowly. Otherwise the silence may be that of a firewall.
    pub(super) fn dial_failed(&mut self, was_slow: bool, members: u32, now: Instant) {
        if was_slow {
            self.congested_at = Some(now);
        }
        if self.is_congested(now) {
            self.failures = self.failures.saturating_add(1);
            let all = CONGESTED_SHARE * members.saturating_sub(1);
            self.not_before = Some(now + part_of(sinew_core::backoff(all, self.failures, LONGEST)));
        }
        self.is_crowded = false;
    }

    pub(super) fn linked(&mut self, was_slow: bool, now: Instant) {
        *self = Self { congested_at: was_slow.then_some(now), is_in_reach: self.is_in_reach, ..Self::default() };
    }
}

fn part_of(time: Duration) -> Duration {
    time.mul_f64(rand::random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_answers_make_a_dial_wait() {
        let (mut crowd, now) = (Crowd::default(), Instant::now());

        crowd.dial_failed(false, 24, now);
        assert_eq!(crowd.pause(24, true, now), Duration::ZERO);

        crowd.dial_failed(true, 24, now);
        assert!(crowd.pause(24, true, now) > Duration::ZERO);
        assert_eq!(crowd.pause(24, true, now + LONGEST), Duration::ZERO);

        crowd.linked(false, now);
        assert!(!crowd.is_congested(now));
    }

    /// A member of a large realm that has had links on these paths, and is dialled after its return.
    fn returned(paths: &[Path], now: Instant) -> Crowd {
        let mut crowd = Crowd::default();
        paths.iter().for_each(|path| crowd.opened(*path));
        crowd.member_failed();
        crowd.pause(24, true, now);
        crowd
    }

    #[test]
    fn the_first_silence_of_a_returned_member_counts_as_congestion() {
        let now = Instant::now();
        let mut crowd = returned(&[Path::Quic], now);
        assert!(crowd.is_congested(now));

        crowd.dial_failed(false, 24, now);
        assert!(crowd.pause(24, true, now) > Duration::ZERO);
        assert!(!crowd.is_congested(now));
    }

    #[test]
    fn a_member_that_has_needed_another_way_or_has_moved_gets_all_ways_at_once() {
        let now = Instant::now();
        assert!(!returned(&[], now).is_congested(now));
        assert!(!returned(&[Path::Overlay, Path::Quic], now).is_congested(now));

        let mut crowd = returned(&[Path::Quic], now);
        crowd.moved();
        assert!(!crowd.is_congested(now));
    }
}
