//! When a client counts as silent, and when as gone: the rules, without clock and link.

use std::time::{Duration, Instant};

use sinew_core::Unanswered;

/// How often a client is looked at while something is under way with it.
pub(crate) const LOOK: Duration = Duration::from_millis(200);

/// How often every client is, for a datagram over QUIC and for idle links.
pub(crate) const PASS: Duration = Duration::from_secs(1);

/// A client that was asked and says nothing for so long is silent. With the time until it is asked that makes less than 3 s
/// from the first thing that it left unanswered, and one that is merely slow for 2 s never gets there.
const SILENT: Duration = Duration::from_millis(2_200);

/// After so long it is gone: until then its process may only be stopped, and go on.
pub(crate) const GONE: Duration = Duration::from_secs(15);

/// A client over QUIC sends something every 5 s.
const OVERDUE: Duration = Duration::from_millis(5_500);

/// Where nobody else is served by it, a client is asked after so long.
const LATER: Duration = Duration::from_secs(5);

/// What was seen of a client since the last look.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Seen {
    /// It gave a sign of life.
    pub(crate) heard: bool,
    /// Something was written to it.
    pub(crate) wrote: bool,
    /// Its port is closed, says the network.
    pub(crate) closed: bool,
}

/// What kind of client it is.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Kind {
    /// Its transport answers by itself (QUIC), so that silence says something, also of an idle one.
    pub(crate) tells: bool,
    /// Others can do its work: it is a member of a queue group.
    pub(crate) shares: bool,
    /// It is on this host, whose word on a closed port is final. Elsewhere a network in between may say so of an open one.
    pub(crate) local: bool,
}

/// What has become of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It is to be asked for a sign of life.
    Ask,
    /// It does not answer: what others can do is for others.
    Silent,
    /// It was silent, and answers again.
    Back,
    /// It is gone; it was silent for so long.
    Gone(Duration),
}

/// What is known of one client's life.
#[derive(Debug)]
pub(crate) struct Vital {
    heard: Instant,
    /// Since when something may be unanswered.
    owing: Option<Instant>,
    question: Unanswered,
    silent: bool,
    /// Once the network said that its port is closed, and then it spoke: it is not believed again.
    is_denied: bool,
}

impl Vital {
    pub(crate) fn new(now: Instant) -> Self {
        Self { heard: now, owing: None, question: Unanswered::default(), silent: false, is_denied: false }
    }

