//! Passes a client's stored messages to the ordinary subscribers of their topics.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_connection::{clock, sleep_until};
use sinew_observe::DropReason;
use sinew_pubsub::{ClientState, Fence, Origin, Post, PubSub, Publisher, Run, Submission};
use sinew_topic::Topic;
use sinew_wire::entry::{self, Entries, Summary};
use sinew_wire::stream::{Append, Appended, DURABLE_INSTANCE, Operation, Response};
use sinew_wire::{Features, PeerId};
use tracing::{debug, info};

use super::expiry::expiry_of;
use crate::host::HashMap;

pub(super) struct Republisher {
    publisher: Publisher,
    hold: Option<Hold>,
    /// The instance of the client whose plain publishes must keep their order with these messages.
    follows: Option<(u64, Arc<Undelivered>)>,
}

/// The topics on which a client's stored messages have yet to reach their subscribers' queues.
#[derive(Debug, Default)]
pub(super) struct Undelivered {
    /// Saves the lock while there are none.
    is_any: AtomicBool,
    /// The fence behind the last message. Bounded by the runs that wait.
    topics: Mutex<HashMap<Topic, Fence>>,
}

impl Undelivered {
    fn add(&self, topic: Topic) -> Post {
        let (fence, post) = Fence::with_post();
        let mut topics = self.topics.lock();
        if topics.len() == topics.capacity() {
            topics.retain(|_, fence| !fence.is_passed());
        }

        topics.insert(topic, fence);
        self.is_any.store(true, Ordering::Release);
        post
    }

    /// Takes the fences that the client's next plain run has to wait for.
    #[inline]
    pub(super) fn take(&self, run: &Run, mut wait: impl FnMut(Fence)) {
        if !self.is_any.load(Ordering::Acquire) {
            return;
        }

        let mut topics = self.topics.lock();
        let ended =
            topics.extract_if(|topic, fence| fence.is_passed() || run.names().any(|name| name == topic.as_str()));
        ended.filter(|(_, fence)| !fence.is_passed()).for_each(|(_, fence)| wait(fence));
        self.is_any.store(!topics.is_empty(), Ordering::Release);
    }
}

/// Runs that wait to learn whether newer ones have overtaken them. They count in the node's queue memory.
struct Hold {
    runs: Vec<Run>,
    posts: Vec<Post>,
    /// In a mutex only so that the owner is `Sync`.
    is_overtaken: Mutex<BoxFuture<'static, bool>>,
}

impl fmt::Debug for Republisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Republisher").field(&self.publisher).finish()
    }
}

impl Republisher {
    pub(super) fn new(pubsub: &PubSub, peer: PeerId) -> Self {
        // The permission was checked before the messages were stored.
        let client = ClientState::new(Features::default(), Permit::unrestricted());
        let publisher = pubsub.publisher(Arc::new(Origin { peer, instance: DURABLE_INSTANCE }), client);
        Self { publisher, hold: None, follows: None }
    }

    /// Keeps the order with the plain publishes of the client that has this `instance`.
    pub(super) fn in_order_with(self, instance: u64, undelivered: &Arc<Undelivered>) -> Self {
        Self { follows: Some((instance, Arc::clone(undelivered))), ..self }
    }

    /// Keeps the next runs back until `is_overtaken` is known. If it is true, subscribers are told that they have missed them.
    pub(super) fn hold_until(&mut self, is_overtaken: impl Future<Output = bool> + Send + 'static) {
        self.hold.get_or_insert_with(|| Hold {
            runs: Vec::new(),
            posts: Vec::new(),
            is_overtaken: Mutex::new(Box::pin(is_overtaken)),
        });
    }

    fn release(&mut self, is_overtaken: bool) {
        let Some(Hold { runs, posts, .. }) = self.hold.take() else { return };
        if !is_overtaken {
            runs.into_iter().for_each(|run| self.submit(run, clock::now()));
            return posts.into_iter().for_each(|post| self.publisher.put(post));
        }

        let messages: u64 = runs.iter().map(|run| u64::from(run.messages)).sum();
        let client = self.publisher.origin().peer.short();
        info!(%client, messages, "live subscribers miss stored messages, because their publisher has sent newer ones through another node");
        runs.into_iter().for_each(|run| self.publisher.discard(run, DropReason::Overtaken));
    }

