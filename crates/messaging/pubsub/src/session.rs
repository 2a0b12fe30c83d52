//! The queue of a client that does not speak Sinew's own protocol.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_access::Permit;
use sinew_core::{Batch, Limits};
use sinew_wire::Features;

use crate::client::ClientState;
use crate::confirm::Outcome;
use crate::hub::PubSub;
use crate::run::{Run, Slice};
use crate::shared_queue::SharedQueue;
use crate::shared_queue::item::{Popped, Queued};
use crate::stored::capture::Acknowledge;
use crate::subscriber::Lagging;
use crate::subscription::Subscription;
use crate::trace::trace_delivery;

/// The one queue of a NATS, MQTT or HTTP client, or of a component of the node. Its owner pops it; there is no credit.
///
/// The messages of all its subscriptions keep their common order, and a message that several of them match is queued
/// once. Unsubscribing leaves the queued messages in place.
///
/// End its subscriptions before dropping it. The shares of queue groups that are still queued then go to other members.
#[derive(Debug)]
pub struct SessionQueue {
    pubsub: PubSub,
    client: Arc<ClientState>,
    queue: Arc<SharedQueue>,
}

impl PubSub {
    /// Creates a queue. Pass its [`SessionQueue::client`] to [`PubSub::subscribe`] and [`PubSub::publisher`].
    pub fn session_queue(&self, permit: Permit, limits: Limits) -> SessionQueue {
        let key = self.0.next_queue.fetch_add(1, Ordering::Relaxed);
        let queue = Arc::new(SharedQueue::new(key, limits, Arc::clone(&self.0.shared)));
        let client = ClientState::with_queue(Features::ACCESS, permit, Some(Arc::clone(&queue)));
        SessionQueue { pubsub: self.clone(), client, queue }
    }

    /// Creates the leader's queue for a stream. It gets only the messages that their own node does not store.
    pub fn capture_queue(&self, limits: Limits, acknowledge: Acknowledge) -> SessionQueue {
        let queue = self.session_queue(Permit::unrestricted(), limits);
        queue.client.capture.get_or_init(|| acknowledge);
        queue.set_reads_arrays(true);
        queue
    }
}

impl SessionQueue {
    /// The client that owns the queue.
    pub const fn client(&self) -> &Arc<ClientState> {
        &self.client
    }

    /// Waits for new items, after [`SessionQueue::pop`] has returned `None`. May return early. Cancel safe.
    pub async fn ready(&self) {
        match self.is_searching() {
            true => tokio::task::yield_now().await,
            false => self.queue.ready.notified().await,
        }
    }

    /// Whether the last [`SessionQueue::pop`] returned `None` only to interrupt a long search for retained values.
    pub fn is_searching(&self) -> bool {
        self.queue.is_searching()
    }

    /// Skips the rest of the retained values that are being popped, if their subscription `has_ended`.
    pub fn skip_retained(&self, has_ended: impl Fn(u32) -> bool) {
        self.queue.end_replays(has_ended);
    }

    /// Takes the next item, with at most `max_messages` and about `max_bytes`. Results and gaps come first.
    pub fn pop(&self, max_messages: usize, max_bytes: usize, now: Instant) -> Option<Queued> {
        self.take(Limits { messages: max_messages, bytes: max_bytes }, false, now)
    }

    /// As [`SessionQueue::pop`], but the messages may have [several topics](Slice::topics).
    pub fn pop_mixed(&self, max_messages: usize, max_bytes: usize, now: Instant) -> Option<Queued> {
        self.take(Limits { messages: max_messages, bytes: max_bytes }, true, now)
    }

    fn take(&self, max: Limits, reads_lists: bool, now: Instant) -> Option<Queued> {
        let Popped { queued: mut item, awaits_reader } = self.queue.pop(max, reads_lists, &self.client.permit, now)?;
        if let Queued::Messages { slice, confirm, .. } = &mut item {
            *confirm = match slice.reported().filter(|_| awaits_reader) {
                Some(ack) => Some(self.client.expect_ack(ack, slice.messages() as u64, now)),
                None => self.client.token_for(slice, now),
            };
            let (metrics, messages) = (&self.pubsub.0.shared.metrics, slice.messages() as u64);
            metrics.delivered.inc_by(messages);
            metrics.deliver_seconds.observe(now.saturating_duration_since(slice.run().received), messages);
            if slice.run().any_headers {
                self.client.note_requests(slice, now);
                trace_delivery(slice, &metrics.spans);
            }
        }
        Some(item)
    }

