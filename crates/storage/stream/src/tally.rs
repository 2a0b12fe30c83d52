//! What a consumer with rules keeps beyond other consumers: above all, the numbers of its deliveries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sinew_wire::stream::{ConsumerRules, Mark};

use crate::open::MAX_OPEN;
use crate::run::Run;

/// A message that a consumer has given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Its sequence number.
    pub seq: u64,
    /// The number of its last delivery; 0 if the consumer has no rules.
    pub delivery: u64,
    /// How often it was delivered.
    pub deliveries: u32,
    /// Whether a worker has refused it. Otherwise it has used up its deliveries.
    pub was_refused: bool,
    /// Why its last delivery failed.
    pub error: String,
    /// The message, if it had come back from the dead letters. Its stream may no longer have it.
    pub(crate) requeued: Option<Run>,
}

/// A [`Failure`] of a consumer with rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exhausted {
    /// The stream's name for NATS clients.
    pub stream: String,
    /// The consumer's name.
    pub consumer: String,
    /// The message.
    pub failure: Failure,
}

/// A part of the snapshot, in which the unacknowledged messages have records of their own.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) rules: ConsumerRules,
    pub(crate) created: u64,
    /// When it was last used.
    pub(crate) active: u64,
    /// The number before the consumer's start.
    pub(crate) before_start: u64,
    pub(crate) delivered: Mark,
    /// The numbers among which a new consumer has yet to find the last message of each topic.
    pub(crate) picking: Option<(u64, u64)>,
    /// The date until which it delivers nothing. It has a record of its own too.
    #[serde(skip)]
    pub(crate) paused_until: Option<u64>,
    /// The first and the last delivery of each message.
    #[serde(skip)]
    pub(crate) unacknowledged: BTreeMap<u64, (u64, u64)>,
}

impl Tally {
    /// How many more messages may be delivered for the first time.
    pub(crate) fn room(&self) -> u64 {
        let max = self.rules.max_unacknowledged.unwrap_or(u64::MAX).min(MAX_OPEN as u64);
        max.saturating_sub(self.unacknowledged.len() as u64)
    }

    pub(crate) fn deliver(&mut self, seq: u64) {
        let delivery = self.delivered.delivery + 1;
        self.delivered = Mark { delivery, seq: self.delivered.seq.max(seq) };
        self.unacknowledged.entry(seq).or_insert((delivery, delivery)).1 = delivery;
    }

    /// Undoes a delivery, after which the message has had `deliveries`. Its number is used again if it was the last one.
    pub(crate) fn take_back(&mut self, seq: u64, deliveries: u32) {
        if self.unacknowledged.get(&seq).is_some_and(|(_, last)| *last == self.delivered.delivery) {
            self.delivered.delivery -= 1;
        }
        if deliveries == 0 {
            self.unacknowledged.remove(&seq);
            self.delivered.seq -= u64::from(self.delivered.seq == seq);
        }
    }

    /// Removes the traces that [`Self::take_back`] leaves. `is_newest` if all later messages have come back too.
    pub(crate) fn rewind(&mut self, seq: u64, deliveries: u32, is_newest: bool) {
        match self.unacknowledged.get_mut(&seq) {
            Some((first, last)) if deliveries == 1 => *last = *first,
            None if is_newest => self.delivered.seq = self.delivered.seq.min(seq - 1),
            _ => {}
        }
    }

    pub(crate) fn acknowledged(&self) -> Mark {
        match self.unacknowledged.first_key_value() {
            None => self.delivered,
            Some((_, (1, _))) => Mark { delivery: 0, seq: self.before_start },
            Some((seq, (first, _))) => Mark { delivery: first - 1, seq: seq - 1 },
        }
    }

    /// The unacknowledged messages up to `last`.
    pub(crate) fn ranges_through(&self, last: u64) -> Vec<(u64, u64)> {
        self.unacknowledged.range(..=last).map(|(seq, _)| (*seq, *seq)).collect()
    }

    /// When it counts as unused. A waiting worker reports every third of the idle time, so that much is added.
    pub(crate) fn idle_at(&self, last_lease_ends: Option<u64>) -> Option<u64> {
        let idle = Some(self.rules.idle_ms).filter(|idle| *idle > 0 && self.paused_until.is_none())?;
        // Whoever has pulled a message may work on it for long, and pull no more until then.
        let busy_until = last_lease_ends.filter(|_| self.rules.push.is_none()).unwrap_or(0);
        Some(self.active.max(busy_until).saturating_add(idle).saturating_add(idle / 3))
    }
}
