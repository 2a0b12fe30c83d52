//! Creates subscriptions, and handles the node's answers to them.

use std::sync::Arc;
use std::time::Duration;

use sinew_topic::Pattern;
use sinew_wire::{Policy, Refusal, check_group};
use tokio::sync::oneshot;

use crate::client::Client;
use crate::error::messages::SubscribeError;
use crate::events::ConnectionEvent;
use crate::inbox::{Inbox, SubscribeOptions};
use crate::standing::{Phase, next_number, reason_for_end};
use crate::state::{Shared, State};
use crate::subscription::Subscription;

/// The default delivery window. Credit returns after half a window, so 1 GB/s needs 2,000 credit frames per second. A
/// hundred stalled subscriptions hold at most 100 MiB.
const DEFAULT_WINDOW: u64 = 1 << 20;

/// The largest window that a node grants by default.
const MAX_WINDOW: u64 = 8 << 20;

impl Client {
    /// Subscribes with the defaults: see [`Client::subscription`] for options, and [`SubscriptionBuilder::subscribe`]
    /// for cancellation.
    ///
    /// # Errors
    /// Those of [`SubscriptionBuilder::subscribe`].
    #[doc(alias = "wildcard", alias = "subject")]
    pub async fn subscribe(&self, pattern: impl AsRef<str> + Send) -> Result<Subscription, SubscribeError> {
        self.subscription(pattern).subscribe().await
    }

    /// Returns a builder for a subscription with a queue group, an interval, a policy or other options.
    pub fn subscription(&self, pattern: impl AsRef<str>) -> SubscriptionBuilder {
        SubscriptionBuilder {
            client: self.clone(),
            pattern: pattern.as_ref().to_owned(),
            group: None,
            policy: Policy::default(),
            buffer: 0,
            last: false,
            window: DEFAULT_WINDOW,
            every: Duration::ZERO,
        }
    }
}

/// The options of a subscription. Created by [`Client::subscription`].
#[must_use = "does nothing until subscribed"]
#[derive(Debug, Clone)]
pub struct SubscriptionBuilder {
    client: Client,
    pattern: String,
    group: Option<String>,
    policy: Policy,
    buffer: u32,
    last: bool,
    window: u64,
    every: Duration,
}

impl SubscriptionBuilder {
    /// Joins a queue group. Each message goes to one member, the least busy. The name alone identifies a group, so
    /// members may have different patterns.
    #[doc(alias = "queue_subscribe", alias = "consumer_group", alias = "shared_subscription")]
    pub fn queue_group(mut self, name: impl Into<String>) -> Self {
        self.group = Some(name.into());
        self
    }

    /// What the node does when the subscription's queue is full. Default: [`Policy::DropOldest`].
    #[doc(alias = "backpressure", alias = "slow_consumer")]
    pub const fn policy(mut self, policy: Policy) -> Self {
        self.policy = policy;
        self
    }

    /// Receives at most one message per topic and `key` header in this time: the first at once, then the newest
    /// whenever the interval is over. Skipped messages cause no [`Event::Lagged`](crate::Event::Lagged), and messages of
    /// level acked always arrive.
    ///
    /// From 10 ms to 5 min. Zero, the default, is every message, and [`Duration::MAX`] is a pause. It can't be combined
    /// with a queue group, [`Policy::Block`] or [`Policy::DropNewest`]. [`Subscription::set_every`] changes it.
    #[doc(alias = "throttle", alias = "rate_limit", alias = "downsample", alias = "conflate")]
    pub const fn every(mut self, interval: Duration) -> Self {
        self.every = interval;
        self
    }

    /// The most messages that the node queues. The default is the node's limit, and a larger value is refused.
    pub const fn buffer(mut self, messages: u32) -> Self {
        self.buffer = messages;
        self
    }

    /// Begins with the retained values of the topics that match, after each reconnect as well.
    pub const fn last_values(mut self) -> Self {
        self.last = true;
        self
    }

    /// How many bytes of messages may be in transit or unread in this process: from 1 byte to 8 MiB, default 1 MiB.
    ///
    /// A large window gives more throughput on a link with high latency. With [`Policy::Latest`], the newest unread
    /// messages of all topics may take up to eight windows.
    pub const fn window(mut self, bytes: u64) -> Self {
        self.window = bytes;
        self
    }

    /// Subscribes and waits for the node's confirmation. Other nodes learn of it a moment later: see
    /// [`Subscription::ready`].
    ///
    /// Waits while the client is disconnected. Cancel safe.
    ///
    /// # Errors
    /// The pattern, group or interval is invalid, or the node refused (the error names the limit).
    pub async fn subscribe(self) -> Result<Subscription, SubscribeError> {
        if let Some(group) = &self.group {
            check_group(group).map_err(SubscribeError::Group)?;
        }
        let options = SubscribeOptions {
            pattern: Pattern::parse(&self.pattern)?,
            group: self.group,
            policy: self.policy,
            buffer: self.buffer,
            last: self.last,
            window: self.window.clamp(1, MAX_WINDOW),
        };
        let every = options.interval(self.every)?;
        let (answer, answered) = oneshot::channel();
        let register = |state: &mut State| {
            let number = next_number(&mut state.last_subscription, |number| state.inboxes.contains_key(number));
            let inbox = Arc::new(Inbox::new(number, options, answer));
            inbox.set_every(every);
            inbox.begin_link(state.link_window());
            state.inboxes.insert(number, Arc::clone(&inbox));
            state.batch.control(&inbox.request());
            inbox
        };
        let shared = self.client.shared();
        let ended = || shared.end_error(SubscribeError::Closed, SubscribeError::Refused);
        let inbox = shared.when_room(register).await.ok_or_else(ended)?;
        // Created before the wait, so that cancellation unsubscribes.
        let subscription = Subscription::new(self.client, inbox);
        answered.await.unwrap_or(Err(SubscribeError::Closed))?;
        Ok(subscription)
    }
}

impl Shared {
    /// Handles the node's confirmation of a subscription.
    pub(crate) fn on_subscribed(&self, inbox: &Inbox) {
        if inbox.confirm() == Phase::Resuming {
            self.count_resubscription();
        }
    }

    /// Handles a subscription that the node has ended or refused.
    pub(crate) fn on_unsubscribed(&self, inbox: &Inbox, refusal: Option<Refusal>) {
        let known = self.state.lock().inboxes.remove(&inbox.number).is_some();
        if !known {
            // The application dropped the subscription while this frame was in transit.
            return;
        }
        if inbox.finish_leaving(refusal.is_none()) {
            return;
        }
        let reason = reason_for_end(refusal);
        let was = inbox.end(SubscribeError::Refused(reason.clone()));
        if was != Phase::Asked {
            self.emit(ConnectionEvent::SubscriptionLost { pattern: inbox.options.pattern.clone(), reason });
        }
        if was == Phase::Resuming {
            self.count_resubscription();
        }
    }
}
