//! Starts and ends subscriptions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_access::Denied;
use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_wire::{Limit, Refusal};

use crate::client::ClientState;
use crate::config::PubSubConfig;
use crate::facts::Fact;
use crate::failover::member_key;
use crate::hub::PubSub;
use crate::inbox::Place;
use crate::interest::NoRoom;
use crate::run::Slice;
use crate::subscription::closing::CloseCause;
use crate::subscription::spec::{Kind, Owner, SubscriptionSpec};
use crate::subscription::{Subscription, access};

/// Why a subscription is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    /// The node has too many subscriptions, or the requested queue is too long.
    #[error("limit {limit} reached: at most {allowed}")]
    Limit {
        /// Which limit.
        limit: Limit,
        /// Its value.
        allowed: usize,
    },
    /// The pattern names topics that only nodes use.
    #[error("{}", Refusal::Reserved)]
    Reserved,
    /// The access list does not allow it, or the inbox belongs to another login.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The options contradict each other.
    #[error("{0}")]
    Invalid(&'static str),
}

impl SubscribeError {
    pub(crate) const INTERVAL: Self =
        Self::Invalid("an interval cannot be combined with a queue group or the policies block and drop-newest");
}

impl From<SubscribeError> for Refusal {
    fn from(error: SubscribeError) -> Self {
        match error {
            SubscribeError::Limit { limit, allowed } => Self::Limit { limit, allowed: allowed as u64 },
            SubscribeError::Reserved => Self::Reserved,
            SubscribeError::Denied(denied) => denied.into(),
            SubscribeError::Invalid(text) => Self::InvalidName(text.to_owned()),
        }
    }
}

fn check(spec: &SubscriptionSpec, client: &ClientState) -> Result<(), SubscribeError> {
    if sinew_topic::is_internal(spec.pattern.as_str()) {
        return Err(refuse_internal(spec.pattern.as_str()));
    }
    if !spec.allows(spec.every) {
        return Err(SubscribeError::INTERVAL);
    }
    if let Kind::Demand(topic) = spec.kind(false)
        && (!spec.pattern.is_literal() || spec.group.is_some() || sinew_topic::is_read_only(topic))
    {
        return Err(SubscribeError::Invalid(
            "$demand. needs one application topic, without wildcards or a queue group",
        ));
    }
    if matches!(spec.kind(client.queue.is_some()), Kind::Inbox(_)) && !Fact::can_claim(&spec.pattern) {
        return Err(SubscribeError::Invalid("an inbox can have at most 495 bytes and 31 tokens"));
    }
    Ok(access::check(spec, client)?)
}

/// Explains the names that users carry over from another protocol.
fn refuse_internal(pattern: &str) -> SubscribeError {
    match pattern.split(['.', '/']).next() {
        Some("$every") => SubscribeError::Invalid(
            "$every is a prefix for NATS and MQTT: use --every, the HTTP parameter every, or every() in the SDK",
        ),
        Some("$demand") => SubscribeError::Invalid("$demand needs a topic with dots, as in $demand.sensors.7"),
        _ => SubscribeError::Reserved,
    }
}

/// The earlier subscription that a client resumes.
#[derive(Debug, Default)]
pub(crate) struct Predecessor {
    /// Messages that the client has received or seen reported as missed.
    pub(crate) position: u64,
    pub(crate) suspended: Option<Arc<Subscription>>,
}

