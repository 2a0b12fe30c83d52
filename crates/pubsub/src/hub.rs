use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_observe::{CacheCounters, DropReason, Metrics, Pulse};
use sinew_topic::{Pattern, Topic};
use sinew_wire::{Features, Limit, PeerId, Policy};
use tokio::task::JoinHandle;

use crate::config::{ForwardConfig, PubSubConfig};
use crate::dedup::Dedup;
use crate::inbound::Inbound;
use crate::interest::{InterestFeed, NodeInterest};
use crate::lanes::Lane;
use crate::outbox::Outbox;
use crate::plan::Plan;
use crate::plan_cache::AllPlans;
use crate::publisher::Publisher;
use crate::remote::Remote;
use crate::retained::AllRetained;
use crate::run::{Origin, Slice};
use crate::shard::{Found, Shard};
use crate::subscription::{Leaving, SubscribeError, Subscription, SubscriptionSpec};
use crate::suspended::{Former, Suspended};
use crate::tap::{Announcer, Tap};

/// What every part of the service needs.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: PubSubConfig,
    pub(crate) forwarding: ForwardConfig,
    pub(crate) budget: Arc<Budget>,
    pub(crate) metrics: Metrics,
}

impl Shared {
    /// Counts deliveries that did not happen. What the node tells itself is counted apart: it is nobody's message.
    pub(crate) fn count_dropped(&self, topic: &Topic, reason: DropReason, deliveries: u64) {
        match topic.is_reserved() {
            true => self.metrics.live_lost.inc_by(deliveries),
            false => self.metrics.dropped(reason).inc_by(deliveries),
        };
    }
}

/// The pub/sub service of a node. Cheap to clone; all clones are the same service.
#[derive(Debug, Clone)]
pub struct PubSub(Arc<Inner>);

/// A service that may have ended.
#[derive(Debug, Clone)]
pub(crate) struct WeakPubSub(Weak<Inner>);

impl WeakPubSub {
    pub(crate) fn upgrade(&self) -> Option<PubSub> {
        self.0.upgrade().map(PubSub)
    }
}

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    shards: Vec<Shard>,
    retained: Arc<AllRetained>,
    /// Locked within the lock of a shard, and only for runs with ids.
    dedup: Mutex<Dedup>,
    lanes: Vec<Arc<Lane>>,
    workers: Vec<JoinHandle<()>>,
    /// Of the workers.
    pulses: Vec<Pulse>,
    hasher: RandomState,
    next_key: AtomicU64,
    next_node: AtomicU64,
    subscriptions: AtomicUsize,
    plan_cache: CacheCounters,
    interest: InterestFeed,
    suspended: Mutex<Suspended>,
}

/// One line of the topic listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic.
    pub topic: Topic,
    /// Who would get a message published now, all over the realm: subscriptions, each queue group counted once.
    pub matched: usize,
    /// Those of them that are on this node, each queue group with a member here counted once.
    pub local: usize,
    /// Messages published on this node while the topic was remembered.
    pub published: u64,
    /// Those of them that nobody was to get.
    pub unheard: u64,
}

impl PubSub {
    /// Starts the service and its delivery workers, which run until the last clone is dropped. Needs a tokio runtime.
    pub fn start(config: PubSubConfig, budget: Arc<Budget>, metrics: Metrics) -> Self {
        Self::start_with(config, ForwardConfig::default(), budget, metrics)
    }

