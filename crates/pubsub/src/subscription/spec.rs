//! The parameters of a subscription.

use std::sync::Arc;

use sinew_topic::Pattern;
use sinew_wire::Policy;

/// A client's request to subscribe.
#[derive(Debug, Clone)]
pub struct SubscriptionSpec {
    /// The client's number for it.
    pub number: u32,
    /// The topics to receive.
    pub pattern: Pattern,
    /// Queue group.
    pub group: Option<Arc<str>>,
    /// What to do when the queue is full.
    pub policy: Policy,
    /// Maximum number of queued messages, or 0 for the node's limit.
    pub buffer: usize,
    /// Whether to begin with retained values.
    pub last: bool,
    /// Entry bytes that may be sent before credit returns.
    pub window: u64,
}
