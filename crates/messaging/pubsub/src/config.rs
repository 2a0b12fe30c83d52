//! Limits of pub/sub.

use std::time::Duration;

use sinew_wire::FrameLimits;
use sinew_wire::entry::EntryLimits;

/// Limits of pub/sub on one node.
#[derive(Debug, Clone)]
pub struct PubSubConfig {
    /// Number of shards. The first token of a topic selects its shard.
    pub shards: usize,
    /// Delivery workers, which serve topics with many subscribers.
    pub workers: usize,
    /// Subscriptions of the whole node.
    pub max_subscriptions: usize,
    /// Messages queued per subscription; a client may ask for less.
    pub max_queue_messages: usize,
    /// Entry bytes queued per subscription.
    pub max_queue_bytes: usize,
    /// Largest delivery window a client may open per subscription, in entry bytes.
    pub max_window: u64,
    /// Cached routes, over all shards. Fewer are kept if they average more than 256 subscribers.
    pub plan_cache: usize,
    /// Retained values, over all shards. Beyond this the least recently updated one is evicted.
    pub retained_values: usize,
    /// Entry bytes of all retained values together.
    pub retained_bytes: usize,
    /// Message ids remembered for de-duplication.
    pub dedup_ids: usize,
    /// How long an id is remembered.
    pub dedup_window: Duration,
    /// How long a full queue with policy `block` may block a publisher.
    pub block_timeout: Duration,
    /// Runs per publisher that may be waiting for their result.
    pub max_open_acks: usize,
    /// Whether the members of a queue group on other nodes get only what the local ones have no room for.
    pub prefer_local_members: bool,
}

impl Default for PubSubConfig {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            shards: cores,
            workers: cores,
            max_subscriptions: 1_000_000,
            max_queue_messages: 65_536,
            max_queue_bytes: 4 << 20,
            max_window: 8 << 20,
            plan_cache: 16_384,
            retained_values: 10_000,
            retained_bytes: 32 << 20,
            dedup_ids: 100_000,
            dedup_window: Duration::from_secs(120),
            block_timeout: Duration::from_secs(5),
            max_open_acks: 8_192,
            prefer_local_members: false,
        }
    }
}

/// Limits of forwarding between nodes.
#[derive(Debug, Clone)]
pub struct ForwardConfig {
    /// Messages queued per node. The limit applies separately to droppable runs and to runs that wait for room.
    pub max_queue_messages: usize,
    /// Entry bytes queued per node, counted likewise.
    pub max_queue_bytes: usize,
    /// Entry bytes in flight per node and direction. A larger window granted by another node is capped to this.
    pub window: u64,
    /// Publishers tracked per node. Idle ones are evicted first.
    pub max_origins: usize,
    /// Entry bytes of a remote publisher that may be blocked here before its node is asked to put it on hold.
    pub hold_bytes: usize,
    /// Patterns that one other node may be interested in.
    pub max_patterns: usize,
    /// Runs per node that may be waiting for their result.
    pub max_open_results: usize,
    /// The size limits for clients. That of headers also applies to other nodes, and must be the same on all.
    pub limits: RunLimits,
}

impl Default for ForwardConfig {
    fn default() -> Self {
        Self {
            max_queue_messages: 262_144,
            max_queue_bytes: 16 << 20,
            window: 8 << 20,
            max_origins: 4_096,
            hold_bytes: 256 << 10,
            max_patterns: 100_000,
            max_open_results: 65_536,
            limits: RunLimits::default(),
        }
    }
}

/// Size limits for a received run.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunLimits {
    /// Limits of one message.
    pub entry: EntryLimits,
    /// Limits of one frame, after decompression.
    pub frame: FrameLimits,
}

impl RunLimits {
    /// The given message limits, with frames large enough for one such message.
    pub const fn for_message(entry: EntryLimits) -> Self {
        Self { entry, frame: FrameLimits::for_payload(entry.payload) }
    }
}