impl PubSub {
    /// Starts a subscription for `client`. It gets every message published after this returns.
    ///
    /// `confirm` is called once the subscription is admitted, before anything can be delivered to it.
    pub fn subscribe(
        &self,
        spec: SubscriptionSpec,
        client: &Arc<ClientState>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Result<Arc<Subscription>, SubscribeError> {
        self.subscribe_after(&Predecessor::default(), spec, client, now, confirm)
    }

    pub(crate) fn subscribe_after(
        &self,
        former: &Predecessor,
        spec: SubscriptionSpec,
        client: &Arc<ClientState>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Result<Arc<Subscription>, SubscribeError> {
        let hub = &self.0;
        check(&spec, client)?;
        let PubSubConfig { max_queue_messages, max_subscriptions, .. } = hub.shared.config;
        let refuse = |limit, allowed| {
            hub.shared.metrics.limit_refused(limit).inc();
            Err(SubscribeError::Limit { limit, allowed })
        };
        if spec.buffer > max_queue_messages {
            return refuse(Limit::QueueMessages, max_queue_messages);
        }
        // The store needs its captures here too, and a reply finds its inbox without an announcement.
        if spec.kind(client.queue.is_some()) == Kind::Topics && client.capture.get().is_none() {
            match hub.interest.check_room(&spec.pattern, spec.group.as_deref()) {
                Ok(()) => {}
                Err(NoRoom::Patterns) => {
                    return refuse(Limit::Subscriptions, hub.subscriptions.load(Ordering::Relaxed));
                }
                Err(NoRoom::Groups) => {
                    return Err(SubscribeError::Invalid("a pattern can have at most 1,024 queue groups on one node"));
                }
            }
        }
        let admit = |n| (n < max_subscriptions).then_some(n + 1);
        if hub.subscriptions.fetch_update(Ordering::Relaxed, Ordering::Relaxed, admit).is_err() {
            return refuse(Limit::Subscriptions, max_subscriptions);
        }
        let owner = Owner::of(&client.permit);
        if let Kind::Inbox(inbox) = spec.kind(client.queue.is_some())
            && !hub.inboxes.claim(inbox, owner)
        {
            hub.subscriptions.fetch_sub(1, Ordering::Relaxed);
            return Err(Denied(format!("{} is the inbox of another login", spec.pattern)).into());
        }
        let subscription = self.install(former, spec, (client, owner), now, confirm);
        hub.shared.metrics.subscriptions.inc();
        Ok(subscription)
    }

    /// Adds a subscription to its shards, replacing a suspended predecessor. Each message goes to exactly one of them.
    pub(crate) fn install(
        &self,
        former: &Predecessor,
        spec: SubscriptionSpec,
        (client, owner): (&Arc<ClientState>, Owner),
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Arc<Subscription> {
        let hub = &self.0;
        let key = hub.next_key.fetch_add(1, Ordering::Relaxed);
        let Predecessor { position, suspended: former } = former;
        // A new subscription is announced with the next version at the earliest.
        let since_version = former.as_ref().map_or_else(|| hub.interest.version() + 1, |former| former.since_version);
        let subscription =
            Subscription::new(key, since_version, *position, spec, Arc::clone(&hub.shared), Arc::clone(client));
        let subscription = Arc::new(subscription);
        if subscription.group().is_some() {
            hub.group_members.lock().insert(member_key(client, key), Arc::clone(&subscription));
        }
        subscription.set_every(subscription.spec.every);
        confirm();
        if let Kind::Demand(topic) = subscription.kind() {
            hub.follow(topic, &subscription);
            return subscription;
        }
        if let Kind::Inbox(_) = subscription.kind() {
            // While the subscription is in its shard, a change of the access list may renew the claim.
            subscription.set_claimed(owner);
            hub.interest.add_claim(subscription.pattern(), owner);
        }
        let is_stale = subscription.spec.last && hub.doubts_retained(now);
        for shard in self.0.shards_of(subscription.pattern()) {
            shard.insert(&subscription, former.as_deref(), is_stale, now);
        }
        hub.siblings.add(&subscription);
        // Announce it only now: other nodes forward to it as soon as they know of it.
        hub.interest.add(&subscription);
        if let Some(former) = former {
            hub.interest.remove(former);
            self.release_inbox(former);
            former.resume_as(&subscription, *position);
        }
        hub.demand_changed(subscription.pattern());
        subscription
    }

    /// Records whether the node's record has had room for a change from [`InterestFeed::take`](crate::InterestFeed::take).
    ///
    /// If not, the subscribers get a gap notice, and another one when there is room. New patterns are refused meanwhile.
    pub fn note_announced(&self, name: &Pattern, has_room: bool) {
        if !self.0.interest.note_announced(name, has_room) {
            return;
        }

        let pattern = Fact::read(name).map_or_else(|| name.clone(), |(_, pattern)| pattern);
        let listeners = self.0.shards_of(&pattern).first().map(|shard| shard.listeners(&pattern));
        listeners.iter().flatten().for_each(Subscription::missed_some);
    }

    /// Changes the interval of a subscription. Must not overlap with other calls for the same subscription.
    pub fn set_every(&self, subscription: &Arc<Subscription>, every: Interval) -> Result<(), SubscribeError> {
        if !subscription.spec.allows(every) {
            return Err(SubscribeError::INTERVAL);
        }
        let before = subscription.every();
        if before != every && !subscription.is_closed() {
            subscription.set_every(every);
            if subscription.client.queue.is_some() {
                // Routes merge only the subscriptions that have no interval.
                self.0.shards_of(subscription.pattern()).iter().for_each(|shard| shard.invalidate_routes());
            }
            self.0.interest.set_every(subscription, before);
            self.0.demand_changed(subscription.pattern());
        }
        Ok(())
    }

    /// Sets whether a subscription answers no request. Must not overlap with other calls for the same subscription.
    pub fn set_watcher(&self, subscription: &Subscription, is_watcher: bool) {
        if subscription.is_watcher() != is_watcher && !subscription.is_closed() {
            self.0.interest.set_watcher(subscription, is_watcher);
            self.0.shards_of(subscription.pattern()).iter().for_each(|shard| shard.invalidate_routes());
            self.0.demand_changed(subscription.pattern());
        }
    }

    /// Ends a subscription at its client's request. The untaken messages of a group member go to the other members. The
    /// unsent messages of a direct subscription count as dropped.
    pub fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        self.retire(subscription, CloseCause::Unsubscribed);
    }

    /// Like [`PubSub::unsubscribe`]. If a group member leaves messages behind, and all of them are dropped because the
    /// group has no other member, it returns how many of them were never sent.
    pub fn leave_group(&self, subscription: &Arc<Subscription>) -> Option<u64> {
        let unsent = subscription.stop_sending();
        let untaken = self.uninstall(subscription, CloseCause::Unsubscribed);
        let has_heir = || untaken.iter().any(|slice| self.0.has_heir(subscription, slice));
        let are_stranded = !untaken.is_empty() && subscription.group().is_some() && !has_heir();

        self.pass_on(subscription, untaken);
        are_stranded.then_some(unsent)
    }

    /// Ends a subscription because its connection has ended. Unlike [`PubSub::unsubscribe`], it leaves sent messages to
    /// the client. If the client is dead ([`PubSub::set_silent`]), they fail over at level acked and drop at level
    /// fire.
    pub fn end(&self, subscription: &Arc<Subscription>) {
        self.retire(subscription, CloseCause::Ended);
    }

    fn retire(&self, subscription: &Arc<Subscription>, cause: CloseCause) {
        self.pass_on(subscription, self.uninstall(subscription, cause));
    }

    fn pass_on(&self, subscription: &Subscription, untaken: Vec<Slice>) {
        for slice in untaken {
            self.0.hand_over(subscription, slice);
        }
        self.count_ended();
    }

    fn release_inbox(&self, subscription: &Subscription) {
        if let Kind::Inbox(inbox) = subscription.kind() {
            self.0.inboxes.release(inbox, subscription.claimed(), Place::Here);
            self.0.interest.remove_claim(subscription.pattern(), subscription.claimed());
        }
    }

    /// Moves an inbox to its client's current login. A client that is older than the access list has had none so far.
    pub(crate) fn renew_claim(&self, subscription: &Subscription) {
        if let Kind::Inbox(inbox) = subscription.kind()
            && let owner = subscription.login()
            && owner != subscription.claimed()
        {
            self.0.inboxes.add(inbox, owner, Place::Here);
            self.0.interest.add_claim(subscription.pattern(), owner);
            self.release_inbox(subscription);
            subscription.set_claimed(owner);
        }
    }

    pub(crate) fn count_ended(&self) {
        self.0.subscriptions.fetch_sub(1, Ordering::Relaxed);
        self.0.shared.metrics.subscriptions.dec();
    }

    /// Removes and closes a subscription. Returns the messages that other members of its group may get.
    pub(crate) fn uninstall(&self, subscription: &Subscription, cause: CloseCause) -> Vec<Slice> {
        match subscription.kind() {
            Kind::Topics => self.0.interest.remove(subscription),
            Kind::Inbox(_) => {}
            Kind::Demand(topic) => {
                self.0.followers.remove(topic, subscription);
                return subscription.close(cause);
            }
        }
        for shard in self.0.shards_of(subscription.pattern()) {
            shard.remove(subscription);
        }
        // The routes to an inbox are not cached.
        if subscription.kind() == Kind::Topics {
            self.release_ended_subscription();
        }
        self.release_inbox(subscription);
        if subscription.group().is_some() {
            self.0.group_members.lock().remove(&member_key(&subscription.client, subscription.key));
            self.0.siblings.remove(subscription);
        }
        self.0.demand_changed(subscription.pattern());
        subscription.close(cause)
    }
}
