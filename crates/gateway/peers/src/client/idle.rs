//! When to ping an idle connection, and when to close it.

use std::time::Duration;

/// Idle limits, counted in passes. In one pass the client monitor checks every client. A paused node makes no passes,
/// so when it resumes it does not close connections that it had no chance to read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdleLimits {
    /// The time between two passes.
    pub(crate) interval: Duration,
    keep_alive: u32,
    timeout: u32,
}

impl IdleLimits {
    /// Chooses an interval of at most `longest`.
    pub(crate) fn new(keep_alive: Duration, timeout: Duration, longest: Duration) -> Self {
        // A connection is closed up to two passes late. That must happen before QUIC's own timeout, which is 25 %
        // longer and sends no goodbye.
        let interval = keep_alive.min(timeout / 20).clamp(Duration::from_millis(1), longest);
        let passes = |time: Duration| time.as_millis().div_ceil(interval.as_millis()).try_into();
        Self {
            interval,
            keep_alive: passes(keep_alive).unwrap_or(u32::MAX),
            timeout: passes(timeout).unwrap_or(u32::MAX),
        }
    }
}

/// A connection's read and write counters at the last pass, and for how many passes each has not changed.
#[derive(Debug, Default)]
pub(crate) struct Idle {
    read: u64,
    writes: u64,
    unread: u32,
    unwritten: u32,
}

/// What is due on an idle link.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Ping,
    Close,
}

impl Idle {
    pub(crate) fn pass(&mut self, read: u64, writes: u64, limits: IdleLimits) -> Option<Due> {
        self.unread = if read == self.read { self.unread.saturating_add(1) } else { 0 };
        self.unwritten = if writes == self.writes { self.unwritten.saturating_add(1) } else { 0 };
        (self.read, self.writes) = (read, writes);
        if self.unread >= limits.timeout {
            return Some(Due::Close);
        }
        // Ping when nothing was written for `keep_alive` passes; the ping itself resets `unwritten`. Also ping when
        // nothing was read for half the timeout: a receive-only client then replies, which keeps its connection open.
        (self.unwritten == limits.keep_alive || self.unread == limits.timeout / 2).then_some(Due::Ping)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: IdleLimits = IdleLimits { interval: Duration::from_secs(1), keep_alive: 15, timeout: 60 };

    /// What was due, and in which pass. `traffic` gives the bytes read and the writes done by then.
    fn run(traffic: impl Fn(u64) -> (u64, u64)) -> Vec<(u64, Due)> {
        let mut idle = Idle::default();
        let due = |pass| {
            let (read, writes) = traffic(pass);
            idle.pass(read, writes, LIMITS).map(|due| (pass, due))
        };
        (1..=60).filter_map(due).collect()
    }

    #[test]
    fn an_idle_link_gets_a_ping_and_is_closed_if_nothing_comes_back() {
        assert_eq!(run(|_| (0, 0)), [(15, Due::Ping), (30, Due::Ping), (60, Due::Close)]);
        // Each ping is written, and answered.
        assert_eq!(run(|pass| (pass / 16, pass / 16)), [(15, Due::Ping), (31, Due::Ping), (47, Due::Ping)]);
        assert_eq!(run(|pass| (pass / 7, pass / 7)), [], "the client keeps the link alive");
        assert_eq!(run(|pass| (0, pass)), [(30, Due::Ping), (60, Due::Close)]);
    }

    #[test]
    fn times_are_rounded_up_to_passes() {
        let limits = IdleLimits::new(Duration::from_millis(1_001), Duration::MAX, Duration::from_secs(1));
        assert_eq!((limits.keep_alive, limits.timeout), (2, u32::MAX));
        let short = IdleLimits::new(Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(1));
        assert_eq!((short.interval, short.keep_alive, short.timeout), (Duration::from_millis(50), 4, 20));
    }
}
