//! When to ping, and when a connection is dead. Slow is not dead: any packet is a sign of life.

use std::time::{Duration, Instant};

use sinew_wire::round_trip::patience;

/// A leaf pings after this much silence. Many NATs forget a flow after 30 s.
const IDLE: Duration = Duration::from_secs(27);

/// Over QUIC it sends a keep-alive instead, which needs two packets rather than three, and so can come more often. Only a
/// packet tells the leaf that the hub's node was killed: a restarted node resets the connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// It pings sooner if messages were arriving, because their end may be that of the hub's node.
const AFTER_TRAFFIC: Duration = Duration::from_secs(2);

/// The least time that an answer may take.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// A hub does not ping, and gives up after this much silence.
const HUB_SILENCE: Duration = Duration::from_secs(70);

/// How often the signs of life are read while an answer is owed.
const LOOK: Duration = Duration::from_millis(500);

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A hub, which only answers.
    Hub,
    /// A leaf over TCP, where the kernel acknowledges packets even for a stopped process.
    Leaf,
    /// A leaf over QUIC, where an acknowledgement is a sign of life.
    QuicLeaf,
}

/// What to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Check again at this time.
    Wait(Instant),
    /// Ping, and check again.
    Ping,
    /// Send a frame that only the transport answers, and check again.
    KeepAlive,
    /// Drop the connection, which has been silent for this long.
    Dead(Duration),
}

/// The signs of life of one connection.
#[derive(Debug)]
pub struct Liveness {
    side: Side,
    /// When the last frame came, or the last keep-alive was sent.
    quiet_since: Instant,
    had_traffic: bool,
    /// A keep-alive has not been acknowledged.
    is_waiting: bool,
    /// While an answer is owed: the transport's count of signs, and since when it has not changed.
    signs: Option<(u64, Instant)>,
}

impl Liveness {
    /// For a connection that has just been greeted.
    pub const fn new(side: Side, now: Instant) -> Self {
        Self { side, quiet_since: now, had_traffic: false, is_waiting: false, signs: None }
    }

    /// Whether the other end owes the acknowledgement of a keep-alive.
    pub const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Records a frame, which may have been part of a message.
    pub const fn heard(&mut self, is_traffic: bool, now: Instant) {
        (self.quiet_since, self.had_traffic, self.is_waiting) = (now, is_traffic, false);
    }

    /// `signs` is the transport's count of signs of life, if the other end owes an answer.
    pub fn check(&mut self, signs: Option<u64>, round_trip: Duration, now: Instant) -> Verdict {
        let Some(signs) = signs else {
            self.signs = None;
            return self.check_silence(round_trip, now);
        };
        let has_changed = self.signs.is_some_and(|(known, _)| known != signs);
        let (_, since) = *self.signs.insert(self.signs.filter(|_| !has_changed).unwrap_or((signs, now)));
        self.is_waiting &= !has_changed;
        let limit = patience(ANSWER_TIME, round_trip);
        if now - since >= limit { Verdict::Dead(limit) } else { Verdict::Wait(now + LOOK) }
    }

    fn check_silence(&mut self, round_trip: Duration, now: Instant) -> Verdict {
        let (silence, verdict) = match self.side {
            Side::Hub => (HUB_SILENCE, Verdict::Dead(HUB_SILENCE)),
            _ if self.had_traffic => (AFTER_TRAFFIC.max(round_trip * 2), Verdict::Ping),
            Side::Leaf => (IDLE, Verdict::Ping),
            Side::QuicLeaf => (KEEP_ALIVE, Verdict::KeepAlive),
        };
        if now < self.quiet_since + silence {
            return Verdict::Wait(self.quiet_since + silence);
        } else if verdict == Verdict::KeepAlive {
            (self.quiet_since, self.is_waiting) = (now, true);
        }
        verdict
    }
}