    /// As [`PubSub::start`], with other bounds of what passes between nodes than the default ones.
    pub fn start_with(config: PubSubConfig, forwarding: ForwardConfig, budget: Arc<Budget>, metrics: Metrics) -> Self {
        let config = PubSubConfig { shards: config.shards.max(1), workers: config.workers.max(1), ..config };
        let plans = Arc::new(AllPlans::new(config.plan_cache, config.shards));
        let retained = Arc::new(AllRetained::new(config.retained_values, config.retained_bytes));
        let shards = (0..config.shards).map(|_| Shard::new(&plans, &retained)).collect();
        let lanes: Vec<Arc<Lane>> = (0..config.workers).map(|_| Arc::default()).collect();
        let pulses: Vec<Pulse> = lanes.iter().map(|_| Pulse::new()).collect();
        let workers = lanes
            .iter()
            .enumerate()
            .map(|(number, lane)| {
                let (lane, beats) = (Arc::clone(lane), pulses[number].beats());
                tokio::spawn(async move { lane.work(number, beats).await })
            })
            .collect();
        let plan_cache = metrics.cache("plan");
        let dedup = Mutex::new(Dedup::new(config.dedup_ids, config.dedup_window));
        Self(Arc::new(Inner {
            shared: Arc::new(Shared { config, forwarding, budget, metrics }),
            shards,
            retained,
            dedup,
            lanes,
            workers,
            pulses,
            hasher: RandomState::new(),
            next_key: AtomicU64::new(0),
            // 0 is this node.
            next_node: AtomicU64::new(1),
            subscriptions: AtomicUsize::new(0),
            plan_cache,
            interest: InterestFeed::default(),
            suspended: Mutex::new(Suspended::new()),
        }))
    }

    /// What other nodes must know of the subscriptions here.
    pub fn interest(&self) -> &InterestFeed {
        &self.0.interest
    }

    /// Another node of the realm is there. It gets nothing until it has interest.
    pub fn add_remote(&self, node: PeerId) -> Arc<Remote> {
        let number = self.0.next_node.fetch_add(1, Ordering::Relaxed);
        Arc::new(Remote::new(node, number, self.first_count(), Arc::clone(&self.0.shared)))
    }

    /// What the subscriptions of another node to a pattern come to; `None` when there are none any more. From the return
    /// on, whatever is published here and matches goes there too.
    ///
    /// `false` when it is refused: the node has more patterns than it may, or was removed.
    pub fn set_remote_interest(&self, remote: &Arc<Remote>, pattern: &Pattern, interest: Option<NodeInterest>) -> bool {
        // Held to the end, so that two changes of one pattern reach the shards in their order.
        let mut interests = remote.interests().lock();
        let Some(known) = interests.as_mut() else { return false };
        let shards = self.shards_of(pattern);
        let Some(interest) = interest.filter(|interest| !interest.is_empty()) else {
            if let Some(key) = known.remove(pattern) {
                shards.iter().for_each(|shard| shard.remove_interest(key, pattern));
            }
            return true;
        };
        let key = match known.get(pattern) {
            Some(key) => *key,
            None if known.len() >= self.forwarding().max_patterns => return false,
            None => {
                let key = self.0.next_key.fetch_add(1, Ordering::Relaxed);
                known.insert(pattern.clone(), key);
                key
            }
        };
        let interest = Arc::new(interest);
        shards.iter().for_each(|shard| shard.set_interest(key, pattern, remote, &interest));
        true
    }

    /// Another node is gone, or has started anew. What was queued for it is dropped and counted, what is in flight to it
    /// is lost or unknown; shares of queue groups that were not sent go to members elsewhere.
    pub fn remove_remote(&self, remote: &Arc<Remote>) {
        let Some(interests) = mem::take(&mut *remote.interests().lock()) else { return };
        for (pattern, key) in interests {
            self.shards_of(&pattern).iter().for_each(|shard| shard.remove_interest(key, &pattern));
        }
        for item in remote.close() {
            self.give_elsewhere(remote, &item);
        }
    }

    /// Another node does not answer. It may come back: until [`PubSub::remote_back`], or [`PubSub::remove_remote`], its subscribers are
    /// remembered, and what is published for them is dropped and counted, so that they can be told. Queue groups choose others.
    pub fn remote_away(&self, remote: &Arc<Remote>) {
        let queued = remote.set_away();
        self.reconsider(remote);
        for item in queued {
            self.give_elsewhere(remote, &item);
        }
    }

