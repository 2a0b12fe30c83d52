//! Passes changes of the demand on, to other nodes and to the sources on this one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use sinew_connection::{clock, sleep_until};
use sinew_core::Advice;
use sinew_core::session::MQTT_QOS;
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::{Entry, Summary};
use sinew_wire::{PeerId, encode_header};
use tokio::sync::Notify;

use crate::attention::followers::Followed;
use crate::attention::load::LoadFactor;
use crate::attention::timers::now;
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::route::Route;
use crate::run::{Origin, Run, Slice};
use crate::subscription::Subscription;
use crate::time_slice::TimeSlice;

/// How often the load is sampled and unused intervals are reset.
const TICK: Duration = Duration::from_millis(250);

impl Hub {
    /// Call it after a local subscription to the pattern has started, ended or changed its interval.
    pub(crate) fn demand_changed(&self, pattern: &Pattern) {
        self.upstream.update(pattern, &self.interest);
        self.followers.touch(pattern);
    }

    /// Asks a node to thin a topic. It gets the intervals of all matching patterns, since any of them may change.
    #[cold]
    pub(crate) fn ask_to_thin(self: &Arc<Self>, route: &Route, remote: &Arc<Remote>) {
        self.start_demand_task();
        let patterns: hashbrown::HashSet<_> = route.direct.iter().map(|subscription| subscription.pattern()).collect();
        patterns.into_iter().for_each(|pattern| self.upstream.add(pattern, remote, &self.interest));
    }

    /// Adds a subscription to `$demand.TOPIC`, and sends it the current advice.
    pub(crate) fn follow(self: &Arc<Self>, topic: &str, subscription: &Arc<Subscription>) {
        let Ok(topic) = Topic::parse(topic) else { return };
        self.start_demand_task();
        let mut topics = self.followers.topics.lock();
        let followed = topics.entry(topic.clone()).or_default();
        self.advise(&topic, followed);
        followed.subscriptions.push(Arc::clone(subscription));
        // It bypasses the throttle, so that the first change is not delayed.
        subscription.push(self.advice_message(followed, subscription));
    }

    /// Sends the advice for a topic if it has changed.
    fn advise(&self, topic: &Topic, followed: &mut Followed) {
        let route = self.find(topic).route;
        let advice = Advice::new(route.demand(), self.load_factor.load(Ordering::Relaxed));
        if followed.advice.replace(advice) == Some(advice) {
            return;
        }
        followed.seq += 1;
        for subscription in &followed.subscriptions {
            // These subscriptions always have an interval, so they take every message.
            if let Some(message) = self.advice_message(followed, subscription) {
                subscription.thin(&message);
            }
        }
    }

    fn advice_message(&self, followed: &Followed, subscription: &Subscription) -> Option<Slice> {
        let topic = Topic::parse(subscription.pattern().as_str()).ok()?;
        let (mut headers, mut entries) = (BytesMut::new(), BytesMut::new());
        if subscription.client.queue.is_some() {
            // An offline MQTT session would discard QoS 0, and its device would keep an outdated rate.
            encode_header(MQTT_QOS, b"1", &mut headers).ok()?;
        }
        Entry { id: b"", headers: &headers, payload: followed.advice?.to_string().as_bytes() }.encode(&mut entries);
        let peer = self.shared.node.get().copied().unwrap_or(PeerId::from_public_key([0; PeerId::LEN]));
        let origin = Arc::new(Origin { peer, instance: 0 });
        let summary = Summary { messages: 1, any_id: false, any_headers: !headers.is_empty() };
        let run = Run::new(topic, &origin, entries.freeze(), summary, followed.seq, clock::now());
        Some(Slice::whole(Arc::new(run.admitted(0, &self.shared.budget))))
    }

    fn start_demand_task(self: &Arc<Self>) {
        if self.followers.for_demand.start() {
            tokio::spawn(run(Arc::downgrade(self), Arc::clone(&self.followers.for_demand.changed)));
        }
    }

    async fn advise_changed(&self) {
        let mut turn = TimeSlice::begin();
        let touched = self.followers.for_demand.take();
        for pattern in touched.map_or_else(|| vec![None], |patterns| patterns.into_iter().map(Some).collect()) {
            for topic in self.followers.matching(pattern.as_ref()) {
                if let Some(followed) = self.followers.topics.lock().get_mut(&topic) {
                    self.advise(&topic, followed);
                }
                turn.yield_if_over().await;
            }
            turn.yield_if_over().await;
        }
    }
}

/// The use of the queue memory or of the delivery workers' queues, whichever is higher, in percent.
fn load(pubsub: &PubSub) -> usize {
    let budget = &pubsub.0.shared.budget;
    let percent = |(used, limit): (usize, usize)| used.saturating_mul(100) / limit.max(1);
    percent((budget.used(), budget.limit())).max(percent(pubsub.delivery_backlog()))
}

async fn run(hub: Weak<Hub>, changed: Arc<Notify>) {
    let (mut load_factor, mut tick) = (LoadFactor::default(), now());
    while let Some(pubsub) = hub.upgrade().map(PubSub) {
        let (hub, now) = (&pubsub.0, now());
        if tick <= now {
            tick = now + TICK;
            hub.upstream.expire(now);
            let factor = load_factor.sample(load(&pubsub), now);
            let is_stale = hub.shared.demand_stale.swap(false, Ordering::Acquire);
            if hub.load_factor.swap(factor, Ordering::Relaxed) != factor || is_stale {
                hub.followers.for_demand.touch_all();
            }
        }
        hub.advise_changed().await;
        drop(pubsub);
        tokio::select! {
            () = changed.notified() => tokio::task::consume_budget().await,
            () = sleep_until(Some(tick)) => {}
        }
    }
}
