use serde::{Deserialize, Serialize};

use crate::ttl;

/// Lets a time to live cover the wait in a link, without synchronised clocks. Either end may send any of these.
///
/// A time is by the sender's own clock: milliseconds since any fixed moment, including suspends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// Asks for a [`Timing::Answer`] at once.
    Ask {
        /// The present time.
        at_ms: u64,
    },
    /// Answer to [`Timing::Ask`].
    Answer {
        /// The time at which the question was read.
        at_ms: u64,
    },
    /// The time to live of the next run on this link. It replaces that of the run's header.
    Expires {
        /// When it has begun. Never in the future.
        from_ms: u64,
        /// Its length in milliseconds. With 0 the run has expired already.
        ttl_ms: u32,
    },
    /// Like [`Timing::Expires`], for a [long time to live](ttl). It needs [`crate::Features::RELEASE_0_1_7`].
    ExpiresLate {
        /// When it has begun. Never in the future.
        from_ms: u64,
        /// Its length in milliseconds.
        ttl_ms: u64,
    },
}

impl Timing {
    /// The frame for a time to live that [reaches](ttl::reaches) the peer.
    pub const fn expires(from_ms: u64, ttl_ms: u64) -> Self {
        match ttl::is_long(ttl_ms) {
            true => Self::ExpiresLate { from_ms, ttl_ms },
            false => Self::Expires { from_ms, ttl_ms: ttl::narrow(ttl_ms) },
        }
    }
}
