//! The permission to publish. A run is checked when it is routed, and again each time that it is retried.

use std::sync::Arc;

use sinew_access::Verb;
use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::{Control, Features, Quota, Refusal, RefusedRun};

use super::{PendingRun, Publisher, Sender};
use crate::confirm::{Outcome, ResultSink};
use crate::reply;

impl Publisher {
    /// Checks a topic, for a protocol that refuses a message at once. [`Publisher::submit`] does not rely on it.
    ///
    /// # Errors
    /// The topic is reserved, or the access list does not allow it. The second kind is recorded.
    #[inline]
    pub fn check(&mut self, topic: &Topic) -> Result<(), Refusal> {
        if self.is_cleared(topic) { Ok(()) } else { self.authorize(topic, false, 0).map(drop) }
    }

    /// Whether the messages on a [checked](Self::check) topic are counted as replies. Each then needs a run of its own,
    /// or one too many would have all of them refused.
    #[inline]
    pub fn counts_replies(&self, topic: &Topic) -> bool {
        matches!(&self.sender, Sender::Client(client) if self.answered.covers(topic, client.permit.generation()))
    }

    /// Whether the topic is known to be allowed, and is no reply address.
    #[inline]
    pub(super) fn is_cleared(&self, topic: &Topic) -> bool {
        match &self.sender {
            Sender::Client(client) => {
                (client.permit.is_unrestricted() && !matches!(topic.as_str().as_bytes(), [b'$' | b'_', ..]))
                    || self.allowed.covers(topic, client.permit.generation())
            }
            Sender::Node(_) => !self.is_revoked(),
        }
    }

    /// The node of a forwarded run has checked its topics, but it may not know of a revocation yet.
    #[inline]
    pub(super) fn is_revoked(&self) -> bool {
        matches!(self.sender, Sender::Node(_))
            && self.hub.shared.access.get().is_some_and(|access| access.is_revoked(self.origin.peer))
    }

    /// Checks a topic that is not cleared. For a reply address, checks and returns the address behind the prefix.
    /// `messages` is 0 unless they are published now.
    #[inline(never)]
    pub(super) fn authorize(
        &mut self,
        topic: &Topic,
        retain: bool,
        messages: u64,
    ) -> Result<Option<(u64, Topic)>, Refusal> {
        let Sender::Client(client) = &self.sender else {
            return Err(Refusal::Denied("the publisher is revoked".to_owned()));
        };
        let reply = reply::parse(topic);
        let name = reply.as_ref().map_or(topic, |(_, address)| address).as_str();
        if sinew_topic::is_read_only(name) && !self.is_node_itself {
            return Err(Refusal::Reserved);
        }

        // Answering a request needs no allow, but storing a value does.
        let generation = client.permit.generation();
        if !retain && client.answer(name, messages) {
            // A run that is published goes on under the address behind the prefix.
            let published = reply.as_ref().filter(|_| messages > 0).map(|(_, address)| address);
            self.answered.set(published.unwrap_or(topic), generation);
        } else if retain || !sinew_topic::is_inbox(name) || client.replies().is_some() {
            client.permit.check(Verb::Publish, name)?;
            if reply.is_none() {
                self.allowed.set(topic, generation);
            }
        } else {
            client.permit.check_reply(Verb::Publish, name)?;
        }
        Ok(reply)
    }

    /// Drops a run that is not allowed, and informs its sender.
    #[cold]
    pub(super) fn deny(&mut self, work: &PendingRun, reason: Refusal) {
        let (run, messages) = (&work.run, u64::from(work.run.messages));
        self.hub.shared.metrics.dropped(DropReason::Denied).inc_by(messages);
        let client = match &self.sender {
            Sender::Client(client) => client,
            Sender::Node(remote) if work.wants.is_some() => {
                let outcome = Outcome { matched: messages, delivered: 0, dropped: messages, unknown: 0 };
                return Arc::clone(remote).send_result(work.token, outcome);
            }
            Sender::Node(_) => return,
        };
        let (understands, generation) = (client.features.contains(Features::ACCESS), client.permit.generation());
        let quota = reason.quota().map(|over| over.quota);
        let refusal = match quota.filter(|_| client.features.contains(Features::RIGHTS)) {
            Some(Quota::Rate) => RefusedRun::RateQuota,
            Some(_) => RefusedRun::RetainedQuota,
            None => RefusedRun::Denied,
        };

        // A quota refuses some runs of a topic and not others, so the client must hear of each.
        let is_new = work.wants.is_some() || quota.is_some() || !self.denied.covers(&run.topic, generation);
        if understands && is_new && client.queue.is_none() && client.outgoing.has_room() {
            self.denied.set(&run.topic, generation);
            client.outgoing.control(&Control::PublishDenied { topic: run.topic.to_string(), reason });
        }
        match work.wants.and_then(|wants| self.open_ack(wants, run, work.token, work.deadline)) {
            Some(ack) if understands => ack.refuse(refusal),
            Some(ack) => {
                ack.begin(messages, 0, crate::shortfall::Shortfall::default());
                ack.dropped(messages);
            }
            None => {}
        }
    }

    /// Drops the blocked run if its publisher has lost the permission while it waited.
    pub(super) fn recheck_blocked(&mut self) {
        let Some(run) = self.delivery.blocked_slice().map(|slice| Arc::clone(slice.run())) else { return };
        if let (Some(_), Sender::Client(client)) = (&run.topics, &self.sender) {
            if !client.permit.is_unrestricted() && !run.names().all(|name| self.may_mix(name)) {
                self.delivery.miss_denied(|name| client.permit.check(Verb::Publish, name).is_err());
            }
        } else if !self.counts_replies(&run.topic) && self.check(&run.topic).is_err() {
            self.delivery.miss_blocked(DropReason::Denied);
        }
    }
}
