/// What a queue does with messages for which it has no room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Makes room by dropping the oldest messages.
    DropOldest,
    /// Queues the leading messages that fit and drops the rest of the batch.
    DropNewest,
    /// Keeps one message per key; see [`Queue::push_latest`](crate::Queue::push_latest). A batch without a key is
    /// treated as under [`Policy::DropOldest`].
    Latest,
    /// Queues the leading messages that fit and returns the rest.
    Block,
}

/// Why a queue dropped messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DropReason {
    /// The queue was full, or a single message exceeded its byte limit.
    QueueFull,
    /// A newer message of the same key took its place.
    Conflated,
}

impl DropReason {
    /// The reason as a metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::Conflated => "conflated",
        }
    }
}
