//! Stores the plain publishes that their own node has not stored: the leader's node subscribes to the topics of all
//! streams.
//!
//! These subscriptions also show the streams to other nodes and realms. A captured message is proposed once, and only
//! here, because a second leader may have got it too.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_core::{Batch, Limits};
use sinew_pubsub::{ClientState, Loss, PubSub, Queued, SessionQueue, Slice, Subscription, SubscriptionSpec};
use sinew_stream::{Item, Outcome, parse_patterns};
use sinew_topic::{Pattern, Topic};
use sinew_wire::stream::{Append, DURABLE_INSTANCE, Operation, Rejection, Response};
use sinew_wire::{MAX_RUN_MESSAGES, Policy};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::catalog::acknowledge;
use super::lanes::{Source, entries_of};
use super::large;
use super::local::Local;
use crate::error::LogError;
use crate::host::{HashMap, HashSet};
use crate::proposals::{Lane, Turn};

/// When a stream's queue is full, it blocks publishers as policy `block` does. All count against the queue memory.
const QUEUE: Limits = Limits { messages: 262_144, bytes: 16 << 20 };

const RUN_BYTES: usize = 64 << 10;

/// A stream's proposed runs without an outcome. At the limit, messages stay in the queue.
const MAX_PROPOSED: usize = 8_192;

/// The part of the mesh that streams need.
pub trait Settle: Debug + Send + Sync {
    /// Waits, for a short time at most, until the other nodes know this node's subscriptions.
    fn settle(&self) -> BoxFuture<'_, ()>;
}

#[derive(Debug)]
pub(super) struct Capture {
    local: Arc<Local>,
    pubsub: PubSub,
    /// `None` unless this node leads.
    captured: Mutex<Option<Captured>>,
    /// One for each [`Inflow`].
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct Captured {
    /// By the name of the stream.
    streams: HashMap<String, Subscriptions>,
    /// The streams for which a subscription has failed. They are tried again with each change.
    incomplete: BTreeSet<String>,
}

impl Capture {
    pub(super) fn new(local: Arc<Local>, pubsub: PubSub) -> Self {
        Self { local, pubsub, captured: Mutex::default(), tasks: Mutex::default() }
    }

    /// Makes the subscriptions match the streams and this node's role.
    pub(super) fn resubscribe(&self) {
        let mut captured = self.captured.lock();
        if !self.local.is_leading() {
            *captured = None;
            return;
        }

        let state = self.local.state.read();
        let redefined = self.local.redefined_for_capture.take().filter(|_| captured.is_some());
        let Captured { streams, incomplete } = captured.get_or_insert_default();
        let mut names =
            redefined.unwrap_or_else(|| state.names().map(str::to_owned).chain(streams.keys().cloned()).collect());
        names.append(incomplete);
        let wanted_for = |name: &str| state.published_to(name).map(|(topics, no_ack)| (topics.to_vec(), no_ack));
        let wanted: Vec<_> = names.into_iter().map(|name| (wanted_for(&name), name)).collect();
        drop(state);

        // Streams give up their topics before new streams take them, so that no message is stored twice.
        for (wanted, name) in &wanted {
            if streams.get(name).map(|old| old.no_ack) != wanted.as_ref().map(|(_, no_ack)| *no_ack) {
                streams.remove(name);
            }
        }
        let mut wanted: Vec<_> = wanted.into_iter().filter_map(|(wanted, name)| Some((name, wanted?))).collect();
        wanted.sort_by_key(|(name, _)| !streams.contains_key(name));

        for (name, (topics, no_ack)) in wanted {
            let subscriptions = streams.entry(name.clone()).or_insert_with(|| self.start(&name, no_ack));
            subscriptions.set(topics);
            incomplete.extend(subscriptions.topics.is_empty().then_some(name));
        }
    }

    /// Ends the subscriptions, and waits until each queued message is stored or counted as lost.
    pub(super) async fn finish(&self) {
        *self.captured.lock() = None;
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.join_all().await;
    }

