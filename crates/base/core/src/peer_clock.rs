//! Translates the clock of a link's other end, so that the receiver of a message knows how long it has waited.
//!
//! A frame's arrival by our clock, minus its departure by the peer's, is the offset between the clocks plus the frame's
//! delay. As in LEDBAT (RFC 6817), the least of these differences stands for a frame that has not waited. That alone
//! cannot tell a backlog from a clock that has fallen behind, so the receiver also asks for the peer's time.

/// The pause between an answer and the next question: after a message with a time to live, and before the first one.
const ASK_IN_USE_MS: i64 = 1_000;
const ASK_UNUSED_MS: i64 = 60_000;

/// An answer that follows fewer bytes than this has not waited behind the link's own traffic.
const QUIET_BYTES: u64 = 4 << 10;

/// A longer delay counts as the link's least once it has lasted for this time and this many quiet round trips. A
/// dropout delays only one of them.
const PERIOD_MS: i64 = 30_000;
const PERIOD_ANSWERS: u32 = 3;

/// Two clocks may drift apart by a millisecond in this time.
const DRIFT_MS: i64 = 10_000;

/// Both clocks are rounded to milliseconds.
const ROUNDING_MS: i64 = 2;

/// What one end of a link knows about the clock of the other. All times are milliseconds since any fixed moment.
#[derive(Debug, Default)]
pub struct PeerClock {
    /// The offset between the clocks, plus the link's least delay.
    offset: Option<i64>,
    observed_at: i64,
    least_round_trip: Option<i64>,
    period: Option<Period>,
    /// The time of the open question, and the bytes that the link had received by then.
    asked: Option<(i64, u64)>,
    answered_at: Option<i64>,
    is_in_use: bool,
}

/// The measurements that will replace the offset.
#[derive(Debug)]
struct Period {
    begun: i64,
    offset: i64,
    quiet_answers: u32,
}

impl PeerClock {
    /// Whether to ask for the peer's time now. `received` counts all bytes that the link has read.
    pub fn ask(&mut self, now: i64, received: u64) -> bool {
        let pause = if self.is_in_use { ASK_IN_USE_MS } else { ASK_UNUSED_MS };
        let is_due = self.asked.is_none() && self.answered_at.is_none_or(|at| now - at >= pause);
        if is_due {
            self.asked = Some((now, received));
        }
        is_due
    }

    /// Records that the peer's clock has passed `theirs`. Returns that moment by our clock, plus the least delay.
    pub fn observe(&mut self, theirs: u64, now: i64) -> i64 {
        // The first message after a long silence must not expire because of drift.
        let silence = now - std::mem::replace(&mut self.observed_at, now);
        self.offset = self.offset.map(|offset| offset + silence / DRIFT_MS);

        let sample = now - bounded(theirs);
        let period = self.period.get_or_insert(Period { begun: now, offset: sample, quiet_answers: 0 });
        period.offset = period.offset.min(sample);

        bounded(theirs) + keep_least(&mut self.offset, sample)
    }

    /// Handles the answer to [`PeerClock::ask`].
    pub fn answered(&mut self, theirs: u64, now: i64, received: u64) {
        let Some((asked_at, received_before)) = self.asked.take() else { return };
        let round_trip = keep_least(&mut self.least_round_trip, now - asked_at);
        self.answered_at = Some(now);

        // No answer precedes its question. So the peer's clock is slow, or has stood still, as in a paused machine.
        if self.observe(theirs, now) < asked_at - ROUNDING_MS {
            self.offset = Some(asked_at + round_trip - bounded(theirs));
            self.period = None;
        }

        if let Some(period) = &mut self.period {
            period.quiet_answers += u32::from(received - received_before < QUIET_BYTES);
            if period.quiet_answers >= PERIOD_ANSWERS && now - period.begun >= PERIOD_MS {
                self.offset = Some(period.offset);
                self.period = None;
            }
        }
    }

    /// When a time to live ends by our clock, if it has begun at `from` by the peer's.
    pub fn expiry(&mut self, from: u64, ttl_ms: u64, now: i64) -> i64 {
        self.is_in_use = true;
        self.observe(from, now).saturating_add_unsigned(ttl_ms)
    }
}

/// Keeps a peer from causing an overflow.
fn bounded(theirs: u64) -> i64 {
    i64::try_from(theirs).unwrap_or(i64::MAX).min(1 << 53)
}

fn keep_least(least: &mut Option<i64>, sample: i64) -> i64 {
    *least.insert(least.map_or(sample, |least| least.min(sample)))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Link {
        clock: PeerClock,
        now: i64,
        /// How far the peer's clock is ahead.
        ahead: i64,
        received: u64,
    }

    impl Link {
        /// Opens a link with a delay of 300 ms in each direction.
        fn open() -> Self {
            let mut link = Self { clock: PeerClock::default(), now: 0, ahead: 9_000_000, received: 0 };
            link.round_trip(300, 0);
            assert_eq!(link.left_after(300), 200, "the least delay does not count");
            link
        }

        fn theirs(&self) -> u64 {
            (self.now + self.ahead).try_into().expect("is positive")
        }

        fn round_trip(&mut self, way_back: i64, traffic: u64) {
            self.now += ASK_IN_USE_MS;
            assert!(self.clock.ask(self.now, self.received));
            self.now += 300;

            let theirs = self.theirs();
            self.now += way_back;
            self.received += traffic;
            self.clock.answered(theirs, self.now, self.received);
        }

        /// What is left of a time to live of 200 ms.
        fn left_after(&mut self, delay: i64) -> i64 {
            let from = self.theirs();
            self.now += delay;
            self.clock.expiry(from, 200, self.now) - self.now
        }
    }

    #[test]
    fn a_long_dropout_counts_as_waiting() {
        let mut link = Link::open();
        for _ in 0..10 {
            link.round_trip(60_000, 0);
            assert!((-1_800..=-1_800 + 60_000 / DRIFT_MS).contains(&link.left_after(2_300)));
            link.round_trip(300, 0);
        }
    }

    #[test]
    fn a_lasting_delay_becomes_the_least_only_on_a_quiet_link() {
        for (traffic, left) in [(100, 200), (100_000, -500)] {
            let mut link = Link::open();
            (0..50).for_each(|_| link.round_trip(1_000, traffic));
            assert_eq!(link.left_after(1_000), left);
        }
    }

    #[test]
    fn one_answer_corrects_a_clock_that_has_stood_still_even_behind_a_backlog() {
        let mut link = Link::open();
        link.now += 3_600_000;
        link.ahead -= 3_600_000;
        link.round_trip(5_000, 100_000);
        assert_eq!(link.left_after(350), 150);
    }

    #[test]
    fn the_offset_follows_a_drift_in_either_direction() {
        for drift in [-1, 1] {
            let mut link = Link::open();
            for _ in 0..1_000 {
                link.now += 10_000;
                link.ahead += drift;
                link.round_trip(300, 0);
            }
            assert!((90..=100).contains(&link.left_after(400)));
        }
    }

    #[test]
    fn absurd_times_do_not_overflow() {
        let mut link = Link::open();
        link.clock.expiry(u64::MAX, u64::MAX, link.now);
        assert!(link.clock.expiry(0, u32::MAX.into(), link.now) < link.now);
    }
}
