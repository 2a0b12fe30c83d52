//! Translates the clock of a link's other end, so that the receiver of a message knows how long it has waited.
//!
//! A frame's arrival by our clock, minus its departure by the peer's, is the offset between the clocks plus the frame's
//! delay. As in LEDBAT (RFC 6817), the least of these differences stands for a frame that has not waited. That alone
//! cannot tell a backlog from a clock that has fallen behind, so the receiver also asks for the peer's time.
//!
//! At the edge of a radio's range, all first frames of a link may have waited. So a link to the same process begins
//! with the offset of the previous link, until it has enough measurements of its own. During its first three round
//! trips, a message can therefore arrive up to 0.7 s later than its time to live. After a virtual machine was paused,
//! or the date of a TypeScript client was set forward, messages may be judged wrongly for about one round trip.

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

/// At first, a new path may be slower than the previous one by at most this much, which is enough for a geostationary
/// satellite. A longer greeting is more likely a dropout.
const SLOWER_PATH_MS: i64 = 700;

/// A link relies on its own measurements once it has had this many round trips.
const OWN_ANSWERS: u32 = 3;

/// What a link has found out about the clock of a process, for the next link to that process.
#[derive(Debug, Clone, Copy)]
pub struct KnownClock {
    offset: i64,
    observed_at: i64,
}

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
    /// The result of an earlier link, and the number of answers for which it still limits the offset.
    inherited: Option<(KnownClock, u32)>,
}

/// The measurements that will replace the offset.
#[derive(Debug)]
struct Period {
    begun: i64,
    offset: i64,
    quiet_answers: u32,
}

impl PeerClock {
    /// The clock of a new link to the same process. `round_trip` is that of the link's greeting, if it was measured.
    pub fn resume(known: KnownClock, round_trip: Option<i64>) -> Self {
        // The least delay of the new path is no longer than any of its round trips.
        let slower = round_trip.map_or(SLOWER_PATH_MS, |round_trip| SLOWER_PATH_MS.min(round_trip + ROUNDING_MS));

        Self {
            offset: Some(known.offset + slower),
            observed_at: known.observed_at,
            inherited: Some((known, OWN_ANSWERS)),
            ..Self::default()
        }
    }

    /// What the next link should [begin with](Self::resume). A series of short links passes on the same offset, so that
    /// their allowances for a slower path do not add up.
    pub fn known(&self) -> Option<KnownClock> {
        let own = KnownClock { offset: self.offset?, observed_at: self.observed_at };
        Some(self.inherited.map_or(own, |(known, _)| known))
    }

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
            self.inherited = None;
        }

        if let Some((_, answers_left)) = &mut self.inherited {
            *answers_left -= 1;
            if *answers_left == 0 {
                self.offset = self.period.as_ref().map(|period| period.offset);
                self.inherited = None;
            }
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

        /// Replaces the link with one whose greeting has taken this long.
        fn reopen(&mut self, greeting: i64) {
            self.now += greeting;
            self.clock = PeerClock::resume(self.clock.known().expect("has measured"), Some(greeting));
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
    fn the_first_message_of_a_new_link_has_waited_too() {
        let mut link = Link::open();
        for _ in 0..10 {
            link.reopen(2_500);
            link.round_trip(2_000, 0);
            let drift = link.left_after(3_000) - (200 - 2_700 + SLOWER_PATH_MS);
            assert!((0..=link.now / DRIFT_MS).contains(&drift));
        }

        link.reopen(600);
        assert_eq!(link.left_after(300), 200);
        assert_eq!(link.left_after(400), 100);
    }

    #[test]
    fn the_least_delay_of_a_slower_path_is_no_waiting() {
        let mut link = Link::open();
        link.reopen(1_200);
        assert_eq!(link.left_after(900), 200);

        // A path beyond the allowance needs its round trips, and gets them even on a busy link.
        link.reopen(3_300);
        assert!(link.left_after(3_000) < 0);
        (0..OWN_ANSWERS).for_each(|_| link.round_trip(3_000, 100_000));
        assert_eq!(link.left_after(3_000), 200);

        link.reopen(3_300);
        assert_eq!(link.left_after(3_000), 200);
    }

    #[test]
    fn the_first_answer_of_a_restarted_peer_replaces_its_old_clock() {
        for jump in [-8_000_000, 8_000_000] {
            let mut link = Link::open();
            link.ahead += jump;
            link.reopen(600);
            link.round_trip(300, 0);
            assert_eq!(link.left_after(300), 200);
            assert_eq!(link.left_after(2_300), -1_800);
        }
    }

    #[test]
    fn absurd_times_do_not_overflow() {
        let mut link = Link::open();
        link.clock.expiry(u64::MAX, u64::MAX, link.now);
        assert!(link.clock.expiry(0, u32::MAX.into(), link.now) < link.now);
    }
}
