use std::fmt;

use sinew_wire::{Limit, Refusal};

/// Why a delivery did not happen: the `reason` of `sinew_dropped_total`.
///
/// A drop is one message that one matching subscription did not get. Duplicates and refused runs are not drops and have
/// their own counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DropReason {
    /// The subscription's queue was full, and its policy dropped the oldest or newest message.
    QueueFull,
    /// A newer message of the same topic or key took its place (policy `latest`).
    Conflated,
    /// Its time to live ended in the queue.
    Expired,
    /// The queue was still full after blocking its publishers for the maximum time (policy `block`).
    BlockTimeout,
    /// The queues of the node together were at their memory budget.
    QueueMemory,
    /// The subscription ended, or its session was lost, with the message still queued.
    SubscriberGone,
    /// The node shut down before the message was written.
    Draining,
    /// The queue to another node was full, or that node blocked the publisher for too long. The sending node counts one
    /// drop per known subscription.
    ForwardQueueFull,
    /// The other node died or restarted while the message was queued or in flight.
    NodeGone,
    /// The subscriber's node is not responding. If it returns, its subscribers learn how many messages they missed.
    NodeAway,
}

impl DropReason {
    /// Every reason, in the order of the counters.
    pub const ALL: [Self; 10] = [
        Self::QueueFull,
        Self::Conflated,
        Self::Expired,
        Self::BlockTimeout,
        Self::QueueMemory,
        Self::SubscriberGone,
        Self::Draining,
        Self::ForwardQueueFull,
        Self::NodeGone,
        Self::NodeAway,
    ];

    /// The label in metrics and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::Conflated => "conflated",
            Self::Expired => "expired",
            Self::BlockTimeout => "block_timeout",
            Self::QueueMemory => "queue_memory",
            Self::SubscriberGone => "subscriber_gone",
            Self::Draining => "draining",
            Self::ForwardQueueFull => "forward_queue_full",
            Self::NodeGone => "node_gone",
            Self::NodeAway => "node_away",
        }
    }
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a client's link ended: the `reason` of `sinew_links_closed_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The client said goodbye.
    Client,
    /// The node is shutting down.
    Draining,
    /// Nothing was received for too long.
    Idle,
    /// A limit was reached; `sinew_limit_refused_total` says which.
    Limit,
    /// The client broke the protocol.
    Protocol,
    /// The client spoke another version or named another realm.
    Mismatch,
    /// Not permitted.
    Denied,
    /// The link broke without a goodbye.
    Lost,
}

impl CloseReason {
    /// Every reason, in the order of the counters.
    pub const ALL: [Self; 8] = [
        Self::Client,
        Self::Draining,
        Self::Idle,
        Self::Limit,
        Self::Protocol,
        Self::Mismatch,
        Self::Denied,
        Self::Lost,
    ];

    /// The label in metrics and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Draining => "draining",
            Self::Idle => "idle",
            Self::Limit => "limit",
            Self::Protocol => "protocol",
            Self::Mismatch => "mismatch",
            Self::Denied => "denied",
            Self::Lost => "lost",
        }
    }
}

impl From<&Refusal> for CloseReason {
    fn from(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Limit { limit: Limit::IdleTime, .. } | Refusal::Idle(_) => Self::Idle,
            Refusal::Limit { .. } => Self::Limit,
            Refusal::Version { .. } | Refusal::Realm(_) => Self::Mismatch,
            Refusal::Denied(_) | Refusal::Reserved => Self::Denied,
            Refusal::Draining => Self::Draining,
            Refusal::Closed => Self::Client,
            // Refusing a single request never closes a link, so any other refusal is a protocol violation.
            _ => Self::Protocol,
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
