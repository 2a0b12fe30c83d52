//! Closes the connection of a client that waits for the store on a node that may be cut off. MQTT and NATS clients
//! try another node only then.

use std::time::{Duration, Instant};

/// How often a connection that uses the store is looked at.
const INTERVAL: Duration = Duration::from_secs(1);

/// The wait of one connection.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// When to call [`Stranded::check`].
    pub(crate) due: Option<Instant>,
    since: Option<Instant>,
}

impl Stranded {
    /// Notes that the client may be waiting for the store.
    pub(crate) fn watch(&mut self, now: Instant) {
        self.due.get_or_insert_with(|| now + INTERVAL);
    }

    /// Returns how long the client has been stranded. That goes on when its request fails, as the next one will.
    pub(crate) fn check(&mut self, is_waiting: bool, is_cut_off: bool, now: Instant) -> Duration {
        self.since = self.since.or_else(|| is_waiting.then_some(now)).filter(|_| is_cut_off);
        self.due = self.since.map(|_| now + INTERVAL);
        self.since.map_or(Duration::ZERO, |since| now - since)
    }
}
