//! Keeps a client's messages from overtaking its own new subscriptions.
//!
//! A client may ask by subscribing to a topic and then publishing. A responder on another node answers sooner
//! than its node learns of the subscription. So the messages that follow a subscription wait until all nodes know it,
//! and so does the answer to a NATS `flush`.
//!
//! A request need not wait for the inbox that it names as its reply address, because that address leads to this node. Nor
//! need it wait for any other subscription that was made for just this one reply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::session::Subscribe;
use sinew_pubsub::Submission;
use sinew_topic::Pattern;
use tokio_util::task::AbortOnDropHandle;

use crate::context::Context;

/// Messages wait at most this long after the subscription, for example while a node is failing.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// Beyond this many batches, messages join the last one.
const MAX_BATCHES: usize = 64;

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
pub(super) struct Settling {
    /// The time of the newest subscription that no batch waits for.
    subscribed: Option<Instant>,
    /// The number of that subscription, if no earlier one is unsettled.
    only: Option<u32>,
    /// A new subscription that ends with its first message. Everything but its request waits for it.
    one_shot: Option<Box<OneShot>>,
    /// The new inboxes that no request has named yet, at most [`MAX_INBOXES`].
    inboxes: Vec<(Pattern, Instant)>,
    batches: VecDeque<(AbortOnDropHandle<()>, Vec<Held>)>,
}

#[derive(Debug)]
struct OneShot {
    number: u32,
    pattern: Pattern,
    made: Instant,
}

impl Settling {
    /// Notes a new subscription. `is_enforced` says whether an access list applies to the client.
    pub(super) fn note_subscription(&mut self, subscribe: &Subscribe<'_>, is_enforced: bool, now: Instant) {
        let pattern = subscribe.pattern;
        let inbox = sinew_topic::is_inbox(pattern).then(|| Pattern::parse(pattern).ok()).flatten();
        // An inbox with a wildcard serves all requests of a connection. No responder may learn its name before all nodes
        // know its owner.
        match inbox.filter(|inbox| self.inboxes.len() < MAX_INBOXES && (inbox.is_literal() || !is_enforced)) {
            Some(inbox) => self.inboxes.push((inbox, now)),
            None => {
                let is_only = self.subscribed.is_none() && self.one_shot.take().is_none();
                self.only = is_only.then_some(subscribe.number);
                self.subscribed = Some(now);
            }
        }
    }

    /// Notes that a subscription ends with its first message.
    pub(super) fn note_one_shot(&mut self, number: u32, pattern: impl FnOnce() -> Option<Pattern>) {
        if self.only.take() == Some(number)
            && let Some(pattern) = pattern().filter(|pattern| !sinew_topic::is_inbox(pattern.as_str()))
            && let Some(made) = self.subscribed.take()
        {
            self.one_shot = Some(Box::new(OneShot { number, pattern, made }));
        }
    }

    pub(super) fn note_end(&mut self, number: u32) {
        self.one_shot.take_if(|one_shot| one_shot.number == number);
    }

    /// Whether a new subscription was made for one message to this address.
    pub(super) fn awaits_reply(&self, address: &str) -> bool {
        self.one_shot.as_ref().is_some_and(|one_shot| one_shot.pattern.as_str() == address)
    }

    /// Notes a message or a barrier, which may tell others of the new subscriptions. `is_routed` says that its reply is
    /// [awaited](Self::awaits_reply), and finds this node by its address.
    #[inline]
    pub(super) fn note_message(&mut self, reply: Option<&str>, is_routed: bool) {
        self.only = None;
        if let Some(one_shot) = self.one_shot.take_if(|_| !is_routed) {
            self.subscribed = self.subscribed.max(Some(one_shot.made));
        }
        if !self.inboxes.is_empty() {
            self.wait_for_inboxes(reply);
        }
    }

    fn wait_for_inboxes(&mut self, reply: Option<&str>) {
        let named = reply.and_then(|reply| self.inboxes.iter().position(|(inbox, _)| inbox.matches(reply)));
        // If a client has an inbox per request, the other new ones are for requests that are still to come.
        if !named.is_some_and(|at| self.inboxes.swap_remove(at).0.is_literal()) {
            self.subscribed = self.subscribed.max(self.inboxes.drain(..).map(|(_, at)| at).max());
        }
    }

    /// Whether the next run or barrier must be [held](Self::hold).
    #[inline]
    pub(super) fn must_wait(&mut self, context: &Arc<Context>, now: Instant) -> bool {
        if let Some(until) = self.subscribed.take().map(|at| at + MAX_WAIT)
            && until > now
            && context.metrics.peers.get() > 0
            && self.batches.len() < MAX_BATCHES
        {
            let task = tokio::spawn(settle(Arc::clone(context), until));
            self.batches.push_back((AbortOnDropHandle::new(task), Vec::new()));
        }
        self.is_holding()
    }

    pub(super) fn hold(&mut self, one: Held) {
        self.batches.back_mut().expect("must_wait has found a batch").1.push(one);
    }

    /// The number of runs and barriers that wait.
    pub(super) fn held(&self) -> usize {
        self.batches.iter().map(|(_, held)| held.len()).sum()
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.batches.is_empty()
    }

    pub(super) fn holds_match(&self, pattern: &Pattern) -> bool {
        self.batches
            .iter()
            .flat_map(|(_, held)| held)
            .any(|held| matches!(held, Held::Run(held) if held.run.names().any(|name| pattern.matches(name))))
    }

    /// Waits for the oldest batch. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<Held> {
        if let Some((task, _)) = self.batches.front_mut() {
            let _finished = task.await;
        }
        self.batches.pop_front().map(|(_, held)| held).unwrap_or_default()
    }

    pub(super) fn take_all(&mut self) -> Vec<Held> {
        self.subscribed = None;
        self.batches.drain(..).flat_map(|(_, held)| held).collect()
    }
}

async fn settle(context: Arc<Context>, until: Instant) {
    let Some(mesh) = context.gateway.services().mesh else { return };
    let settled = async {
        let _turn = context.settles.acquire().await;
        mesh.settle(MAX_WAIT).await;
    };
    let _timed_out = tokio::time::timeout_at(until.into(), settled).await;
}