    /// Tells subscribers that messages may have been stored which they will not get. Persistent sessions then read the stream.
    pub(super) fn report_gaps<'a>(&self, topics: impl IntoIterator<Item = &'a str>) {
        for topic in topics.into_iter().filter_map(|name| self.publisher.topic(name).ok()) {
            debug!(%topic, "the outcome of a write is unknown, so live subscribers may miss it");
            self.publisher.report_gap(&topic);
        }
    }

    /// Publishes the stored part of a run, under its sequence numbers in the stream.
    pub(super) fn publish(
        &mut self,
        append: &Append,
        stored: Appended,
        mut entries: Bytes,
        summary: Summary,
        now: Instant,
    ) {
        let Ok(topic) = self.publisher.topic(&append.topic) else { return };
        let messages = summary.messages.min(stored.messages as usize);
        if messages < summary.messages {
            entries.truncate(entry::prefix_len(&entries, messages));
        }
        let ttl_ms = append.ttl_ms;
        let mut run =
            self.publisher.run(topic.clone(), entries, Summary { messages, ..summary }, stored.first_seq, ttl_ms, now);
        run.lane = self.follows.as_ref().map_or(run.lane, |(instance, _)| *instance as u32);
        if run.memory.is_none() {
            return self.submit(run, now);
        }

        if let Some(hold) = &mut self.hold {
            hold.runs.push(run);
            return hold.posts.extend(self.follows.as_ref().map(|(_, undelivered)| undelivered.add(topic)));
        }
        self.submit(run, now);
        if let Some((_, undelivered)) = self.follows.as_ref().filter(|_| self.publisher.has_undelivered()) {
            self.publisher.put(undelivered.add(topic));
        }
    }

    fn submit(&mut self, run: Run, now: Instant) {
        self.publisher.submit(
            Submission { run, wants: None, deadline: Duration::ZERO, retain: false, require_subscribers: false },
            now,
        );
    }

    /// Like [`Self::publish`], for messages from another realm. It leaves out those that have expired at `date`.
    pub(super) fn publish_copy(
        &mut self,
        append: &Append,
        stored: Appended,
        entries: Bytes,
        summary: Summary,
        date: u64,
    ) {
        let now = clock::now();
        if !summary.any_headers || Entries::new(&entries).all(|(_, entry)| expiry_of(entry.headers).is_none()) {
            return self.publish(append, stored, entries, summary, now);
        }

        for (first_seq, (offset, entry)) in
            (stored.first_seq..).zip(Entries::new(&entries).take(stored.messages as usize))
        {
            let ttl_ms = match expiry_of(entry.headers) {
                Some(expiry) if expiry <= date => continue,
                Some(expiry) if append.ttl_ms == 0 || expiry - date < append.ttl_ms => expiry - date,
                _ => append.ttl_ms,
            };

            let own = Bytes::copy_from_slice(&entries[offset..offset + entry.encoded_len()]);
            let one = Appended { first_seq, messages: 1, ..stored };
            self.publish(&Append { ttl_ms, ..append.clone() }, one, own, Summary { messages: 1, ..summary }, now);
        }
    }

    /// Publishes what a write has stored. Returns the number of its messages that were confirmed.
    pub(super) fn publish_write(
        &mut self,
        operation: &Operation,
        response: &Response,
        entries: Bytes,
        now: Instant,
    ) -> u64 {
        match (operation, response) {
            (Operation::Commit(transaction), Response::Committed(committed)) => {
                for ((part, offset, entry), stored) in transaction.with_entries(&entries).zip(committed.each()) {
                    // A subscriber's queue counts only its message, so that must not keep the others in memory.
                    let own = Bytes::copy_from_slice(&entries[offset..offset + entry.encoded_len()]);
                    self.publish(&part.append, stored, own, summary_of(&part.append), now);
                }
                committed.seqs.len() as u64
            }
            (_, Response::Appended(stored)) => {
                if let Some(append) = operation.append().filter(|_| !stored.duplicate) {
                    self.publish(append, *stored, entries, summary_of(append), now);
                }
                stored.messages.into()
            }
            (_, Response::Interrupted) => {
                self.report_gaps(topics_of(operation));
                0
            }
            _ => 0,
        }
    }

    /// Whether runs are held, or a subscriber with policy `block` is full. Later runs then queue up, within the node's queue memory.
    pub(super) fn is_blocked(&self) -> bool {
        self.hold.is_some() || self.publisher.is_blocked()
    }

    /// Waits until a blocked run may continue, and continues it. Cancel safe.
    pub(super) async fn advance(&mut self) {
        let woken = self.publisher.woken();
        let is_overtaken = OptionFuture::from(self.hold.as_mut().map(|hold| hold.is_overtaken.get_mut()));
        tokio::select! {
            Some(is_overtaken) = is_overtaken => self.release(is_overtaken),
            () = woken.notified() => {}
            () = sleep_until(self.publisher.deadline()) => {}
        }
        self.publisher.advance(clock::now());
        tokio::task::yield_now().await;
    }
}

/// The topics on which live subscribers get the messages of a write.
pub(super) fn topics_of(operation: &Operation) -> impl Iterator<Item = &str> + Clone {
    let parts = match operation {
        Operation::Commit(transaction) => &transaction.parts[..],
        _ => &[],
    };
    parts.iter().map(|part| &part.append).chain(operation.append()).map(|append| append.topic.as_str())
}

const fn summary_of(append: &Append) -> Summary {
    Summary { messages: append.messages as usize, any_id: append.any_id, any_headers: true }
}
