//! Counts the plain publishes that are missing from their streams.

use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_observe::Counter;
use sinew_wire::RefusedRun;

/// Each kind of loss is logged at most once in this time.
const LOG_PAUSE: Duration = Duration::from_secs(10);

/// Why a message is not in its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Too many messages were waiting for the store.
    QueueFull,
    /// The node has stopped waiting for a leader.
    NoLeader,
    /// The stream or its disks are full.
    StreamFull,
    /// The stream can never take it.
    Refused,
    /// The leader was lost before it answered, and may have stored it.
    Unknown,
}

impl Loss {
    const LABELS: [&str; 4] = ["queue_full", "no_leader", "rejected", "unknown"];

    /// What its publisher is told.
    pub(crate) const fn refusal(self) -> RefusedRun {
        match self {
            Self::Refused => RefusedRun::StoreRefused,
            Self::StreamFull => RefusedRun::StoreFull,
            Self::QueueFull | Self::NoLeader | Self::Unknown => RefusedRun::StoreUnavailable,
        }
    }

    const fn label(self) -> usize {
        match self {
            Self::QueueFull => 0,
            Self::NoLeader => 1,
            Self::StreamFull | Self::Refused => 2,
            Self::Unknown => 3,
        }
    }
}

/// The losses of one node.
#[derive(Debug, Default)]
pub struct Losses {
    counts: [Counter; Loss::LABELS.len()],
    logged: Mutex<[Option<Instant>; Loss::LABELS.len()]>,
    latest: Mutex<Option<Instant>>,
}

impl Losses {
    /// Counts messages, and logs the cause.
    pub fn count(&self, loss: Loss, messages: u64, topic: &str, cause: impl Display) {
        if messages == 0 {
            return;
        }

        let now = clock::now();
        let total = self.counts[loss.label()].inc_by(messages) + messages;
        *self.latest.lock() = Some(now);

        let logged = &mut self.logged.lock()[loss.label()];
        if logged.is_none_or(|at| now - at >= LOG_PAUSE) {
            *logged = Some(now);
            let reason = Loss::LABELS[loss.label()];
            tracing::warn!(topic, reason, total, %cause, "messages were not stored in their stream");
        }
    }

    /// The counts, by the label that they have in the metric.
    pub fn by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Loss::LABELS.into_iter().zip(self.counts.iter().map(Counter::get))
    }

    /// When the last message was lost.
    pub fn latest(&self) -> Option<Instant> {
        *self.latest.lock()
    }
}
