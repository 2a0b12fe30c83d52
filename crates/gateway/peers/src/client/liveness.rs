//! The rules for when a client is pinged, counts as silent, and counts as dead. No clock and no I/O.

use std::time::{Duration, Instant};

use sinew_core::Unanswered;
use sinew_wire::round_trip::patience;

/// How often a client is checked while a write or a ping may be unanswered.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How often all clients are checked, idle ones included.
pub(crate) const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// A client is silent when a ping is unanswered for this long. The value tolerates a client that pauses for 2 s, and
/// still detects silence within 3 s of the first unanswered write.
const SILENT_AFTER: Duration = Duration::from_millis(2_200);

/// A client is dead when a ping is unanswered for this long. Until then its process might just be paused.
pub(crate) const DEAD_AFTER: Duration = Duration::from_secs(15);

/// A QUIC client is pinged after this much silence, because it should send a keep-alive every 5 s.
const OVERDUE: Duration = Duration::from_millis(5_500);

/// The delay before pinging a client that is neither on QUIC nor in a queue group.
const LAZY_PING: Duration = Duration::from_secs(5);

/// What happened since the last check.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Seen {
    /// It gave a sign of life.
    pub(crate) heard: bool,
    /// Something was written to it.
    pub(crate) wrote: bool,
    /// A probe found its port closed.
    pub(crate) closed: bool,
}

/// The properties of a client that decide how soon it is pinged.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClientKind {
    /// It uses QUIC, whose acknowledgements and keep-alives show that the process runs.
    pub(crate) is_quic: bool,
    /// It is in a queue group, so other members can take its messages.
    pub(crate) in_group: bool,
    /// It is on this host, so a closed port is certain. A NAT may report an open port as closed.
    pub(crate) local: bool,
    /// A far client gets longer to answer.
    pub(crate) round_trip: Duration,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Send a ping.
    Ping,
    /// It does not answer. Its queue groups should skip it.
    Silent,
    /// It was silent, and answers again.
    Back,
    /// It is dead, after this much silence.
    Dead(Duration),
}

/// The liveness state of one client.
#[derive(Debug)]
pub(crate) struct ClientLiveness {
    heard: Instant,
    /// When the oldest write that may be unanswered was noticed.
    wrote_at: Option<Instant>,
    ping: Unanswered,
    silent: bool,
    /// The client answered after a probe found its port closed, so probes are ignored.
    ignore_probes: bool,
}

impl ClientLiveness {
    pub(crate) fn new(now: Instant) -> Self {
        Self { heard: now, wrote_at: None, ping: Unanswered::default(), silent: false, ignore_probes: false }
    }