    /// A node that was away is there again, and has not been started anew meanwhile.
    pub fn remote_back(&self, remote: &Arc<Remote>) {
        remote.set_back();
        self.reconsider(remote);
    }

    /// Has the topics planned anew that a pattern may match.
    pub(crate) fn reconsider_pattern(&self, pattern: &Pattern) {
        self.shards_of(pattern).iter().for_each(Shard::reconsider);
    }

    /// Has the topics planned anew that a node is interested in.
    fn reconsider(&self, remote: &Remote) {
        let interests = remote.interests().lock();
        let mut shards = vec![false; self.0.shards.len()];
        for pattern in interests.iter().flat_map(HashMap::keys) {
            match pattern.first_token() {
                Some(first) => shards[self.shard_index(first)] = true,
                None => shards.fill(true),
            }
        }
        drop(interests);
        let concerned = self.0.shards.iter().zip(shards).filter(|(_, concerned)| *concerned);
        concerned.for_each(|(shard, _)| shard.reconsider());
    }

    /// Another node, which knew our interest as of this version, has dropped messages for subscribers here: for a member of a queue
    /// group, or for all to whom a pattern belongs otherwise.
    pub(crate) fn missed(&self, pattern: &Pattern, group: Option<&str>, messages: u64, known: u64) {
        let Some(shard) = self.shards_of(pattern).first() else { return };
        let is_up_to_date = known == self.0.interest.version();
        let meant = |subscription: &&Arc<Subscription>| {
            subscription.group().map(|group| &**group) == group && (is_up_to_date || known >= subscription.known_by())
        };
        let listeners = shard.listeners(pattern);
        let meant = listeners.iter().filter(meant);
        let most = if group.is_some() { 1 } else { usize::MAX };
        meant.take(most).for_each(|subscription| subscription.missed_elsewhere(messages));
    }

    /// The receiving half for the time that another node runs.
    pub fn inbound(&self, remote: &Arc<Remote>) -> Inbound {
        Inbound::new(self.clone(), Arc::clone(remote), self.first_count())
    }

    /// Where something begins to count that another node must not take for its predecessor: anywhere, with more than enough
    /// room above.
    fn first_count(&self) -> u64 {
        self.0.hasher.hash_one(self.0.next_key.fetch_add(1, Ordering::Relaxed)) >> 1
    }

    /// A publisher for one session. Results and answers to barriers go to its outbox.
    pub fn publisher(&self, origin: Arc<Origin>, outbox: Arc<Outbox>) -> Publisher {
        Publisher::new(self.clone(), origin, outbox)
    }

