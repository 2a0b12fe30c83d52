//! What a session does with each frame of its client.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_pubsub::{SubscribeError, Subscription, SubscriptionSpec};
use sinew_topic::Pattern;
use sinew_wire::{Control, Frame, FrameKind, Limit, Refusal, Subscribe};

use super::{End, Session};
use crate::client::incoming;

/// Pings and runs that may wait behind a parked run, whatever their size.
const MAX_BACKLOG: usize = 65_536;

impl Session {
    pub(super) fn handle(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), End> {
        self.context.metrics.bytes_in.inc_by((sinew_wire::HEADER_LEN + frame.body.len()) as u64);
        match frame.kind {
            FrameKind::Publish => self.publish(frame.body, now).map_err(End::Refused),
            FrameKind::Control => self.control(frame.body, now),
            FrameKind::Deliver => Err(violation("a client does not send deliver frames")),
            FrameKind::Forward | FrameKind::Mesh => Err(violation("a client does not send frames between nodes")),
            FrameKind::Call => self.calls.port.frame(frame.body, now).map_err(End::Refused),
        }
    }

    fn publish(&mut self, body: &[u8], now: Instant) -> Result<(), Refusal> {
        let context = &self.context;
        let submission = incoming::decode(body, &self.publisher, &context.bounds, now)?;
        if self.credit.receive(submission.run.entries.len() as u64).is_err() {
            return Err(Refusal::Limit { limit: Limit::PublishCredit, allowed: context.config.publish_window });
        }
        self.publisher.submit(submission, now);
        Ok(())
    }

    fn control(&mut self, body: &[u8], now: Instant) -> Result<(), End> {
        match Control::decode(body).map_err(|error| End::Refused(error.into()))? {
            Control::DeliverCredit { subscription, bytes } => {
                // Credit for a subscription that has just ended crosses its end on the link: not an error.
                if let Some(subscription) = self.subscriptions.get(&subscription)
                    && subscription.grant(bytes).is_err()
                {
                    return Err(violation("more delivery credit than was spent"));
                }
            }
            Control::DeliverAck { token } => self.outbox.confirm(token),
            Control::Subscribe(subscribe) => self.subscribe(subscribe, None, now)?,
            Control::Resume { subscribe, position } => self.subscribe(subscribe, Some(position), now)?,
            Control::Unsubscribe { subscription } => self.unsubscribe(subscription),
            Control::Ping { nonce } => {
                if self.publisher.backlog() > MAX_BACKLOG {
                    return Err(violation("too much sent while a publish waits"));
                }
                self.publisher.barrier(nonce);
            }
            Control::Pong { .. } => {}
            Control::Goodbye(goodbye) if matches!(goodbye.reason, Refusal::Idle(_)) => return Err(End::GaveUp),
            Control::Goodbye(_) => return Err(End::Goodbye),
            Control::Hello(_) => return Err(violation("a second hello")),
            other => {
                self.serves |= matches!(other, Control::Serve(_));
                if !self.calls.questions.ask(other) {
                    return Err(violation("a frame that only a node sends"));
                }
            }
        }
        Ok(())
    }

    /// A refused subscription is answered and does not end the session, unless its number is one in use. `position` is where one goes
    /// on that the client had before.
    fn subscribe(&mut self, subscribe: Subscribe, position: Option<u64>, now: Instant) -> Result<(), End> {
        let number = subscribe.subscription;
        if self.subscriptions.contains_key(&number) {
            return Err(violation("a subscription number that is in use"));
        }
        if position.is_some() {
            self.take_over(number);
        }
        match self.try_subscribe(subscribe, position, now) {
            Ok(subscription) => {
                self.member.subscriptions.lock().insert(number, Arc::clone(&subscription));
                self.note_shares(subscription.group().map_or(0, |_| 1));
                self.subscriptions.insert(number, subscription);
            }
            Err(refusal) => {
                let refusal = Some(refusal);
                self.outbox.control(&Control::Unsubscribed { subscription: number, refusal });
            }
        }
        Ok(())
    }

    /// Suspends the subscription in the client's previous session, if the node has not noticed the end of that link yet.
    fn take_over(&self, number: u32) {
        for previous in self.context.roster.other_sessions(&self.member) {
            if previous.session < self.member.session
                && let Some(subscription) = previous.subscriptions.lock().remove(&number)
            {
                self.context.pubsub.suspend(&subscription, self.publisher.origin(), Instant::now());
            }
        }
    }

    fn try_subscribe(
        &self,
        subscribe: Subscribe,
        position: Option<u64>,
        now: Instant,
    ) -> Result<Arc<Subscription>, Refusal> {
        let allowed = self.context.config.max_subscriptions_per_client;
        if self.subscriptions.len() >= allowed {
            self.context.metrics.limit_refused(Limit::SubscriptionsPerClient).inc();
            return Err(Refusal::Limit { limit: Limit::SubscriptionsPerClient, allowed: allowed as u64 });
        }
        let pattern = Pattern::parse(&subscribe.pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        // What nodes tell each other is not for clients; `>` does not match it either.
        if sinew_topic::is_reserved(pattern.as_str()) {
            return Err(Refusal::Reserved);
        }
        let number = subscribe.subscription;
        let spec = SubscriptionSpec {
            number,
            pattern,
            group: subscribe.group.map(Arc::from),
            policy: subscribe.policy,
            buffer: subscribe.buffer as usize,
            last: subscribe.last,
            window: subscribe.window,
        };
        let confirm = || self.outbox.control(&Control::Subscribed { subscription: number });
        let client = (&**self.publisher.origin(), position);
        self.context.pubsub.resume(spec, client, &self.outbox, now, confirm).map_err(|error| match error {
            SubscribeError::Limit { limit, allowed } => Refusal::Limit { limit, allowed: allowed as u64 },
        })
    }

    fn unsubscribe(&mut self, number: u32) {
        // One that is not there may have been refused while this was on its way: answered the same.
        if let Some(subscription) = self.subscriptions.remove(&number) {
            if let Some(subscription) = self.member.subscriptions.lock().remove(&number) {
                self.context.pubsub.unsubscribe(&subscription);
            }
            self.note_shares(subscription.group().map_or(0, |_| -1));
        }
        self.outbox.control(&Control::Unsubscribed { subscription: number, refusal: None });
    }

    /// One membership in a queue group more or less. Others can do what is a member's, so its silence is found out sooner.
    fn note_shares(&mut self, change: isize) {
        self.shares = self.shares.saturating_add_signed(change);
        self.watching.shares.store(self.shares > 0, Ordering::Relaxed);
    }
}

fn violation(what: &str) -> End {
    End::Refused(Refusal::Protocol(what.to_owned()))
}
