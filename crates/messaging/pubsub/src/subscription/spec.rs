//! The parameters of a subscription.

use std::sync::Arc;

use sinew_access::Permit;
use sinew_core::Interval;
use sinew_core::request::{SDK_INBOX, node_tag};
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
    /// Leave out the messages that the same client publishes.
    pub no_local: bool,
    /// The initial interval between two messages of a topic.
    pub every: Interval,
    /// Whether it starts as one that answers no request.
    pub is_watcher: bool,
}

impl SubscriptionSpec {
    /// A direct subscription to every new message, with the node's limits.
    pub const fn new(number: u32, pattern: Pattern) -> Self {
        Self {
            number,
            pattern,
            group: None,
            policy: Policy::DropOldest,
            buffer: 0,
            last: false,
            window: u64::MAX,
            no_local: false,
            every: Interval::ZERO,
            is_watcher: false,
        }
    }

    /// Whether it can have this interval. Queue groups and the other policies promise more than the newest message.
    pub(crate) const fn allows(&self, every: Interval) -> bool {
        every.is_zero() || (self.group.is_none() && matches!(self.policy, Policy::DropOldest | Policy::Latest))
    }

    /// `shares_queue` is false for clients of Sinew's own protocol, whose only inboxes start with [`SDK_INBOX`].
    pub(crate) fn kind(&self, shares_queue: bool) -> Kind<'_> {
        let pattern = self.pattern.as_str();
        let has_inboxes = shares_queue || pattern.starts_with(SDK_INBOX);
        let inbox = sinew_topic::inbox(pattern).filter(|_| has_inboxes && self.group.is_none()).map(Kind::Inbox);
        inbox.or_else(|| pattern.strip_prefix(sinew_topic::DEMAND_PREFIX).map(Kind::Demand)).unwrap_or(Kind::Topics)
    }
}

/// What a subscription receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind<'a> {
    /// Messages from the whole realm.
    Topics,
    /// The messages to this inbox. Other nodes learn of it as a [claim](crate::inbox).
    Inbox(&'a str),
    /// The demand for this topic.
    Demand(&'a str),
}

/// A login as the owner of inboxes: the start of its id. All clients without a login count as one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(pub(crate) u64);

impl Owner {
    pub(crate) fn of(permit: &Permit) -> Self {
        Self(permit.permissions().id().map_or(0, node_tag))
    }
}
