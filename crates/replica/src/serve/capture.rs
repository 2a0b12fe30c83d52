//! Stores plain publishes: the leader's node subscribes to the topics of all streams.

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_core::{Batch, Limits};
use sinew_pubsub::{PubSub, Queued, SessionQueue, Slice, Subscription, SubscriptionSpec};
use sinew_stream::{Item, Outcome};
use sinew_topic::Pattern;
use sinew_wire::entry::Entries;
use sinew_wire::stream::{Append, DEAD_PREFIX, DURABLE_INSTANCE, Operation, Response};
use sinew_wire::{MAX_PAYLOAD, MAX_RUN_MESSAGES, Policy};
use tokio::sync::oneshot;

use super::local::Local;
use crate::error::LogError;

/// When the queue is full, it blocks publishers as policy `block` does.
const QUEUE: Limits = Limits { messages: 262_144, bytes: 16 << 20 };

const RUN_BYTES: usize = 64 << 10;

/// Proposed runs without an outcome. At the limit, messages stay in the queue.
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
    queue: SessionQueue,
    subscriptions: Mutex<HashMap<Pattern, Arc<Subscription>>>,
}

impl Capture {
    pub(super) fn new(local: Arc<Local>, pubsub: PubSub) -> Self {
        Self {
            local,
            queue: pubsub.session_queue(Permit::unrestricted(), QUEUE),
            pubsub,
            subscriptions: Mutex::default(),
        }
    }

    /// Makes the subscriptions match the streams and this node's role.
    pub(super) fn resubscribe(&self) {
        let mut subscriptions = self.subscriptions.lock();
        let mut wanted = HashSet::new();
        if self.local.is_leading() {
            wanted.extend(
                self.local
                    .state
                    .read()
                    .patterns()
                    .filter(|pattern| !pattern.as_str().starts_with(DEAD_PREFIX))
                    .cloned(),
            );
        }
        let outdated: Vec<_> = subscriptions.extract_if(|pattern, _| !wanted.remove(pattern)).collect();
        // Subscribing first leaves no gap when a pattern is widened. The queue takes a message only once.
        for pattern in wanted {
            let spec = SubscriptionSpec { policy: Policy::Block, ..SubscriptionSpec::new(0, pattern.clone()) };
            match self.pubsub.subscribe(spec, self.queue.client(), Instant::now(), || {}) {
                Ok(subscription) => drop(subscriptions.insert(pattern, subscription)),
                Err(error) => tracing::warn!(%pattern, %error, "only durable publishes are stored for these topics"),
            }
        }
        outdated.iter().for_each(|(_, subscription)| self.pubsub.unsubscribe(subscription));
    }

    /// Proposes the queued messages. Never returns.
    pub(super) async fn run(&self) {
        let mut proposed = FuturesUnordered::new();
        loop {
            let item = tokio::select! {
                biased;
                Some(()) = proposed.next() => continue,
                item = self.next(), if proposed.len() < MAX_PROPOSED => item,
            };
            match item {
                Queued::Messages { slice, confirm, .. } if is_too_large(&slice) => self.refuse(&slice, confirm),
                Queued::Messages { slice, confirm, .. } if slice.run().origin.instance != DURABLE_INSTANCE => {
                    proposed.push(self.conclude(self.propose(&slice).await, slice.messages() as u64, confirm));
                }
                Queued::Gap { missed, .. } => _ = self.local.metrics.lost_queue_full.inc_by(missed),
                _ => {}
            }
            tokio::task::consume_budget().await;
        }
    }

    fn refuse(&self, slice: &Slice, confirm: Option<u64>) {
        let topic = &slice.run().topic;
        tracing::warn!(%topic, "a message was not stored, because a stream holds none above 1 MiB");
        self.local.metrics.lost_rejected.inc();
        confirm.into_iter().for_each(|token| self.queue.client().confirm_except(token, 1));
    }

    async fn next(&self) -> Queued {
        loop {
            match self.queue.pop(MAX_RUN_MESSAGES, RUN_BYTES, Instant::now()) {
                Some(item) => return item,
                None => self.queue.ready().await,
            }
        }
    }

    async fn propose(&self, slice: &Slice) -> Result<oneshot::Receiver<Outcome>, LogError> {
        let (run, messages) = (slice.run(), slice.messages() as u32);
        let append = Append { topic: run.topic.to_string(), messages, any_id: run.any_id, ..Append::default() };
        let item = Item::Unnumbered(run.origin.peer, Operation::Append(append));
        loop {
            match self.local.propose(&item, slice.block()) {
                Err(LogError::Busy) => self.local.log.room().await,
                result => return result,
            }
        }
    }

    /// Counts the messages that were not stored. A publish at level acked is confirmed only once it is stored.
    async fn conclude(
        &self,
        proposal: Result<oneshot::Receiver<Outcome>, LogError>,
        messages: u64,
        confirm: Option<u64>,
    ) {
        let metrics = &self.local.metrics;
        let outcome = async { proposal?.await.map_err(|_| LogError::NotLeader) }.await;
        let (counter, lost) = match &outcome {
            Ok(Outcome::Response(Response::Appended(run))) => {
                (&metrics.lost_rejected, messages - u64::from(run.messages))
            }
            Err(LogError::NotLeader) => (&metrics.lost_no_leader, messages),
            _ => (&metrics.lost_rejected, messages),
        };
        counter.inc_by(lost);
        // Without an outcome, the next leader may still store the messages, so the publisher's result stays unknown.
        if let (Ok(_), Some(token)) = (outcome, confirm) {
            self.queue.client().confirm_except(token, lost);
        }
    }
}

/// A message above [`RUN_BYTES`] leaves the queue alone.
fn is_too_large(slice: &Slice) -> bool {
    Entries::new(slice.block()).next().is_some_and(|(_, entry)| entry.payload.len() > MAX_PAYLOAD)
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.subscriptions.get_mut().values().for_each(|subscription| self.pubsub.unsubscribe(subscription));
    }
}
