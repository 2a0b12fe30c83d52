//! For an adapter that takes messages to subscriptions by itself, as JetStream does.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Permit;
use sinew_core::Limits;
use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::PeerId;

use crate::client::ClientState;
use crate::hub::PubSub;
use crate::reach::NodeInterest;
use crate::session::SessionQueue;
use crate::subscribe::Predecessor;
use crate::subscription::Subscription;
use crate::subscription::closing::CloseCause;
use crate::subscription::spec::{Owner, SubscriptionSpec};

/// Those who match a topic and may receive it. An inbox matches only for its owner.
#[derive(Debug)]
pub struct Matches {
    /// The subscriptions on this node, each with the [key of its queue](ClientState::queue_key).
    pub sessions: Vec<(u64, Arc<Subscription>)>,
    /// One entry for each pattern of each other node that responds.
    pub nodes: Vec<NodeMatch>,
}

/// A pattern of another node.
#[derive(Debug)]
pub struct NodeMatch {
    /// The node.
    pub node: PeerId,
    /// Its subscriptions to the pattern.
    pub interest: Arc<NodeInterest>,
    /// Whether the pattern has no wildcard.
    pub is_exact: bool,
    /// The bytes that are on their way to the node.
    pub backlog: u64,
}

/// Like a [`Tap`](crate::Tap), with limits of its own.
#[derive(Debug)]
pub struct QueuedTap {
    /// Gets the messages.
    pub queue: SessionQueue,
    hub: PubSub,
    subscription: Arc<Subscription>,
}

impl PubSub {
    /// Searches the subscriptions, without the cache of routes. It leaves out local clients of Sinew's own protocol.
    pub fn matches(&self, topic: &Topic) -> Matches {
        let matched = self.0.shards[self.0.shard_index(topic.as_str())].matching(topic);
        let sessions = matched.local.into_iter().filter_map(|local| Some((local.client.queue_key()?, local)));
        let nodes = matched.remote.into_iter().filter(|other| !other.remote.is_away()).map(|other| NodeMatch {
            node: other.remote.node(),
            is_exact: other.pattern.is_literal(),
            backlog: other.remote.load.get(),
            interest: other.interest,
        });
        Matches { sessions: sessions.collect(), nodes: nodes.collect() }
    }

    /// Counts a message for which a client had no room.
    pub fn count_overflow(&self) {
        self.0.shared.metrics.dropped(DropReason::QueueFull).inc_by(1);
    }

    /// Subscribes the node itself to a reserved topic. Beyond `limits` the oldest messages are dropped.
    pub fn queued_tap(&self, topic: Topic, limits: Limits, now: Instant) -> QueuedTap {
        let queue = self.session_queue(Permit::unrestricted(), limits);
        let client = queue.client();
        let spec = SubscriptionSpec::new(0, topic.into());
        let subscription = self.install(&Predecessor::default(), spec, (client, Owner::of(&client.permit)), now, || {});
        QueuedTap { queue, hub: self.clone(), subscription }
    }
}

impl ClientState {
    /// Identifies its [`SessionQueue`] on this node, if it has one.
    pub fn queue_key(&self) -> Option<u64> {
        self.queue.as_ref().map(|queue| queue.key)
    }
}

impl Drop for QueuedTap {
    fn drop(&mut self) {
        self.hub.uninstall(&self.subscription, CloseCause::Unsubscribed);
    }
}
