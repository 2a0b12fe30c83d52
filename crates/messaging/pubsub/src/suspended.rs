//! Keeps the subscriptions of a lost client for a while, so that it learns how many messages it missed if it resumes.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use sinew_connection::clock;

use crate::client::ClientState;
use crate::hub::{Hub, PubSub};
use crate::interest::roamers::client_tag;
use crate::node::Remote;
use crate::run::Origin;
use crate::shard::Shard;
use crate::subscribe::{Predecessor, SubscribeError};
use crate::subscription::Subscription;
use crate::subscription::closing::CloseCause;
use crate::subscription::spec::SubscriptionSpec;

/// How often expired subscriptions are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of suspended subscriptions. Beyond it the oldest is removed.
const MAX_SUSPENDED: usize = 10_000;

/// How long a suspended subscription is kept.
const LIFETIME: Duration = Duration::from_secs(600);

impl PubSub {
    /// Suspends the subscription of a lost client. For 10 minutes its missed messages are counted, in case the client
    /// [resumes](PubSub::resume). Other nodes keep forwarding to it meanwhile.
    ///
    /// Acts as [`PubSub::end`] for a group member, and for a client without [`sinew_wire::Features::RESUMES`].
    pub fn suspend(&self, subscription: &Arc<Subscription>, origin: &Origin, now: Instant) {
        if !subscription.can_be_suspended() {
            return self.end(subscription);
        }
        subscription.suspend();
        self.0.interest.unlist(subscription, false);
        self.0.shards_of(subscription.pattern()).iter().for_each(Shard::invalidate_routes);
        self.0.demand_changed(subscription.pattern());
        self.count_ended();
        let mut suspended = self.0.suspended.lock();
        let table = &mut suspended.subscriptions;
        let replaced = table.push((origin.clone(), subscription.number()), (now, Arc::clone(subscription)));
        let evicted = if table.len() > MAX_SUSPENDED { table.pop_lru() } else { None };
        if !std::mem::replace(&mut suspended.has_sweeper, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
        drop(suspended);
        if evicted.is_some() {
            self.0.shared.metrics.suspended_evicted.inc();
        }
        replaced.iter().chain(&evicted).for_each(|(_, (_, gone))| self.forget(gone));
    }

    /// As [`PubSub::subscribe`], for a client that may have had this subscription before. `position` is the number of
    /// messages that it has received or seen reported as missed, or `None` for a fresh start. If the earlier
    /// subscription is [suspended](PubSub::suspend), the client learns how many messages it has missed.
    pub fn resume(
        &self,
        spec: SubscriptionSpec,
        (origin, position): (&Origin, Option<u64>),
        client: &Arc<ClientState>,
        now: Instant,
        confirm: impl FnOnce(),
    ) -> Result<Arc<Subscription>, SubscribeError> {
        let key = (origin.clone(), spec.number);
        let mut suspended = self.0.suspended.lock().subscriptions.pop(&key).map(|(_, former)| former);
        let continues = |former: &mut Arc<Subscription>| {
            position.is_some() && spec.group.is_none() && *former.pattern() == spec.pattern
        };
        let former = Predecessor { position: position.unwrap_or(0), suspended: suspended.take_if(continues) };
        let subscribed = self.subscribe_after(&former, spec, client, now, confirm);
        let refused = former.suspended.filter(|_| subscribed.is_err());
        suspended.iter().chain(&refused).for_each(|gone| self.forget(gone));
        subscribed
    }

    /// Says that a client subscribes again, on any node, if this node restarts or drains. Call it before it subscribes.
    pub fn set_roaming(&self, client: &ClientState, origin: &Origin) {
        client.roams_as.get_or_init(|| client_tag(origin));
    }

    /// Makes the reports of all nodes count the subscription of a roaming client until it is back, for at most 30 s.
    /// A draining node calls it before it ends the subscription.
    pub fn send_away(&self, subscription: &Subscription) {
        self.0.interest.unlist(subscription, true);
    }

    /// The same for the roaming clients of a node that has restarted or left. Call it before [`PubSub::remove_remote`].
    pub fn await_subscribers_of(&self, remote: &Remote) {
        self.0.interest.awaited.expect_all(remote.number);
    }

    /// Removes a suspended subscription for good.
    fn forget(&self, suspended: &Subscription) {
        self.uninstall(suspended, CloseCause::Ended);
    }

    /// The number of suspended subscriptions, and their limit.
    pub fn suspended_subscriptions(&self) -> (usize, usize) {
        (self.0.suspended.lock().subscriptions.len(), MAX_SUSPENDED)
    }
}

async fn sweep(hub: Weak<Hub>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(hub) = hub.upgrade().map(PubSub) else { return };
        let mut suspended = hub.0.suspended.lock();
        let mut expired = Vec::new();
        while suspended.subscriptions.peek_lru().is_some_and(|(_, (since, _))| clock::since(*since) >= LIFETIME) {
            expired.extend(suspended.subscriptions.pop_lru().map(|(_, (_, subscription))| subscription));
        }
        suspended.has_sweeper = !suspended.subscriptions.is_empty();
        let is_over = !suspended.has_sweeper;
        drop(suspended);
        expired.iter().for_each(|subscription| hub.forget(subscription));
        if is_over {
            return;
        }
    }
}
