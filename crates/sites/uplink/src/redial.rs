//! How long a leaf waits before it dials again.

use std::time::Duration;

use sinew_core::backoff;

use crate::SESSION_TIME;

/// While the session may still be resumed, a leaf notices quickly that the path is back.
const FIRST: Duration = Duration::from_millis(100);
const EAGER: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(20);

const AFTER_BUSY: Duration = Duration::from_secs(2);
const AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// Why a leaf has no connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setback {
    /// No node of the hub has answered.
    Unreachable,
    /// One has more handshakes than it can take.
    Busy,
    /// One has refused this leaf.
    Refused,
}

/// The failures since the last connection.
#[derive(Debug, Default)]
pub struct Redial {
    failures: u32,
    /// Those since the hub was busy. An overloaded node drops packets, so its silence counts too.
    since_busy: u32,
}

impl Redial {
    /// The pause after a failure, when the leaf has been without a connection for `offline`. The caller adds jitter.
    pub fn pause(&mut self, setback: Setback, offline: Duration) -> Duration {
        self.failures += 1;
        self.since_busy += u32::from(setback == Setback::Busy || self.since_busy > 0);
        let longest = if offline < SESSION_TIME { EAGER } else { LONGEST };
        match setback {
            Setback::Refused => AFTER_REFUSAL.max(longest),
            _ if self.since_busy > 0 => backoff(AFTER_BUSY, self.since_busy, LONGEST),
            _ => backoff(FIRST, self.failures, longest),
        }
    }
}
