//! The options of a subscription.

use serde::{Deserialize, Serialize};

use crate::{DecodeError, check_group};

/// What a subscription's queue does when it is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Policy {
    /// Drop the oldest queued messages.
    #[default]
    DropOldest,
    /// Drop the newest messages.
    DropNewest,
    /// Keep only the newest message per topic, or per topic and `key` header.
    Latest,
    /// Block the publishers for at most 5 s at a time, then behave like [`Policy::DropOldest`].
    Block,
}

/// Starts a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribe {
    /// The subscription's number, unique within the client.
    pub subscription: u32,
    /// Topic pattern.
    pub pattern: String,
    /// Queue group: each message goes to one member of the group: [`check_group`].
    pub group: Option<String>,
    /// What to do when the queue is full.
    pub policy: Policy,
    /// Queue length on the node, in messages. It must not exceed the node's limit; 0 selects that limit.
    pub buffer: u32,
    /// Whether to begin with the retained messages that match.
    pub last: bool,
    /// Entry bytes the client is ready to hold for this subscription.
    pub window: u64,
}

impl Subscribe {
    /// Runs [`check_group`]. The pattern is not checked here: the node answers an invalid one with a [`crate::Refusal`] and
    /// keeps the link open.
    pub fn validate(&self) -> Result<(), DecodeError> {
        self.group.as_deref().map_or(Ok(()), check_group)
    }
}
