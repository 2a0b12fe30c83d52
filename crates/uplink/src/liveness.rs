//! When to ping, and when a connection is dead. Slow is not dead: any packet is a sign of life.

use std::time::{Duration, Instant};

use sinew_wire::round_trip::patience;

/// A leaf pings after this much silence. Many NATs forget a flow after 30 s.
const IDLE: Duration = Duration::from_secs(27);

/// It pings sooner if messages were arriving, because their end may be that of the hub's node.
const AFTER_TRAFFIC: Duration = Duration::from_secs(2);

/// The least time that an answer may take.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// A hub does not ping, and gives up after this much silence.
const HUB_SILENCE: Duration = Duration::from_secs(70);

/// How often the signs of life are read while an answer is owed.
const LOOK: Duration = Duration::from_millis(500);

/// What to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Check again at this time.
    Wait(Instant),
    /// Ping, and check again.
    Ping,
    /// Drop the connection, which has been silent for this long.
    Dead(Duration),
}

/// The signs of life of one connection.
#[derive(Debug)]
pub struct Liveness {
    is_leaf: bool,
    last_frame: Instant,
    had_traffic: bool,
    /// While an answer is owed: the transport's count of signs, and since when it has not changed.
    waiting: Option<(u64, Instant)>,
}

impl Liveness {
    /// For a connection that has just been greeted.
    pub const fn new(is_leaf: bool, now: Instant) -> Self {
        Self { is_leaf, last_frame: now, had_traffic: false, waiting: None }
    }

    /// Records a frame, which may have been part of a message.
    pub const fn heard(&mut self, is_traffic: bool, now: Instant) {
        (self.last_frame, self.had_traffic) = (now, is_traffic);
    }

    /// `signs` is the transport's count of signs of life, if the other end owes an answer.
    pub fn check(&mut self, signs: Option<u64>, round_trip: Duration, now: Instant) -> Verdict {
        let Some(signs) = signs else {
            self.waiting = None;
            let silence = match (self.is_leaf, self.had_traffic) {
                (true, true) => AFTER_TRAFFIC.max(round_trip * 2),
                (true, false) => IDLE,
                (false, _) => HUB_SILENCE,
            };
            return match self.last_frame + silence {
                due if due > now => Verdict::Wait(due),
                _ if self.is_leaf => Verdict::Ping,
                _ => Verdict::Dead(silence),
            };
        };
        let (_, since) =
            *self.waiting.insert(self.waiting.filter(|(known, _)| *known == signs).unwrap_or((signs, now)));
        let limit = patience(ANSWER_TIME, round_trip);
        if now - since >= limit { Verdict::Dead(limit) } else { Verdict::Wait(now + LOOK) }
    }
}
