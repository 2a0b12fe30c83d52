//! The node's own subscriptions and publisher, on reserved topics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_access::Permit;
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Features, PeerId, Refusal};

use crate::client::ClientState;
use crate::hub::PubSub;
use crate::publisher::{Publisher, Submission};
use crate::run::{Block, Origin, Slice};
use crate::subscribe::Predecessor;
use crate::subscription::Subscription;
use crate::subscription::closing::CloseCause;
use crate::subscription::spec::{Owner, SubscriptionSpec};

/// Entry bytes that a tap takes out of its queue at a time.
const TAKE_BYTES: usize = 128 << 10;

/// An in-process subscription of the node itself, from [`PubSub::tap`]. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Tap {
    hub: PubSub,
    subscription: Arc<Subscription>,
    slices: Vec<Slice>,
}

/// A message that a [`Tap`] got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// The publishing node. It is authentic: a node can publish on reserved topics only under its own id.
    pub from: PeerId,
    /// The topic.
    pub topic: Topic,
    /// The payload. It shares the memory of its run.
    pub payload: Bytes,
    /// The validated, encoded headers. They share the memory of the run too.
    pub headers: Bytes,
}

impl Tap {
    /// Waits until there may be something to [take](Self::take). Cancel safe.
    pub async fn ready(&self) {
        self.subscription.client.outgoing.woken().await;
    }

    /// Passes up to about 128 KiB of queued messages to `heard`, in each publisher's order. [`Tap::ready`] returns
    /// immediately if there are more. Returns how many messages any node has dropped for this tap since the last call.
    pub fn take(&mut self, now: Instant, mut heard: impl FnMut(Heard)) -> u64 {
        self.subscription.client.outgoing.unschedule_all();
        let (missed, more) = self.subscription.take_slices(now, TAKE_BYTES, &mut self.slices);
        if more {
            self.subscription.client.outgoing.wake();
        }
        for slice in self.slices.drain(..) {
            let run = slice.run();
            for (_, entry) in Entries::new(slice.block()) {
                let [payload, headers] = [entry.payload, entry.headers].map(|part| run.entries.slice_ref(part));
                heard(Heard { from: run.origin.peer, topic: run.topic.clone(), payload, headers });
            }
        }
        missed
    }

    /// Returns a function that reads the number of queued messages. It does not keep the tap alive.
    pub fn depth(&self) -> impl Fn() -> usize + Send + Sync + 'static {
        let subscription = Arc::downgrade(&self.subscription);
        move || subscription.upgrade().map_or(0, |subscription| subscription.queued())
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        // The remaining messages have no other reader, so they are not counted as dropped.
        self.hub.uninstall(&self.subscription, CloseCause::Unsubscribed);
        self.subscription.client.abandon();
    }
}

/// The publisher of the node itself, from [`PubSub::announcer`].
#[derive(Debug)]
pub struct Announcer {
    publisher: Publisher,
    next_seq: u64,
}

impl Announcer {
    /// The largest payload that the nodes of the realm accept.
    pub fn max_payload(&self) -> usize {
        self.publisher.hub.shared.small_payload()
    }

    /// The largest encoded headers that the nodes of the realm accept.
    pub fn max_headers(&self) -> usize {
        self.publisher.hub.shared.forwarding.limits.entry.headers
    }

    /// Publishes to the current subscribers. Never waits.
    ///
    /// # Errors
    ///
    /// The payload exceeds [`Announcer::max_payload`]. [`Refusal::Unavailable`] while another node has put this
    /// publisher on hold, which a correct node never does.
    pub fn publish(&mut self, topic: &Topic, payload: &[u8], now: Instant) -> Result<(), Refusal> {
        self.publish_with(topic, b"", payload, now)
    }

    /// As [`Announcer::publish`], with encoded headers.
    ///
    /// # Errors
    ///
    /// Also fails if the headers exceed [`Announcer::max_headers`].
    pub fn publish_with(&mut self, topic: &Topic, headers: &[u8], payload: &[u8], now: Instant) -> Result<(), Refusal> {
        self.publisher.advance(now);
        if self.publisher.is_blocked() {
            return Err(Refusal::Unavailable("another node has put this node's own messages on hold".to_owned()));
        }
        let entry = Entry { id: b"", headers, payload };
        let mut entries = BytesMut::with_capacity(entry.encoded_len());
        entry.encode(&mut entries);
        let block = Block {
            entries_len: u32::try_from(entries.len()).unwrap_or(u32::MAX),
            bytes: entries.freeze(),
            packed: false,
            messages: 1,
            first_seq: self.next_seq,
            ttl_ms: 0,
        };
        let limits = self.publisher.hub.shared.forwarding.limits;
        let run = self.publisher.read(topic.clone(), block, &limits, now)?;
        self.next_seq += 1;
        let submission =
            Submission { run, wants: None, deadline: Duration::ZERO, retain: false, require_subscribers: false };
        self.publisher.submit(submission, now);
        self.publisher.take_processed();
        Ok(())
    }
}

impl PubSub {
    /// Subscribes the node itself to reserved topics. This does not count against the subscription limit. Beyond
    /// `buffer` queued messages the oldest are dropped.
    pub fn tap(&self, pattern: Pattern, buffer: usize, now: Instant) -> Tap {
        let client = ClientState::new(Features::default(), Permit::unrestricted());
        let spec = SubscriptionSpec { buffer, ..SubscriptionSpec::new(0, pattern) };
        let subscription =
            self.install(&Predecessor::default(), spec, (&client, Owner::of(&client.permit)), now, || {});
        Tap { hub: self.clone(), subscription, slices: Vec::new() }
    }

    /// Creates the publisher for the node's own messages on reserved topics.
    pub fn announcer(&self, node: PeerId) -> Announcer {
        let origin = Arc::new(Origin { peer: node, instance: self.0.random_start() });
        // It asks for no results, so its outgoing queue stays empty.
        let mut publisher = self.publisher(origin, ClientState::new(Features::default(), Permit::unrestricted()));
        publisher.is_node_itself = true;
        Announcer { publisher, next_seq: 1 }
    }
}