    /// Delivers a run to this client's matching subscriptions and to nobody else.
    pub fn deliver_own(&self, run: Run) {
        let route = self.pubsub.0.route(&run.topic);
        let slice = Slice::whole(Arc::new(run));
        route.of_client(&self.client).for_each(|subscription| subscription.push([slice.clone()]));
    }

    /// The numbers of this client's subscriptions that match a topic.
    pub fn matching(&self, topic: &sinew_topic::Topic) -> Vec<u32> {
        let hub = &self.pubsub.0;

        // The route of an inbox is not cached, and a single subscriber needs none.
        if sinew_topic::is_inbox(topic.as_str())
            && let [only] = hub.shards[hub.shard_index(topic.as_str())].matching(topic).local.as_slice()
            && Arc::ptr_eq(&only.client, &self.client)
            && !only.is_suspended()
        {
            return only.numbers().to_vec();
        }

        hub.find(topic).route.of_client(&self.client).flat_map(|own| own.numbers()).copied().collect()
    }

    /// Returns popped messages of an ended subscription. They go to another member of its queue group, if there is
    /// one, and otherwise count as dropped. `confirm` is the token that they came with.
    pub fn give_back(&self, ended: &Subscription, slice: Slice, confirm: Option<u64>) {
        if let Some(token) = confirm {
            self.client.recall(token, slice.messages() as u64);
        }
        // A report that has waited for this session now waits for the next one.
        let is_counted = confirm.is_none() || slice.is_acked();
        self.pubsub.0.hand_over(ended, if is_counted { slice.requeued() } else { slice });
    }

    /// Prepares popped shares for being kept until the client has acknowledged them. `None` if memory is short.
    pub fn keep(&self, shares: Slice) -> Option<Slice> {
        let shared = &self.pubsub.0.shared;
        (!shared.is_memory_short()).then(|| shares.unpinned(&shared.budget))
    }

    /// Whether the queue group of `member` has a responsive member for the first message of a share.
    pub fn has_successor(&self, member: &Subscription, share: &Slice) -> bool {
        self.pubsub.0.has_responsive_heir(member, &share.to_topic())
    }

    /// Gives a message that the client has got and not acknowledged to a member of its queue group. `confirm` is its
    /// token, with the number of that token's messages that are not acknowledged.
    pub fn hand_over(&self, member: &Subscription, share: Slice, confirm: Option<(u64, u64)>) {
        if let Some((token, left)) = confirm {
            self.client.recall(token, left);
        }
        self.pubsub.0.hand_over(member, share.requeued());
    }

    /// Makes it the queue of an MQTT session, in which level fire never takes the place of another level.
    ///
    /// The session counts as offline unless it [blocks publishers](Self::block_reported). A message whose publisher sees
    /// a report then comes with a token for [`Self::report`].
    pub fn serve_mqtt(&self) {
        self.queue.serve_mqtt();
    }

    /// Says how many messages of a token an offline session has queued and dropped. It is no subscriber of the others.
    pub fn report(&self, token: u64, queued: u64, dropped: u64) {
        self.client.settle(token, Outcome { matched: queued + dropped, delivered: queued, dropped, unknown: 0 });
    }

    /// Whether the reader gets arrays as they are. By default it gets JSON, or a gap if JSON cannot hold them.
    pub fn set_reads_arrays(&self, on: bool) {
        self.queue.reads_arrays.store(on, Ordering::Relaxed);
    }

    /// Whether a full queue blocks publishers that want a report, as policy `block` does. Off by default.
    pub fn block_reported(&self, on: bool) {
        self.queue.block_reported(on);
    }

    /// From now on a pattern that is wider than the client's permissions is accepted, and gets the allowed topics.
    pub fn filter_wide_patterns(&self) {
        self.client.filters_wide_patterns.store(true, Ordering::Relaxed);
    }

    /// Lets the client join a queue group on an inbox without an allow, as the workers of a JetStream consumer do.
    pub fn expect_push_consumers(&self) {
        self.client.has_push_consumers.store(true, Ordering::Relaxed);
    }

    /// Whether no message or answer is queued.
    pub fn is_empty(&self) -> bool {
        self.lagging().queued == 0 && self.queue.answers() == 0
    }

    /// Whether it has ever dropped a message because it was full. The first time ends the wait in [`Self::ready`].
    pub fn has_overflowed(&self) -> bool {
        self.queue.has_overflowed.load(Ordering::Relaxed)
    }

    /// How far the client is behind, over all its subscriptions.
    pub fn lagging(&self) -> Lagging {
        self.queue.lagging()
    }
}

impl Drop for SessionQueue {
    fn drop(&mut self) {
        for item in self.queue.close() {
            let group = item.feed.group.clone();
            self.pubsub.0.reassign(group.as_ref(), item.into_slice());
        }
        self.client.abandon();
    }
}
