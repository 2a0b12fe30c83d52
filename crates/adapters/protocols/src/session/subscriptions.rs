//! The subscriptions of a session. Dropping them ends them.

use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::Interval;
use sinew_core::session::Subscribe;
use sinew_peers::ClientInfo;
use sinew_pubsub::{SessionQueue, Subscription, SubscriptionSpec};
use sinew_topic::Pattern;
use sinew_wire::{Limit, Refusal, check_group};

use crate::context::Context;

/// By number. The listing of clients reads it from another task.
type Active = Arc<Mutex<HashMap<u32, Arc<Subscription>>>>;

/// Reads the patterns of a session from another task.
#[derive(Debug, Clone)]
pub(crate) struct Patterns(Active);

impl Patterns {
    /// In alphabetical order.
    pub(crate) fn list(&self) -> Vec<String> {
        let mut all: Vec<_> = self.0.lock().values().map(|subscription| subscription.pattern().to_string()).collect();
        all.sort_unstable();
        all
    }
}

#[derive(Debug)]
pub(super) struct Subscriptions {
    context: Arc<Context>,
    active: Active,
    /// Ended members of queue groups, whose shares may still be queued. At most `max_subscriptions_per_client`; the
    /// declined shares of further ones are dropped.
    pub(super) former_members: HashMap<u32, Arc<Subscription>>,
    /// Ended by a change of permissions, and not yet reported to the client.
    pub(super) revoked: Vec<(u32, Refusal)>,
    /// Denied since they were granted. They count against the limit, and start again when they are allowed.
    paused: Vec<SubscriptionSpec>,
    /// Whether a change of permissions pauses subscriptions, instead of ending them.
    pub(super) keeps_denied: bool,
    /// Whether the subscriptions that start now were granted earlier.
    pub(super) were_granted: bool,
    is_watcher: bool,
}

impl Subscriptions {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            active: Active::default(),
            former_members: HashMap::new(),
            revoked: Vec::new(),
            paused: Vec::new(),
            keeps_denied: false,
            were_granted: false,
            is_watcher: false,
        }
    }

    /// The function that completes the client's row in listings.
    pub(super) fn listing(&self, queue: &Arc<SessionQueue>) -> impl Fn(&mut ClientInfo) + use<> {
        let (active, queue) = (Arc::clone(&self.active), Arc::downgrade(queue));
        move |info| {
            let subscriptions: Vec<_> = active.lock().values().cloned().collect();
            if let Some(queue) = queue.upgrade() {
                info.set_shared_queue(&subscriptions, queue.lagging());
            }
        }
    }

    pub(super) fn start(&mut self, wanted: Subscribe<'_>, queue: &SessionQueue, now: Instant) -> Result<(), Refusal> {
        let Subscribe { number, pattern, group, last, no_local, every } = wanted;
        let allowed = self.context.limits.max_subscriptions_per_client;
        if self.active.lock().len() + self.paused.len() >= allowed {
            return Err(self.context.over_limit(Limit::SubscriptionsPerClient, allowed));
        }
        group.map(check_group).transpose().map_err(invalid)?;
        let (pattern, every) = (Pattern::parse(pattern).map_err(invalid)?, Interval::try_from(every).map_err(invalid)?);
        let group = group.map(Arc::from);
        let spec = SubscriptionSpec {
            group,
            last,
            no_local,
            every,
            is_watcher: self.is_watcher,
            ..SubscriptionSpec::new(number, pattern)
        };
        let granted = self.were_granted.then(|| spec.clone());
        let started = self.context.pubsub.subscribe(spec, queue.client(), now, || {}).map_err(Refusal::from);
        if let (Err(Refusal::Denied(_)), Some(spec)) = (&started, granted) {
            self.paused.push(spec);
            return Ok(());
        }

        let subscription = started?;
        self.end(number);
        self.active.lock().insert(number, subscription);
        Ok(())
    }

    pub(super) fn set_watcher(&mut self, is_watcher: bool) {
        self.is_watcher = is_watcher;
        self.active.lock().values().for_each(|subscription| self.context.pubsub.set_watcher(subscription, is_watcher));
    }

    pub(super) fn patterns(&self) -> Patterns {
        Patterns(Arc::clone(&self.active))
    }

    pub(super) fn without_no_local(&self, numbers: &[u32]) -> Vec<u32> {
        let active = self.active.lock();
        let takes_own = |number: &u32| active.get(number).is_none_or(|subscription| !subscription.spec().no_local);
        numbers.iter().copied().filter(takes_own).collect()
    }

    /// A member of a queue group, which may have ended.
    pub(super) fn member(&self, number: u32) -> Option<Arc<Subscription>> {
        self.active.lock().get(&number).or_else(|| self.former_members.get(&number)).cloned()
    }

    pub(super) fn pattern(&self, number: u32) -> Option<Pattern> {
        self.active.lock().get(&number).map(|subscription| subscription.pattern().clone())
    }

    pub(super) fn report_gap(&self, number: u32) {
        let subscription = self.active.lock().get(&number).cloned();
        subscription.iter().for_each(Subscription::missed_some);
    }

    /// Ends one at the client's request, which may have started another in its place.
    pub(super) fn unsubscribe(&mut self, number: u32) {
        let active = self.active.lock();
        if let Some(subscription) = active.get(&number) {
            subscription.hand_over_held(active.values());
        }
        drop(active);

        self.end(number);
    }

    pub(super) fn end(&mut self, number: u32) {
        self.paused.retain(|spec| spec.number != number);
        let Some(subscription) = self.active.lock().remove(&number) else { return };
        self.context.pubsub.unsubscribe(&subscription);
        if subscription.group().is_some()
            && self.former_members.len() < self.context.limits.max_subscriptions_per_client
        {
            self.former_members.insert(number, subscription);
        }
    }

    pub(super) fn end_all(&mut self) {
        self.paused.clear();
        let numbers: Vec<u32> = self.active.lock().keys().copied().collect();
        numbers.into_iter().for_each(|number| self.end(number));
    }

    /// The inboxes stay, for the answers to open writes.
    pub(super) fn end_all_but_inboxes(&mut self) {
        let is_ended = |subscription: &Subscription| {
            subscription.group().is_some() || !sinew_topic::is_inbox(subscription.pattern().as_str())
        };
        let numbers: Vec<u32> =
            self.active.lock().iter().filter(|(_, active)| is_ended(active)).map(|(number, _)| *number).collect();
        numbers.into_iter().for_each(|number| self.end(number));
    }

    /// Ends or pauses the subscriptions that the access list no longer allows, and starts those that it allows again.
    pub(super) fn recheck(&mut self, queue: &SessionQueue, now: Instant) {
        self.paused.retain(|spec| {
            let spec = SubscriptionSpec { last: false, is_watcher: self.is_watcher, ..spec.clone() };
            let Ok(subscription) = self.context.pubsub.subscribe(spec, queue.client(), now, || {}) else { return true };

            // Nobody has counted what was published meanwhile.
            subscription.missed_some();
            self.active.lock().insert(subscription.number(), subscription);
            false
        });

        self.active.lock().retain(|number, subscription| {
            let Err(denied) = subscription.recheck() else { return true };
            self.context.pubsub.end(subscription);
            match self.keeps_denied {
                true => self.paused.push(subscription.spec().clone()),
                false => self.revoked.push((*number, denied.into())),
            }
            false
        });
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.end_all();
    }
}

fn invalid(error: impl ToString) -> Refusal {
    Refusal::InvalidName(error.to_string())
}