    /// For how long it has given no sign of life.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.heard)
    }

    /// Whether something may be unanswered, so that it is to be looked at every [`LOOK`].
    pub(crate) const fn is_open(&self) -> bool {
        self.question.is_open() || self.owing.is_some()
    }

    /// Whether it was asked and has not answered.
    pub(crate) const fn is_asked(&self) -> bool {
        self.question.is_open()
    }

    /// What follows from what was seen. To be called every [`LOOK`] while it [is open](Self::is_open), and every [`PASS`] where
    /// its transport tells.
    pub(crate) fn look(&mut self, seen: Seen, kind: Kind, now: Instant) -> Option<Turn> {
        if seen.heard {
            return self.answered(seen, kind, now);
        }
        let (silence, closed) = (self.silence(now), seen.closed && !self.is_denied);
        if closed && kind.local {
            return Some(Turn::Gone(silence));
        }
        if let Some(waited) = self.question.look(now) {
            return self.wait(waited, closed);
        }
        let unanswered = match self.owing {
            Some(since) => now.saturating_duration_since(since),
            None if seen.wrote => {
                self.owing = Some(now);
                Duration::ZERO
            }
            None => Duration::ZERO,
        };
        // To ask costs a frame, and its answer another: for nobody's sake that has time.
        let ask = match kind {
            _ if closed => true,
            Kind { tells: false, shares: false, .. } => unanswered >= LATER,
            Kind { tells, .. } => !unanswered.is_zero() || (tells && silence >= OVERDUE),
        };
        ask.then(|| {
            self.question.ask(now);
            Turn::Ask
        })
    }

    fn answered(&mut self, seen: Seen, kind: Kind, now: Instant) -> Option<Turn> {
        self.heard = now;
        self.is_denied |= seen.closed;
        self.question.heard();
        // Whether it spoke before or after something was written is not known. Where others wait for its work, it is asked.
        self.owing = (seen.wrote && kind.shares).then_some(now);
        std::mem::take(&mut self.silent).then_some(Turn::Back)
    }

    fn wait(&mut self, waited: Duration, closed: bool) -> Option<Turn> {
        if waited >= GONE || (closed && waited >= SILENT) {
            return Some(Turn::Gone(waited));
        }
        (waited >= SILENT && !std::mem::replace(&mut self.silent, true)).then_some(Turn::Silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Seen = Seen { heard: false, wrote: false, closed: false };
    const WROTE: Seen = Seen { wrote: true, ..QUIET };
    const HEARD: Seen = Seen { heard: true, ..QUIET };
    const CLOSED: Seen = Seen { closed: true, ..QUIET };

    /// What happened, and how many milliseconds after the start. `seen` says what was seen since the look before.
    fn run(kind: Kind, until: u64, seen: impl Fn(u64) -> Seen) -> Vec<(u64, Turn)> {
        let start = Instant::now();
        let (mut vital, mut turns) = (Vital::new(start), Vec::new());
        for ms in (0..=until).step_by(LOOK.as_millis() as usize) {
            let turn = vital.look(seen(ms), kind, start + Duration::from_millis(ms));
            turns.extend(turn.map(|turn| (ms, turn)));
            if matches!(turn, Some(Turn::Gone(_))) {
                break;
            }
        }
        turns
    }

    fn at(ms: u64, seen: Seen) -> impl Fn(u64) -> Seen {
        move |now| if now == ms { seen } else { QUIET }
    }

    const TLS: Kind = Kind { tells: false, shares: false, local: false };
    const QUIC: Kind = Kind { tells: true, ..TLS };
    const MEMBERS: [Kind; 2] = [Kind { shares: true, ..QUIC }, Kind { shares: true, ..TLS }];

    #[test]
    fn what_is_left_unanswered_makes_a_client_silent_within_3_s_and_gone_after_15() {
        for kind in [QUIC, MEMBERS[0], MEMBERS[1]] {
            // Written up to 200 ms before it was seen.
            let turns = run(kind, 30_000, at(1_000, WROTE));
            let gone = Turn::Gone(GONE);
            assert_eq!(turns, [(1_200, Turn::Ask), (3_400, Turn::Silent), (16_200, gone)], "{kind:?}");
        }
        let turns = run(TLS, 30_000, at(1_000, WROTE));
        assert_eq!(turns[..2], [(6_000, Turn::Ask), (8_200, Turn::Silent)], "nobody waits for it");
    }

    #[test]
    fn a_closed_port_ends_it_within_3_s_and_at_once_on_this_host() {
        let closed = |ms| if ms < 1_000 { QUIET } else { CLOSED };
        assert_eq!(run(QUIC, 30_000, closed), [(1_000, Turn::Ask), (3_200, Turn::Gone(SILENT))]);
        let local = Kind { local: true, ..QUIC };
        assert_eq!(run(local, 30_000, closed), [(1_000, Turn::Gone(Duration::from_secs(1)))]);
        let speaks = |ms: u64| Seen { heard: ms.is_multiple_of(5_200), ..CLOSED };
        assert_eq!(run(local, 60_000, speaks), [], "that is not its port any more");
    }

    #[test]
    fn who_is_slow_for_2_s_is_never_silent() {
        for kind in [QUIC, TLS, MEMBERS[0], MEMBERS[1]] {
            for from in (0..2_000).step_by(200) {
                let turns =
                    run(kind, 60_000, |ms| Seen { heard: !(from..from + 2_000).contains(&(ms % 4_000)), ..WROTE });
                assert!(turns.iter().all(|(_, turn)| *turn == Turn::Ask), "{kind:?}: {turns:?}");
            }
        }
    }

    #[test]
    fn who_was_silent_and_speaks_is_back() {
        let turns = run(MEMBERS[1], 12_000, |ms| match ms {
            1_000 => WROTE,
            10_000 => HEARD,
            _ => QUIET,
        });
        assert_eq!(turns, [(1_200, Turn::Ask), (3_400, Turn::Silent), (10_000, Turn::Back)]);
    }

    #[test]
    fn an_idle_client_costs_no_question_while_its_transport_speaks_and_is_found_out_within_10_s() {
        let speaks = |ms: u64| Seen { heard: ms.is_multiple_of(5_200), ..QUIET };
        assert_eq!(run(QUIC, 60_000, speaks), []);
        // Its last datagram came up to a second before it was seen, and it is looked at a second after it was overdue at most.
        let turns = run(QUIC, 30_000, |ms| match ms {
            1_000 => HEARD,
            ..=6_600 => QUIET,
            _ => CLOSED,
        });
        assert_eq!(turns, [(6_600, Turn::Ask), (8_800, Turn::Gone(SILENT))]);
        assert_eq!(run(TLS, 60_000, |_| QUIET), [], "the kernel looks after it");
    }

    #[test]
    fn what_a_client_may_not_have_got_before_it_died_is_asked_for_where_others_can_do_it() {
        let both = Seen { heard: true, ..WROTE };
        assert_eq!(run(QUIC, 5_000, at(1_000, both)), []);
        for kind in MEMBERS {
            assert_eq!(run(kind, 2_000, at(1_000, both)), [(1_200, Turn::Ask)]);
        }
    }

    #[test]
    fn a_network_that_says_so_of_the_living_is_not_believed() {
        let turns = run(QUIC, 30_000, |ms| match ms {
            1_000 => WROTE,
            ..2_000 => QUIET,
            2_000 => Seen { heard: true, ..CLOSED },
            _ => CLOSED,
        });
        assert_eq!(turns[turns.len() - 3..], [(7_600, Turn::Ask), (9_800, Turn::Silent), (22_600, Turn::Gone(GONE))]);
    }
}