    /// For how long it has given no sign of life.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.heard)
    }

    /// Whether a write or a ping may be unanswered.
    pub(crate) const fn is_open(&self) -> bool {
        self.ping.is_open() || self.wrote_at.is_some()
    }

    /// Whether a ping is unanswered.
    pub(crate) const fn is_pinged(&self) -> bool {
        self.ping.is_open()
    }

    /// Call it every [`CHECK_INTERVAL`] while [`Self::is_open`], and every [`PASS_INTERVAL`] for a QUIC client.
    pub(crate) fn check(&mut self, seen: Seen, kind: ClientKind, now: Instant) -> Option<Verdict> {
        if seen.heard {
            return self.answered(seen, kind, now);
        }
        let (silence, closed) = (self.silence(now), seen.closed && !self.ignore_probes);
        if closed && kind.local {
            return Some(Verdict::Dead(silence));
        }
        if let Some(waited) = self.ping.look(now) {
            return self.wait(waited, closed, kind.round_trip);
        }
        let unanswered = match self.wrote_at {
            Some(since) => now.saturating_duration_since(since),
            None if seen.wrote => {
                self.wrote_at = Some(now);
                Duration::ZERO
            }
            None => Duration::ZERO,
        };
        // A ping costs two frames, so it is delayed if no other client would benefit.
        let ask = match kind {
            _ if closed => true,
            ClientKind { is_quic: false, in_group: false, .. } => unanswered >= LAZY_PING,
            ClientKind { is_quic, .. } => !unanswered.is_zero() || (is_quic && silence >= OVERDUE),
        };
        ask.then(|| {
            self.ping.ask(now);
            Verdict::Ping
        })
    }

    fn answered(&mut self, seen: Seen, kind: ClientKind, now: Instant) -> Option<Verdict> {
        self.heard = now;
        self.ignore_probes |= seen.closed;
        self.ping.heard();
        // The sign of life may be older than the write. A member of a queue group is pinged to be sure.
        self.wrote_at = (seen.wrote && kind.in_group).then_some(now);
        std::mem::take(&mut self.silent).then_some(Verdict::Back)
    }

    fn wait(&mut self, waited: Duration, closed: bool, round_trip: Duration) -> Option<Verdict> {
        let is_silent = waited >= patience(SILENT_AFTER, round_trip);
        if waited >= patience(DEAD_AFTER, round_trip) || (closed && is_silent) {
            return Some(Verdict::Dead(waited));
        }
        (is_silent && !std::mem::replace(&mut self.silent, true)).then_some(Verdict::Silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Seen = Seen { heard: false, wrote: false, closed: false };
    const WROTE: Seen = Seen { wrote: true, ..QUIET };
    const HEARD: Seen = Seen { heard: true, ..QUIET };
    const CLOSED: Seen = Seen { closed: true, ..QUIET };

    /// Returns the verdicts with their times in milliseconds. `seen` gives the input for the check at each time.
    fn run(kind: ClientKind, until: u64, seen: impl Fn(u64) -> Seen) -> Vec<(u64, Verdict)> {
        let start = Instant::now();
        let (mut liveness, mut verdicts) = (ClientLiveness::new(start), Vec::new());
        for ms in (0..=until).step_by(CHECK_INTERVAL.as_millis() as usize) {
            let verdict = liveness.check(seen(ms), kind, start + Duration::from_millis(ms));
            verdicts.extend(verdict.map(|verdict| (ms, verdict)));
            if matches!(verdict, Some(Verdict::Dead(_))) {
                break;
            }
        }
        verdicts
    }

    fn at(ms: u64, seen: Seen) -> impl Fn(u64) -> Seen {
        move |now| if now == ms { seen } else { QUIET }
    }

    const TLS: ClientKind = ClientKind { is_quic: false, in_group: false, local: false, round_trip: Duration::ZERO };
    const QUIC: ClientKind = ClientKind { is_quic: true, ..TLS };
    const MEMBERS: [ClientKind; 2] = [ClientKind { in_group: true, ..QUIC }, ClientKind { in_group: true, ..TLS }];

    #[test]
    fn an_unanswered_write_makes_a_client_silent_within_3_s_and_dead_after_15_s() {
        for kind in [QUIC, MEMBERS[0], MEMBERS[1]] {
            // The write happened up to 200 ms before the check that notices it.
            let verdicts = run(kind, 30_000, at(1_000, WROTE));
            let dead = Verdict::Dead(DEAD_AFTER);
            assert_eq!(verdicts, [(1_200, Verdict::Ping), (3_400, Verdict::Silent), (16_200, dead)], "{kind:?}");
        }
        let verdicts = run(TLS, 30_000, at(1_000, WROTE));
        assert_eq!(verdicts[..2], [(6_000, Verdict::Ping), (8_200, Verdict::Silent)], "nobody waits for it");
    }

    #[test]
    fn a_client_with_a_closed_port_is_dead_within_3_s_or_at_once_if_local() {
        let closed = |ms| if ms < 1_000 { QUIET } else { CLOSED };
        assert_eq!(run(QUIC, 30_000, closed), [(1_000, Verdict::Ping), (3_200, Verdict::Dead(SILENT_AFTER))]);
        let local = ClientKind { local: true, ..QUIC };
        assert_eq!(run(local, 30_000, closed), [(1_000, Verdict::Dead(Duration::from_secs(1)))]);
        let speaks = |ms: u64| Seen { heard: ms.is_multiple_of(5_200), ..CLOSED };
        assert_eq!(run(local, 60_000, speaks), [], "that is not its port any more");
    }

    #[test]
    fn a_client_that_pauses_for_2_s_is_never_silent() {
        for kind in [QUIC, TLS, MEMBERS[0], MEMBERS[1]] {
            for from in (0..2_000).step_by(200) {
                let verdicts =
                    run(kind, 60_000, |ms| Seen { heard: !(from..from + 2_000).contains(&(ms % 4_000)), ..WROTE });
                assert!(verdicts.iter().all(|(_, verdict)| *verdict == Verdict::Ping), "{kind:?}: {verdicts:?}");
            }
        }
    }

    #[test]
    fn a_far_client_has_six_round_trips_to_answer() {
        let far = ClientKind { round_trip: Duration::from_secs(3), ..QUIC };
        let dead = Verdict::Dead(Duration::from_secs(18));
        assert_eq!(run(far, 30_000, at(1_000, WROTE)), [(1_200, Verdict::Ping), (19_200, dead)]);
        let far = ClientKind { round_trip: Duration::from_millis(600), ..QUIC };
        assert_eq!(run(far, 5_000, at(1_000, WROTE)), [(1_200, Verdict::Ping), (4_800, Verdict::Silent)]);
    }

    #[test]
    fn a_silent_client_that_answers_is_back() {
        let verdicts = run(MEMBERS[1], 12_000, |ms| match ms {
            1_000 => WROTE,
            10_000 => HEARD,
            _ => QUIET,
        });
        assert_eq!(verdicts, [(1_200, Verdict::Ping), (3_400, Verdict::Silent), (10_000, Verdict::Back)]);
    }

    #[test]
    fn an_idle_client_is_not_pinged_while_keep_alives_arrive_and_its_death_is_detected_within_10_s() {
        let speaks = |ms: u64| Seen { heard: ms.is_multiple_of(5_200), ..QUIET };
        assert_eq!(run(QUIC, 60_000, speaks), []);
        // The monitor adds up to 1 s to notice the last datagram, and up to 1 s to notice the overdue keep-alive.
        let verdicts = run(QUIC, 30_000, |ms| match ms {
            1_000 => HEARD,
            ..=6_600 => QUIET,
            _ => CLOSED,
        });
        assert_eq!(verdicts, [(6_600, Verdict::Ping), (8_800, Verdict::Dead(SILENT_AFTER))]);
        assert_eq!(run(TLS, 60_000, |_| QUIET), [], "the kernel looks after it");
    }

    #[test]
    fn only_a_group_member_is_pinged_when_a_write_and_a_read_fall_into_one_check() {
        let both = Seen { heard: true, ..WROTE };
        assert_eq!(run(QUIC, 5_000, at(1_000, both)), []);
        for kind in MEMBERS {
            assert_eq!(run(kind, 2_000, at(1_000, both)), [(1_200, Verdict::Ping)]);
        }
    }

    #[test]
    fn probes_are_ignored_after_one_reports_a_live_clients_port_as_closed() {
        let verdicts = run(QUIC, 30_000, |ms| match ms {
            1_000 => WROTE,
            ..2_000 => QUIET,
            2_000 => Seen { heard: true, ..CLOSED },
            _ => CLOSED,
        });
        assert_eq!(
            verdicts[verdicts.len() - 3..],
            [(7_600, Verdict::Ping), (9_800, Verdict::Silent), (22_600, Verdict::Dead(DEAD_AFTER))]
        );
    }
}
