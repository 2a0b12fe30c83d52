//! The permission to subscribe. It is checked when a subscription starts, when a route is built, and once more when a
//! message leaves the queue, because the list may have changed meanwhile.

use std::sync::atomic::Ordering;

use sinew_access::{Denied, Verb};

use super::{State, Subscription};
use crate::client::ClientState;
use crate::run::Slice;
use crate::subscription::spec::{Kind, Owner, SubscriptionSpec};

/// Checks a new or open subscription, and records a refusal.
pub(crate) fn check(spec: &SubscriptionSpec, client: &ClientState) -> Result<(), Denied> {
    let permit = &client.permit;
    match spec.kind(client.queue.is_some()) {
        // A member of a queue group could not pass on the topics that it may not receive.
        Kind::Topics if spec.group.is_none() && client.may_filter(&spec.pattern) => Ok(()),
        // The workers of a push consumer meet like this. Without an allow they get no other message.
        Kind::Topics
            if client.has_push_consumers.load(Ordering::Relaxed)
                && spec.pattern.is_literal()
                && sinew_topic::is_inbox(spec.pattern.as_str()) =>
        {
            permit.check_inbox(&spec.pattern)
        }
        Kind::Topics => permit.check_subscription(&spec.pattern, spec.group.is_some()),
        Kind::Inbox(_) => permit.check_inbox(&spec.pattern),
        Kind::Demand(_) if permit.may(Verb::Subscribe, spec.pattern.as_str()) => Ok(()),
        Kind::Demand(topic) => permit.check(Verb::Publish, topic),
    }
}

impl Subscription {
    /// Checks the subscription again after its client's permissions have changed.
    ///
    /// # Errors
    /// It is no longer allowed, and the refusal is recorded. The caller must [end](crate::PubSub::end) it.
    pub fn recheck(&self) -> Result<(), Denied> {
        check(&self.spec, &self.client)
    }

    pub(crate) fn login(&self) -> Owner {
        Owner::of(&self.client.permit)
    }

    pub(crate) fn claimed(&self) -> Owner {
        Owner(self.claimed.load(Ordering::Relaxed))
    }

    pub(crate) fn set_claimed(&self, owner: Owner) {
        self.claimed.store(owner.0, Ordering::Relaxed);
    }

    /// Whether the client may receive a topic that the pattern matches.
    #[inline]
    pub(crate) fn may_receive(&self, topic: &str) -> bool {
        self.client.permit.is_unrestricted() || self.is_allowed(topic)
    }

    fn is_allowed(&self, topic: &str) -> bool {
        let permit = &self.client.permit;
        let is_allowed = match self.kind() {
            Kind::Topics => permit.may(Verb::Subscribe, topic),
            Kind::Inbox(_) => permit.permissions().check_reply(Verb::Subscribe, topic).allowed,
            Kind::Demand(_) => true,
        };
        if is_allowed {
            return true;
        }
        // A deny within a wide pattern may hide any number of topics, so only the first is recorded.
        let generation = permit.generation();
        if self.refused_generation.swap(generation, Ordering::Relaxed) != generation {
            let _recorded = permit.check(Verb::Subscribe, topic);
        }
        false
    }

    /// Takes up to `bytes` of messages that are all allowed or all denied, and says whether they are allowed.
    pub(super) fn pop_checked(&self, state: &mut State, bytes: usize) -> Option<(bool, Slice)> {
        let (is_allowed, bytes) = state.queue.iter().next()?.first_verdict(bytes, |topic| self.may_receive(topic));
        Some((is_allowed, state.queue.pop(bytes)?))
    }

    /// Whether queued messages must be checked one by one.
    #[inline]
    pub(super) fn needs_filter(&self, state: &mut State) -> bool {
        let generation = self.client.permit.generation();
        if state.filter.0 != generation {
            state.filter = (generation, self.client.permit.needs_filter(self.pattern()));
        }
        state.filter.1
    }
}
