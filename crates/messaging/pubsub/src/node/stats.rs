//! Statistics of another node's queue.

use std::sync::atomic::Ordering;

use hashbrown::HashMap;

use super::Remote;

/// Forwarding statistics for one other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemoteStats {
    /// Whether there is a link.
    pub up: bool,
    /// Patterns it is interested in.
    pub patterns: usize,
    /// Messages queued.
    pub queued_messages: usize,
    /// Entry bytes queued.
    pub queued_bytes: usize,
    /// Messages that may be queued.
    pub max_messages: usize,
    /// Entry bytes that may be queued, unless memory is short.
    pub max_bytes: usize,
    /// Frames written and not acknowledged.
    pub in_flight_frames: usize,
    /// Bytes written and not acknowledged, as they are charged to the node's window.
    pub in_flight_bytes: u64,
    /// Messages written to it since it was added.
    pub forwarded: u64,
    /// Messages for it that were dropped before they were written, or lost with it.
    pub dropped: u64,
    /// Publishers that it has put on hold.
    pub held: usize,
    /// Messages for our subscribers that the other node has dropped and reported without a topic.
    pub unattributed: u64,
}

impl Remote {
    /// The current statistics.
    pub fn stats(&self) -> RemoteStats {
        let patterns = self.interests.lock().as_ref().map_or(0, HashMap::len);
        let config = &self.shared.forwarding;
        let state = self.state.lock();
        RemoteStats {
            up: state.link.is_some(),
            patterns,
            queued_messages: state.queue.messages(),
            queued_bytes: state.queue.bytes(),
            max_messages: config.max_queue_messages.saturating_mul(2),
            max_bytes: config.max_queue_bytes.saturating_mul(2),
            in_flight_frames: state.in_flight.frames(),
            in_flight_bytes: state.in_flight.bytes(),
            forwarded: state.forwarded,
            dropped: state.dropped,
            held: state.held.len(),
            unattributed: self.unattributed.load(Ordering::Relaxed),
        }
    }
}