    /// Starts a subscription whose runs go to `outbox`. From the return on, whatever is published is seen by it.
    ///
    /// `confirm` is called once the subscription is admitted and before anything can be delivered to it.
    pub fn subscribe(
        &self,
        spec: SubscriptionSpec,
        outbox: &Arc<Outbox>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Result<Arc<Subscription>, SubscribeError> {
        self.subscribe_after(&Former::default(), spec, outbox, now, confirm)
    }

    pub(crate) fn subscribe_after(
        &self,
        former: &Former,
        spec: SubscriptionSpec,
        outbox: &Arc<Outbox>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Result<Arc<Subscription>, SubscribeError> {
        let inner = &self.0;
        let PubSubConfig { max_queue_messages, max_subscriptions, .. } = inner.shared.config;
        let refuse = |limit, allowed| {
            inner.shared.metrics.limit_refused(limit).inc();
            Err(SubscribeError::Limit { limit, allowed })
        };
        if spec.buffer > max_queue_messages {
            return refuse(Limit::QueueMessages, max_queue_messages);
        }
        let admit = |n| (n < max_subscriptions).then_some(n + 1);
        if inner.subscriptions.fetch_update(Ordering::Relaxed, Ordering::Relaxed, admit).is_err() {
            return refuse(Limit::Subscriptions, max_subscriptions);
        }
        let subscription = self.put_in_place(former, spec, outbox, now, confirm);
        inner.shared.metrics.subscriptions.inc();
        Ok(subscription)
    }

    /// Puts it in the place of the former one, if that is suspended: whatever is published is for exactly one of them.
    fn put_in_place(
        &self,
        former: &Former,
        spec: SubscriptionSpec,
        outbox: &Arc<Outbox>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Arc<Subscription> {
        let inner = &self.0;
        let key = inner.next_key.fetch_add(1, Ordering::Relaxed);
        let Former { position, suspended: former } = former;
        // The next version is the first that can have it.
        let known_by = former.as_ref().map_or_else(|| inner.interest.version() + 1, |former| former.known_by());
        let subscription = Subscription::new((key, known_by), spec, Arc::clone(&inner.shared), Arc::clone(outbox));
        let subscription = Arc::new(subscription);
        subscription.set_position(*position);
        if subscription.group().is_some() {
            self.enter(&subscription);
        }
        confirm();
        for shard in self.shards_of(subscription.pattern()) {
            shard.insert(&subscription, former.as_deref(), now);
        }
        // Not before: who has heard of it may rely on it.
        inner.interest.add(&subscription);
        if let Some(former) = former {
            inner.interest.remove(former);
            former.resume_as(&subscription, *position);
        }
        subscription
    }

    /// A subscription of the node itself to reserved names, beside those of clients and not counted as one of theirs. At most
    /// `buffer` messages are queued, the oldest are given up.
    pub fn tap(&self, pattern: Pattern, buffer: usize, now: Instant) -> Tap {
        let outbox = Outbox::new(Features::default());
        let spec = SubscriptionSpec {
            number: 0,
            pattern,
            group: None,
            policy: Policy::DropOldest,
            buffer,
            last: false,
            window: u64::MAX,
        };
        let subscription = self.put_in_place(&Former::default(), spec, &outbox, now, || {});
        Tap::new(self.clone(), subscription, outbox)
    }

    /// What the node itself publishes on reserved names.
    pub fn announcer(&self, node: PeerId) -> Announcer {
        Announcer::new(self.clone(), node, self.first_count())
    }

    /// Whether anybody in the realm would get what is published on a topic now.
    pub fn is_wanted(&self, topic: &Topic) -> bool {
        // Not a look-up of a message: it does not count for the cache.
        self.find(topic).plan.matched() > 0
    }

    /// Ends a subscription, as its client asks. What a member of a queue group has not taken goes to the others of the group; what
    /// another subscription had not been sent is dropped and counted.
    pub fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        self.retire(subscription, Leaving::Unsubscribed);
    }

    /// Ends a subscription with the session of its client. As [`PubSub::unsubscribe`], but what was sent may yet be taken: only if the
    /// client is dead ([`Outbox::set_silent`]) it goes to others at level acked, and is dropped and counted at level fire.
    pub fn end(&self, subscription: &Arc<Subscription>) {
        self.retire(subscription, Leaving::Ended);
    }

    fn retire(&self, subscription: &Arc<Subscription>, leaving: Leaving) {
        for slice in self.take_away(subscription, leaving) {
            self.give_to_another(subscription, slice);
        }
        self.count_ended();
    }

    pub(crate) fn count_ended(&self) {
        self.0.subscriptions.fetch_sub(1, Ordering::Relaxed);
        self.0.shared.metrics.subscriptions.dec();
    }

    /// Ends a subscription. Gives back what others of its queue group may have.
    pub(crate) fn take_away(&self, subscription: &Subscription, leaving: Leaving) -> Vec<Slice> {
        self.0.interest.remove(subscription);
        for shard in self.shards_of(subscription.pattern()) {
            shard.remove(subscription);
        }
        if subscription.group().is_some() {
            self.leave(subscription);
        }
        subscription.close(leaving)
    }

    /// Topics published lately by clients, with the number of subscriptions each one reaches.
    pub fn topics(&self) -> Vec<TopicInfo> {
        let mut topics = Vec::new();
        for shard in &self.0.shards {
            let state = shard.lock();
            let of_clients = state.plans().filter(|plan| !plan.topic.is_reserved());
            topics.extend(of_clients.map(|plan| TopicInfo {
                topic: plan.topic.clone(),
                matched: plan.matched() as usize,
                local: plan.matched_here() as usize,
                published: plan.counts.published.load(Ordering::Relaxed),
                unheard: plan.counts.unheard.load(Ordering::Relaxed),
            }));
        }
        topics
    }

    /// Messages kept as retained values now.
    pub fn retained_values(&self) -> usize {
        self.0.shards.iter().map(|shard| shard.lock().retained.len()).sum()
    }

    /// Jobs waiting for the delivery workers, and how many may wait.
    pub fn delivery_backlog(&self) -> (usize, usize) {
        let waiting = self.0.lanes.iter().map(|lane| lane.depth()).sum();
        (waiting, self.0.lanes.len() * crate::lanes::capacity())
    }

    /// Whether the delivery workers come round, each for itself.
    pub fn pulses(&self) -> &[Pulse] {
        &self.0.pulses
    }

    pub(crate) fn downgrade(&self) -> WeakPubSub {
        WeakPubSub(Arc::downgrade(&self.0))
    }

    pub(crate) fn suspended(&self) -> &Mutex<Suspended> {
        &self.0.suspended
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    pub(crate) fn retained(&self) -> &AllRetained {
        &self.0.retained
    }

    pub(crate) fn dedup(&self) -> &Mutex<Dedup> {
        &self.0.dedup
    }

    pub(crate) fn lanes(&self) -> &[Arc<Lane>] {
        &self.0.lanes
    }

    pub(crate) fn shard(&self, index: usize) -> &Shard {
        &self.0.shards[index]
    }

    /// The shard of a topic.
    pub(crate) fn shard_index(&self, topic: &str) -> usize {
        let first = topic.split('.').next().unwrap_or(topic);
        (self.0.hasher.hash_one(first) % self.0.shards.len() as u64) as usize
    }

    /// The shards in which a pattern could match: one, or all when it begins with a wildcard.
    fn shards_of(&self, pattern: &Pattern) -> &[Shard] {
        match pattern.first_token() {
            Some(first) => std::slice::from_ref(&self.0.shards[self.shard_index(first)]),
            None => &self.0.shards,
        }
    }

    /// The current plan of a topic.
    pub(crate) fn plan(&self, topic: &Topic) -> Arc<Plan> {
        self.look_up(topic).0
    }

    /// The same, and whether it was remembered. If not, it may have taken long.
    pub(crate) fn look_up(&self, topic: &Topic) -> (Arc<Plan>, bool) {
        let Found { plan, cached, state } = self.find(topic);
        drop(state);
        let counters = &self.0.plan_cache;
        if cached { &counters.hits } else { &counters.misses }.inc();
        (plan, cached)
    }

    /// The current plan of a topic, with the state of its shard locked.
    pub(crate) fn find(&self, topic: &Topic) -> Found<'_> {
        let index = self.shard_index(topic.as_str());
        self.0.shards[index].plan(topic, index, self.0.lanes.len())
    }

    /// Whether a plan still says who is to get its topic.
    pub(crate) fn is_current(&self, plan: &Plan) -> bool {
        self.0.shards[plan.shard].generation() == plan.generation
    }

    pub(crate) fn count_plan_hit(&self) {
        self.0.plan_cache.hits.inc();
    }

    pub(crate) fn config(&self) -> &PubSubConfig {
        &self.0.shared.config
    }

    pub(crate) fn forwarding(&self) -> &ForwardConfig {
        &self.0.shared.forwarding
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for worker in &self.workers {
            worker.abort();
        }
    }
}
