//! Compares the clocks of the two ends, so that a time to live covers the wait in the uplink.
//!
//! The readings are the bodies of acknowledgements, pings and pongs. So they cost a metered link hardly any packets.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_core::PeerClock;

use crate::message::{decode, encode};

/// How long an answer waits for a frame to travel with. On an idle uplink over QUIC, the hub sends nothing else.
const MAX_ANSWER_DELAY_MS: i64 = 600_000;

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    at_ms: u64,
    asks: bool,
    answers: bool,
}

/// What one end of a connection knows about both clocks. Times are milliseconds, and include suspends.
#[derive(Debug, Default)]
pub struct Clocks {
    /// The present. The owner of the pipe sets it before it reads or writes frames.
    pub now: Option<i64>,
    peer: PeerClock,
    /// When the question arrived that is still unanswered.
    asked_at: Option<i64>,
    pub(crate) received_bytes: u64,
}

impl Clocks {
    /// When a time to live ends by our clock, if it has begun at `from_ms` by that of the other end.
    pub fn expiry(&mut self, from_ms: u64, ttl_ms: u64) -> Option<i64> {
        Some(self.peer.expiry(from_ms, ttl_ms, self.now?))
    }

    /// A new connection leads to the same process, but may take another route.
    pub(crate) fn resume(&mut self) {
        let peer = self.peer.known().map_or_else(PeerClock::default, |known| PeerClock::resume(known, None));
        *self = Self { peer, ..Self::default() };
    }

    /// Whether an answer should get a frame of its own. `is_sending` says that a packet leaves anyway.
    pub(crate) fn must_answer(&self, is_sending: bool) -> bool {
        self.asked_at.zip(self.now).is_some_and(|(at, now)| is_sending || now - at >= MAX_ANSWER_DELAY_MS)
    }

    /// The body of a frame that is written now. It is empty unless a question or an answer is due.
    pub(crate) fn write(&mut self) -> Bytes {
        let answers = self.asked_at.take().is_some();
        let Some(now) = self.now else { return Bytes::new() };

        let asks = self.peer.ask(now, self.received_bytes);
        if asks || answers { encode(&Reading { at_ms: now.unsigned_abs(), asks, answers }, &[]) } else { Bytes::new() }
    }

    pub(crate) fn read(&mut self, body: &Bytes) {
        let Some(now) = self.now.filter(|_| !body.is_empty()) else { return };
        let Ok((Reading { at_ms, asks, answers }, _)) = decode(body) else { return };

        self.asked_at = self.asked_at.or_else(|| asks.then_some(now));
        self.peer.observe(at_ms, now);
        if answers {
            self.peer.answered(at_ms, now, self.received_bytes);
        }
    }
}
