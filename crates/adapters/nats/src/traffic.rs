//! Counts the messages of a connection.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Messages and their bytes. As on nats-server, the bytes are those of headers and payloads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Traffic {
    /// Messages from the client, including refused ones.
    pub in_msgs: u64,
    /// Their bytes.
    pub in_bytes: u64,
    /// Messages to the client.
    pub out_msgs: u64,
    /// Their bytes.
    pub out_bytes: u64,
}

impl std::ops::Add for Traffic {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            in_msgs: self.in_msgs + other.in_msgs,
            in_bytes: self.in_bytes + other.in_bytes,
            out_msgs: self.out_msgs + other.out_msgs,
            out_bytes: self.out_bytes + other.out_bytes,
        }
    }
}

/// The current [`Traffic`] of a connection. Its codec writes it, and any thread may read it.
#[derive(Debug, Default)]
pub struct TrafficMeter {
    pub(crate) inbound: Direction,
    pub(crate) outbound: Direction,
}

impl TrafficMeter {
    /// The counts so far.
    pub fn read(&self) -> Traffic {
        Traffic {
            in_msgs: self.inbound.messages.load(Relaxed),
            in_bytes: self.inbound.bytes.load(Relaxed),
            out_msgs: self.outbound.messages.load(Relaxed),
            out_bytes: self.outbound.bytes.load(Relaxed),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Direction {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl Direction {
    /// There is only one writer, so this needs no locked instruction.
    #[inline]
    pub(crate) fn count(&self, messages: usize, bytes: usize) {
        self.messages.store(self.messages.load(Relaxed) + messages as u64, Relaxed);
        self.bytes.store(self.bytes.load(Relaxed) + bytes as u64, Relaxed);
    }
}
