//! What a publisher learns about a run.

use serde::{Deserialize, Serialize};

/// The outcome of a run. The counts are deliveries: messages times subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishResult {
    /// First sequence number of the run.
    pub first_seq: u64,
    /// Messages in the run.
    pub messages: u32,
    /// Deliveries that were due: for every message, the subscribers that matched it.
    pub matched: u64,
    /// Deliveries confirmed (level acked), or queued for their subscriber (level fire). With a refusal of the store,
    /// the number of messages at the start of the run that are stored.
    pub delivered: u64,
    /// Deliveries known not to have happened.
    pub dropped: u64,
    /// Deliveries with an unknown outcome: the deadline passed, or the subscriber's link broke after they were sent.
    pub unknown: u64,
    /// Messages of the run that were suppressed, because their id was seen before.
    pub duplicates: u32,
    /// The run was refused as a whole.
    pub refusal: Option<RefusedRun>,
}

/// Why a run was refused as a whole, without closing the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RefusedRun {
    /// The publisher required at least one subscriber, and none matched.
    NoSubscribers,
    /// The node's queues are at their memory budget.
    QueueMemory,
    /// Too many acknowledged publishes of this client are open.
    OpenAcks,
    /// The node is draining.
    Draining,
    /// The access list does not allow the client to publish on this topic.
    Denied,
    /// The messages were delivered, but there is no room to retain the last one, in memory or on the disk.
    RetainedFull,
    /// The messages were delivered, but their stream has not confirmed them. It may still store them.
    StoreUnavailable,
    /// The messages were delivered, but their stream or its disks are full. An SDK's result has a count instead.
    StoreFull,
    /// The messages were delivered, but their stream can never take them. An SDK's result has a count instead.
    StoreRefused,
    /// The login has as many retained values as its quota allows. An MQTT or HTTP client's messages were still delivered.
    RetainedQuota,
    /// The login has sent more bytes a second than its quota allows.
    RateQuota,
    /// The messages were delivered, but the node does not know yet whether a stream stores their topic. It may still
    /// store them. A client without [`crate::Features::RELEASE_0_2_0`] gets [`Self::StoreUnavailable`] instead.
    StreamsUnknown,
}

impl RefusedRun {
    /// The cause of [`Self::StreamsUnknown`] and its cure, for the errors of all protocols.
    pub const STREAMS_UNKNOWN: &str = "the node holds its acknowledgements, because it does not know yet which topics are \
        stored: start the realm's other nodes, or set `store.expected = false` if the realm has no streams. `sinew check` \
        has the details";
}
