//! Spreads a backlog over the members of a push consumer's queue group.
//!
//! The leader divides messages among the members that wait for them. But a backlog is there before anybody waits, so
//! each member takes it in small parts.

use std::time::{Duration, Instant};

use crate::format::pull::MAX_TAKE;

/// The parts in which a member takes its share.
const PARTS: u64 = 4;
const SMALLEST_PART: u64 = 8;

/// Nodes learn of a consumer at different times. So at first a member pauses between its parts.
const START_TIME: Duration = Duration::from_secs(1);
const START_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Turns {
    started: Instant,
    /// The most messages that all members hold together.
    window: u64,
    /// The messages that the last take has left.
    pub(super) backlog: Option<u64>,
}

impl Turns {
    pub(super) fn new(max_unacknowledged: Option<u64>, now: Instant) -> Self {
        Self { started: now, window: max_unacknowledged.unwrap_or(u64::MAX), backlog: None }
    }

    /// The pause before the next take, and its most messages.
    pub(super) fn plan(&self, members: usize, now: Instant) -> (Option<Duration>, u64) {
        match self.backlog {
            _ if members <= 1 => (None, MAX_TAKE),
            None => (None, SMALLEST_PART),
            Some(0) => (None, MAX_TAKE),
            Some(backlog) => {
                let part = backlog.min(self.window) / (PARTS * members as u64);
                ((now < self.started + START_TIME).then_some(START_PAUSE), part.clamp(SMALLEST_PART, MAX_TAKE))
            }
        }
    }
}

#[test]
fn only_a_shared_backlog_is_taken_in_parts() {
    let start = Instant::now();
    let mut turns = Turns::new(Some(1_200), start);
    assert_eq!(turns.plan(3, start), (None, SMALLEST_PART));

    turns.backlog = Some(1_000_000);
    assert_eq!(turns.plan(1, start), (None, MAX_TAKE));
    assert_eq!(turns.plan(3, start), (Some(START_PAUSE), 100));
    assert_eq!(turns.plan(3, start + START_TIME), (None, 100));
}
