//! Says which subscriptions of a NATS or MQTT client its next messages [wait for](sinew_peers::Settling). The answer to a
//! NATS `flush` waits too.
//!
//! A request need not wait for the inbox that it names as its reply address, because that address leads to this node. Nor
//! need it wait for any other subscription that was made for just this one reply.

use std::time::Instant;

use sinew_core::session::Subscribe;
use sinew_peers::{Released, Settling};
use sinew_pubsub::Submission;
use sinew_topic::Pattern;

use crate::context::Context;

/// Further new inboxes count as ordinary subscriptions.
const MAX_INBOXES: usize = 256;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most are runs, and a box would cost each an allocation")]
pub(super) enum Held {
    Run(Submission),
    Barrier(u64),
}

/// The client's input is not read while it holds too much.
#[derive(Debug, Default)]
pub(super) struct NewSubscriptions {
    pub(super) settling: Settling<Held>,
    /// Whether one was made since the last message, apart from inboxes.
    has_subscribed: bool,
    /// The number and time of that subscription, if it is the only one.
    only: Option<(u32, Instant)>,
    /// A new subscription that ends with its first message. Everything but its request waits for it.
    one_shot: Option<Box<Exempt>>,
    /// The new inboxes that no request has named yet, at most [`MAX_INBOXES`].
    inboxes: Vec<Exempt>,
}

/// A subscription that a request for it need not wait for.
#[derive(Debug)]
struct Exempt {
    number: u32,
    pattern: Pattern,
    made: Instant,
}

impl NewSubscriptions {
    /// Notes a new subscription. `is_enforced` says whether an access list applies to the client.
    pub(super) fn note_subscription(&mut self, subscribe: &Subscribe<'_>, is_enforced: bool, now: Instant) {
        let Subscribe { number, pattern, .. } = *subscribe;
        let inbox = sinew_topic::is_inbox(pattern).then(|| Pattern::parse(pattern).ok()).flatten();
        // An inbox with a wildcard serves all requests of a connection. No responder may learn its name before all nodes
        // know its owner.
        match inbox.filter(|inbox| self.inboxes.len() < MAX_INBOXES && (inbox.is_literal() || !is_enforced)) {
            Some(pattern) => self.inboxes.push(Exempt { number, pattern, made: now }),
            None => {
                let is_only = !std::mem::replace(&mut self.has_subscribed, true) && self.one_shot.is_none();
                self.only = is_only.then_some((number, now));
                self.wait_for_one_shot();
                self.settling.note_subscription(number, now);
            }
        }
    }

    /// Notes that a subscription ends with its first message.
    pub(super) fn note_one_shot(&mut self, number: u32, pattern: impl FnOnce() -> Option<Pattern>) {
        if let Some((_, made)) = self.only.take().filter(|(only, _)| *only == number)
            && let Some(pattern) = pattern().filter(|pattern| !sinew_topic::is_inbox(pattern.as_str()))
        {
            self.has_subscribed = false;
            self.settling.note_end(number);
            self.one_shot = Some(Box::new(Exempt { number, pattern, made }));
        }
    }

    pub(super) fn note_end(&mut self, number: u32) {
        self.one_shot.take_if(|one_shot| one_shot.number == number);
        self.inboxes.retain(|inbox| inbox.number != number);
        self.settling.note_end(number);
    }

    /// Whether a new subscription was made for one message to this address.
    pub(super) fn awaits_reply(&self, address: &str) -> bool {
        self.one_shot.as_ref().is_some_and(|one_shot| one_shot.pattern.as_str() == address)
    }

    /// Notes a message or a barrier, which may tell others of the new subscriptions. `is_routed` says that its reply is
    /// [awaited](Self::awaits_reply), and finds this node by its address.
    #[inline]
    pub(super) fn note_message(&mut self, reply: Option<&str>, is_routed: bool) {
        (self.only, self.has_subscribed) = (None, false);
        if !is_routed {
            self.wait_for_one_shot();
        }
        if !self.inboxes.is_empty() {
            self.wait_for_inboxes(reply);
        }
    }

    #[inline]
    fn wait_for_one_shot(&mut self) {
        if let Some(one_shot) = self.one_shot.take() {
            self.settling.note_subscription(one_shot.number, one_shot.made);
        }
    }

    fn wait_for_inboxes(&mut self, reply: Option<&str>) {
        let named = reply.and_then(|reply| self.inboxes.iter().position(|inbox| inbox.pattern.matches(reply)));
        // If a client has an inbox per request, the other new ones are for requests that are still to come.
        if !named.is_some_and(|at| self.inboxes.swap_remove(at).pattern.is_literal()) {
            self.inboxes.drain(..).for_each(|inbox| self.settling.note_subscription(inbox.number, inbox.made));
        }
    }

    /// Whether the next run or barrier must be held.
    #[inline]
    pub(super) fn must_wait(&mut self, context: &Context) -> bool {
        self.settling.must_wait(|| context.gateway.services().mesh)
    }

    pub(super) fn holds_match(&self, pattern: &Pattern) -> bool {
        let matches =
            |held: &Held| matches!(held, Held::Run(held) if held.run.names().any(|name| pattern.matches(name)));
        self.settling.held().any(matches)
    }

    /// Waits until the oldest runs and barriers may go. Cancel safe.
    pub(super) async fn next(&mut self, context: &Context) -> Released<Held> {
        let recipients = |held: &Held| match held {
            Held::Run(held) => context.pubsub.recipients(&held.run),
            Held::Barrier(_) => Vec::new(),
        };
        self.settling.next(recipients).await
    }
}
