//! Notices a QUIC path that passes small packets and drops the large ones.
//!
//! Acknowledgements keep arriving on such a path, so the link looks alive, while its stream is stuck for good. quinn's own
//! detection only lowers the packet size to 1,200 bytes.

use std::time::{Duration, Instant};

/// The path is judged after each period, and has to be bad in several in a row.
const PERIOD: Duration = Duration::from_secs(2);
const BAD_PERIODS: u32 = 2;

/// A period with fewer lost bytes says nothing. These are three packets.
const LEAST_LOST: u64 = 3_600;

/// Totals of one connection, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Losses {
    pub(crate) sent: u64,
    pub(crate) lost: u64,
}

/// Watches the [losses](crate::Signs::losses) of one link.
#[derive(Debug)]
pub struct BlackHole {
    since: Instant,
    before: Losses,
    bad_periods: u32,
}

impl BlackHole {
    /// For a link that has just opened.
    pub fn new(now: Instant) -> Self {
        Self { since: now, before: Losses::default(), bad_periods: 0 }
    }

    /// Whether nearly all that the link sends has been getting lost for some seconds.
    pub fn is_found(&mut self, losses: impl FnOnce() -> Losses, now: Instant) -> bool {
        if now < self.since + PERIOD {
            return false;
        }

        let before = std::mem::replace(&mut self.before, losses());
        let (sent, lost) = (self.before.sent - before.sent, self.before.lost - before.lost);
        self.since = now;
        self.bad_periods = if lost >= LEAST_LOST && lost >= sent - sent / 8 { self.bad_periods + 1 } else { 0 };
        self.bad_periods >= BAD_PERIODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pair has the bytes that are sent and lost in one period.
    fn is_found(periods: &[(u64, u64)]) -> bool {
        let (mut now, mut total) = (Instant::now(), Losses::default());
        let mut watch = BlackHole::new(now);
        periods.iter().any(|(sent, lost)| {
            (now, total) = (now + PERIOD, Losses { sent: total.sent + sent, lost: total.lost + lost });
            watch.is_found(|| total, now)
        })
    }

    #[test]
    fn only_a_lasting_loss_of_nearly_everything_counts() {
        assert!(is_found(&[(50_000, 0), (10_000, 9_600), (10_000, 9_600)]));
        assert!(!is_found(&[(10_000, 9_600), (10_000, 1_200), (10_000, 9_600)]));
        assert!(!is_found(&[(50_000, 25_000); 9]));
        assert!(!is_found(&[(1_200, 1_200); 9]));
    }
}
