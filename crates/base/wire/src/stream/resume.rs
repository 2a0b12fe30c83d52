//! The rule for a reader that starts at a sequence number: it gets every message from there on, or is told.

use super::error::Rejection;
use super::response::{Page, StreamInfo};

/// In place of a count: the reader has seen numbers that a restore has discarded.
const DISCARDED: u64 = u64::MAX;

impl Page {
    /// Notes how many numbers of a reader's page have lost a message that may have matched, besides those in `missed`.
    /// `None` if a restore has discarded the position at which it starts.
    ///
    /// It travels in the field that only the pages of workers use otherwise.
    pub fn set_removed(&mut self, removed: Option<u64>) {
        self.ack_wait_ms = removed.unwrap_or(DISCARDED);
    }

    /// The answer to a get, without its value. The same field says whether the bucket is a copy, which may lag.
    pub fn of_key(is_copy: bool) -> Self {
        Self { ack_wait_ms: is_copy.into(), ..Self::default() }
    }

    /// See [`Self::of_key`].
    pub const fn is_of_copy(&self) -> bool {
        self.ack_wait_ms != 0
    }

    /// What a reader that has resumed may have missed up to `next`. A new reader goes by `missed` alone.
    pub fn missed_on_resuming(&self, stream: &str) -> Result<u64, Rejection> {
        match self.ack_wait_ms {
            DISCARDED => Err(Rejection::Conflict(format!(
                "{stream} was restored to a state before this position; start reading it again"
            ))),
            removed => Ok(self.missed.saturating_add(removed)),
        }
    }
}

/// Fails if a reader that goes on at `from` has seen numbers that the stream has not given yet.
pub fn check_position(stream: &StreamInfo, from: u64) -> Result<(), Rejection> {
    let seen = from.saturating_sub(1);
    if seen <= stream.last_seq {
        Ok(())
    } else if stream.is_stale {
        Err(Rejection::Unavailable(format!("no leader is reachable, and this replica lacks {seen}")))
    } else {
        Err(Rejection::Conflict(format!(
            "{} ends at {}, before {seen}: it may have been restored or created anew; start reading it again",
            stream.config.name, stream.last_seq
        )))
    }
}