    fn start(&self, stream: &str, no_ack: bool) -> Subscriptions {
        let queue = self.pubsub.capture_queue(QUEUE, acknowledge(no_ack));
        let ended = CancellationToken::new();
        let subscriptions = Subscriptions {
            pubsub: self.pubsub.clone(),
            client: Arc::clone(queue.client()),
            no_ack,
            topics: Vec::new(),
            active: HashMap::default(),
            ended: ended.clone(),
        };
        let inflow = Inflow { local: Arc::clone(&self.local), lane: Source::Captured(stream).lane(), queue, ended };
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(inflow.run());
        subscriptions
    }
}

/// The subscriptions that feed one stream's queue.
#[derive(Debug)]
struct Subscriptions {
    pubsub: PubSub,
    client: Arc<ClientState>,
    /// Whether the stream has opted out of acknowledging.
    no_ack: bool,
    /// The topics that `active` covers completely.
    topics: Vec<String>,
    active: HashMap<Pattern, Arc<Subscription>>,
    ended: CancellationToken,
}

impl Subscriptions {
    fn set(&mut self, topics: Vec<String>) {
        if topics == self.topics {
            return;
        }
        let mut wanted: HashSet<_> = parse_patterns(&topics).unwrap_or_default().into_iter().collect();
        let outdated: Vec<_> = self.active.extract_if(|pattern, _| !wanted.remove(pattern)).collect();
        self.topics = topics;
        // Subscribing first leaves no gap when a pattern is widened. The queue takes a message only once.
        for pattern in wanted {
            let spec = SubscriptionSpec { policy: Policy::Block, ..SubscriptionSpec::new(0, pattern.clone()) };
            match self.pubsub.subscribe(spec, &self.client, clock::now(), || {}) {
                Ok(subscription) => drop(self.active.insert(pattern, subscription)),
                Err(error) => {
                    tracing::warn!(%pattern, %error, "the leader does not capture the plain publishes on these topics");
                    self.topics.clear();
                }
            }
        }
        outdated.iter().for_each(|(_, subscription)| self.pubsub.unsubscribe(subscription));
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.active.values().for_each(|subscription| self.pubsub.unsubscribe(subscription));
        self.ended.cancel();
    }
}

/// Takes the messages of one stream from its queue to the log.
struct Inflow {
    local: Arc<Local>,
    lane: Lane,
    queue: SessionQueue,
    ended: CancellationToken,
}

impl Inflow {
    /// Returns after the subscriptions have ended, when each queued message is stored or counted as lost.
    async fn run(self) {
        let mut proposed = FuturesUnordered::new();
        loop {
            let item = tokio::select! {
                biased;
                Some(()) = proposed.next() => continue,
                Some(item) = self.next(), if proposed.len() < MAX_PROPOSED => item,
                else => return,
            };
            match item {
                Queued::Messages { slice, confirm, .. } if slice.run().origin.instance != DURABLE_INSTANCE => {
                    proposed.push(self.conclude(
                        self.propose(&slice).await,
                        slice.run().topic.clone(),
                        slice.messages() as u32,
                        confirm,
                    ));
                }
                Queued::Gap { missed, .. } => self.local.metrics.losses.count(
                    Loss::QueueFull,
                    missed,
                    "",
                    "they were dropped on their way from another node",
                ),
                _ => {}
            }
            tokio::task::consume_budget().await;
        }
    }

    async fn next(&self) -> Option<Queued> {
        let pop = || self.queue.pop(MAX_RUN_MESSAGES, RUN_BYTES, clock::now());
        loop {
            if let Some(item) = pop() {
                return Some(item);
            } else if self.ended.run_until_cancelled(self.queue.ready()).await.is_none() {
                return pop();
            }
        }
    }

    async fn propose(&self, slice: &Slice) -> Result<oneshot::Receiver<Outcome>, Rejection> {
        let (run, messages) = (slice.run(), slice.messages() as u32);
        let append = Append { topic: run.topic.to_string(), messages, any_id: run.any_id, ..Append::default() };
        let item = Item::Unnumbered(run.origin.peer, Operation::Append(append));
        large::admit(slice.block())?;

        let turn = Turn { lane: self.lane, after: None, entries: entries_of(&item) };
        loop {
            match self.local.propose_in(turn, &item, slice.block()) {
                Err(LogError::Busy) => self.local.log.room(self.lane).await,
                result => return Ok(result?),
            }
        }
    }

    /// Counts the messages that were not stored. A publish at level acked is confirmed only once it is stored.
    async fn conclude(
        &self,
        proposal: Result<oneshot::Receiver<Outcome>, Rejection>,
        topic: Topic,
        messages: u32,
        confirm: Option<u64>,
    ) {
        let response = match proposal {
            Ok(outcome) => match outcome.await {
                Ok(Outcome::Response(response)) => response,
                _ => Response::Interrupted,
            },
            Err(rejection) => Response::NotExecuted(rejection),
        };
        let lost = self.local.metrics.count_lost(topic.as_str(), messages, &response);

        // Without an outcome, the next leader may still store the messages, so the publisher's result stays unknown.
        if let Some(token) = confirm.filter(|_| response != Response::Interrupted) {
            self.queue.client().confirm_except(token, lost);
        }
    }
}
