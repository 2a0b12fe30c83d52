use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use sinew_connection::{End, Outgoing, TIME_SLICE, clock};
use sinew_core::Interval;
use sinew_link::Transport;
use sinew_pubsub::{ClientState, Origin, Subscription, SubscriptionSpec};
use sinew_topic::Pattern;
use sinew_wire::{Control, Limit, Refusal, Subscribe};

use crate::client::context::Context;
use crate::client::table::Client;

/// The subscriptions of one session.
pub(super) struct Subscriptions {
    pub(super) context: Arc<Context>,
    pub(super) client: Arc<Client>,
    pub(super) origin: Arc<Origin>,
    pub(super) state: Arc<ClientState>,
    pub(super) outgoing: Arc<Outgoing>,
    /// A copy of [`Client::subscriptions`] that needs no lock.
    pub(super) active: HashMap<u32, Arc<Subscription>>,
    /// How many of them are in queue groups.
    pub(super) in_groups: usize,
}

impl Subscriptions {
    /// `position` is where a subscription of a previous session resumes. A refusal is sent to the client; only a
    /// duplicate number ends the session.
    pub(super) fn subscribe(
        &mut self,
        subscribe: Subscribe,
        position: Option<u64>,
        every_ms: u32,
        now: Instant,
    ) -> Result<(), End> {
        let number = subscribe.subscription;
        if self.active.contains_key(&number) {
            return Err(End::violation("a subscription number that is in use"));
        }
        if position.is_some() {
            self.take_over(number);
        }
        match self.try_subscribe(subscribe, position, every_ms, now) {
            Ok(subscription) => {
                self.client.subscriptions.lock().insert(number, Arc::clone(&subscription));
                self.in_groups += usize::from(subscription.group().is_some());
                self.active.insert(number, subscription);
            }
            Err(refusal) => {
                self.outgoing.control(&Control::Unsubscribed { subscription: number, refusal: Some(refusal) })
            }
        }
        Ok(())
    }

    /// Suspends the subscription in the client's previous session, if the node has not yet noticed that link's end.
    fn take_over(&self, number: u32) {
        for previous in self.context.clients.other_sessions(&self.client) {
            if previous.session < self.client.session
                && let Some(subscription) = previous.subscriptions.lock().remove(&number)
            {
                self.context.pubsub.suspend(&subscription, &self.origin, clock::now());
            }
        }
    }

    fn try_subscribe(
        &self,
        subscribe: Subscribe,
        position: Option<u64>,
        every_ms: u32,
        now: Instant,
    ) -> Result<Arc<Subscription>, Refusal> {
        let allowed = self.context.config.max_subscriptions_per_client;
        if self.active.len() >= allowed {
            self.context.metrics.limit_refused(Limit::SubscriptionsPerClient).inc();
            return Err(Refusal::Limit { limit: Limit::SubscriptionsPerClient, allowed: allowed as u64 });
        }
        let pattern = Pattern::parse(&subscribe.pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        let number = subscribe.subscription;
        let spec = SubscriptionSpec {
            group: subscribe.group.map(Arc::from),
            policy: subscribe.policy,
            buffer: subscribe.buffer as usize,
            last: subscribe.last,
            window: subscribe.window,
            every: interval(number, every_ms)?,
            ..SubscriptionSpec::new(number, pattern)
        };
        let confirm = || self.outgoing.control(&Control::Subscribed { subscription: number });
        // A client in this process ends with the node.
        if self.client.endpoint.transport != Transport::Memory.as_str() {
            self.context.pubsub.set_roaming(&self.state, &self.origin);
        }
        let client = (&*self.origin, position);
        Ok(self.context.pubsub.resume(spec, client, &self.state, now, confirm)?)
    }

    /// Changes an interval. A refusal ends the subscription, so that the change can't go unnoticed.
    pub(super) fn set_every(&mut self, number: u32, every_ms: u32) {
        // The lock keeps a newer session from taking the subscription over meanwhile.
        let set = |every| match self.client.subscriptions.lock().get(&number) {
            Some(subscription) => Ok(self.context.pubsub.set_every(subscription, every)?),
            None => Ok(()),
        };
        if let Err(refusal) = interval(number, every_ms).and_then(set) {
            self.remove(number, Some(refusal));
        }
    }

    /// Ends the subscriptions that the access list no longer allows.
    pub(super) fn recheck(&mut self) {
        let denied = self.active.iter().filter_map(|(number, active)| Some((*number, active.recheck().err()?)));
        for (number, denied) in denied.collect::<Vec<_>>() {
            self.remove(number, Some(denied.into()));
        }
    }

    /// An unknown number is confirmed too: the node's refusal may have crossed this request on the link.
    pub(super) fn unsubscribe(&mut self, number: u32) {
        self.remove(number, None);
    }

    fn remove(&mut self, number: u32, mut refusal: Option<Refusal>) {
        if let Some(subscription) = self.active.remove(&number) {
            if let Some(subscription) = self.client.subscriptions.lock().remove(&number) {
                match refusal {
                    // The application may still take what has arrived, so that must not go to another group member.
                    Some(_) => self.context.pubsub.end(&subscription),
                    None => {
                        // The last member keeps the messages that it has, and is told of the others.
                        let unsent = self.context.pubsub.leave_group(&subscription);
                        if let Some(missed @ 1..) = unsent {
                            self.outgoing.control(&Control::Lagged { subscription: number, missed });
                        }
                        refusal = unsent.map(|_| Refusal::Closed);
                    }
                }
            }
            self.in_groups -= usize::from(subscription.group().is_some());
        }
        self.outgoing.control(&Control::Unsubscribed { subscription: number, refusal });
    }

    /// Makes reports count the subscriptions until the client has them again on another node.
    pub(super) fn send_away(&self) {
        self.active.values().for_each(|subscription| self.context.pubsub.send_away(subscription));
    }

    /// Ends all subscriptions, or suspends them if the client may come back and ask what it has missed.
    pub(super) async fn end(&mut self, suspend: bool) {
        let mut begun = clock::now();
        for number in std::mem::take(&mut self.active).into_keys() {
            match self.client.subscriptions.lock().remove(&number) {
                Some(subscription) if suspend => self.context.pubsub.suspend(&subscription, &self.origin, begun),
                Some(subscription) => self.context.pubsub.end(&subscription),
                None => {}
            }
            // A thousand full queues take long to empty.
            if clock::since(begun) >= TIME_SLICE {
                tokio::task::yield_now().await;
                begun = clock::now();
            }
        }
    }
}

fn interval(number: u32, millis: u32) -> Result<Interval, Refusal> {
    Interval::from_millis(millis).map_err(|error| Refusal::Subscription(number, error.to_string()))
}
