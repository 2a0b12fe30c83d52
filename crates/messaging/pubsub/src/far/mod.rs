//! Another realm, as one subscriber and as the publisher of what it sends.

mod listeners;
mod retained;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use lru::LruCache;
use sinew_access::Permit;
use sinew_connection::clock;
use sinew_core::{Batch, Interval, Limits};
use sinew_observe::DropReason;
use sinew_topic::{Pattern, Topic};
use sinew_wire::entry::{self, EntryLimits};
use sinew_wire::{MAX_HEADERS, MAX_LARGE_PAYLOAD, PeerId, Refusal};
use tokio::sync::Notify;

pub use self::listeners::Listening;
use crate::confirm::Outcome;
use crate::hub::PubSub;
use crate::publisher::{Publisher, Sender, Submission};
use crate::reply;
use crate::route::{Audience, Part, Responders};
use crate::run::{Origin, Slice};
use crate::session::SessionQueue;
use crate::subscribe::SubscribeError;
use crate::subscription::Subscription;
use crate::subscription::spec::SubscriptionSpec;
use crate::wants::Wants;

/// The topic of the roll call that ends when the far sides know this realm's subscriptions.
pub const FAR_SIDES_SETTLE: &str = "$uplink.flush";

/// The owner moves messages on at once, so this queue only covers its pauses.
const QUEUE: Limits = Limits { messages: 262_144, bytes: 16 << 20 };

/// Beyond this many publishers, the least recently used one is dropped, and its blocked runs count as missed.
const MAX_PUBLISHERS: NonZeroUsize = NonZeroUsize::new(4_096).expect("is not zero");

/// The number of the subscription to replies.
const REPLIES: u32 = 0;

/// A run that another realm has sent.
#[derive(Debug)]
pub struct Arrival<'a> {
    /// Stands for its publisher.
    pub instance: u64,
    /// The queue group that gets it. With `None`, the subscriptions outside of groups do.
    pub group: Option<Arc<str>>,
    /// Its topic.
    pub topic: Topic,
    /// The sequence number of its first message.
    pub first_seq: u64,
    /// Its entries, not validated yet.
    pub entries: &'a [u8],
    /// Its time to live; 0 for none.
    pub ttl_ms: u64,
    /// When that time ends, if the wait in the uplink is known.
    pub expiry: Option<clock::Stamp>,
    /// See [`Run::reaches_offline`](crate::Run::reaches_offline).
    pub reaches_offline: bool,
    /// At level acked: the `first_seq` that its result will have, and the time for that.
    pub result: Option<(u64, Duration)>,
}

type PublisherKey = (u64, Option<Arc<str>>);

/// One end of an uplink. It never gets its own messages, and its members of queue groups are chosen last.
///
/// End its subscriptions before dropping it.
#[derive(Debug)]
pub struct FarSide {
    pubsub: PubSub,
    key: PeerId,
    publishers: LruCache<PublisherKey, Publisher>,
    /// The publishers that are blocked or wait for confirmations.
    busy: HashSet<PublisherKey>,
    due: Option<Instant>,
    woken: Arc<Notify>,
    /// The start of the reply addresses that stand for those of the other realm, from its first request on.
    replies: Option<(String, Arc<Subscription>)>,
    queue: SessionQueue,
}

impl PubSub {
    /// Creates one end of an uplink. What it publishes has the id `key`.
    pub fn far_side(&self, permit: Permit, key: PeerId) -> FarSide {
        let queue = self.session_queue(permit, QUEUE);
        queue.client().is_far.store(true, Ordering::Relaxed);
        queue.filter_wide_patterns();
        let (busy, due, woken, replies) = Default::default();
        FarSide { pubsub: self.clone(), key, publishers: LruCache::unbounded(), busy, due, woken, replies, queue }
    }
}

impl FarSide {
    /// Its number in [`Listening::far_side`].
    pub fn number(&self) -> u64 {
        self.queue.client().far_number()
    }

    /// Has the messages of its subscriptions, and the results of its runs.
    pub const fn queue(&self) -> &SessionQueue {
        &self.queue
    }

    /// Subscribes on behalf of the other realm. `number` must not be 0.
    pub fn subscribe(
        &self,
        number: u32,
        (pattern, group): (Pattern, Option<Arc<str>>),
        every: Interval,
        is_watcher: bool,
    ) -> Result<Arc<Subscription>, SubscribeError> {
        let spec =
            SubscriptionSpec { group, every, is_watcher, no_local: true, ..SubscriptionSpec::new(number, pattern) };
        let subscription = self.pubsub.subscribe(spec, self.queue.client(), clock::now(), || {})?;
        if subscription.group().is_some() {
            self.pubsub.0.interest.set_silent(&subscription, true);
            subscription.set_silent(true);
        }
        Ok(subscription)
    }

    /// Whether a subscriber that is not beyond this link could answer a request. Streams and watchers do not count.
    pub fn has_other_responders(&self, topic: &Topic) -> bool {
        let responders = self.pubsub.0.find(topic).route.responders;
        responders != Responders::Nobody && responders != Responders::FarSide(self.number())
    }

    /// Whether a stream of this realm stores a topic.
    pub fn is_stored_here(&self, topic: &Topic) -> bool {
        self.pubsub.0.find(topic).route.stored.is_some()
    }

    /// The address in the other realm, if `topic` is that of a reply to one of its requests.
    pub fn reply_address<'a>(&self, topic: &'a Topic) -> Option<&'a str> {
        topic.as_str().strip_prefix(&self.replies.as_ref()?.0)
    }

    /// Whether replies may be published on `topic`, whatever else crosses the link.
    pub fn is_reply_address(topic: &str) -> bool {
        sinew_topic::is_inbox(reply::without_route(topic))
    }

    /// Publishes a run in the whole realm. Never waits.
    ///
    /// # Errors
    /// The entries are malformed.
    pub fn publish(&mut self, arrival: Arrival<'_>, now: Instant) -> Result<(), Refusal> {
        let Arrival { instance, group, topic, first_seq, entries, ttl_ms, expiry, reaches_offline, result } = arrival;
        let mut summary = entry::validate(entries, &EntryLimits { payload: MAX_LARGE_PAYLOAD, headers: MAX_HEADERS })?;
        // The same message may also have come for other subscribers.
        summary.any_id &= group.is_none();
        let has_requests = summary.any_headers && reply::any_address(entries);
        let entries = if has_requests { self.with_own_addresses(entries) } else { entries.to_vec().into() };
        let key = (instance, group);
        if !self.publishers.contains(&key) && self.publishers.len() >= MAX_PUBLISHERS.get() {
            self.publishers.pop_lru();
        }
        let publisher = self.publishers.get_or_insert_mut_ref(&key, || {
            let (origin, sender) = (Origin { peer: self.key, instance }, Sender::Client(self.queue.client().clone()));
            let mut new = Publisher::new(Arc::clone(&self.pubsub.0), Arc::new(origin), sender, self.woken.clone());
            new.show_reports();
            new.part = Some(key.1.clone().map_or(Part::Direct, Part::Group));
            new
        });
        let mut run = publisher.run(topic, entries, summary, first_seq, ttl_ms, now);
        run.expire_by(expiry);
        run.reaches_offline = reaches_offline;
        let (wants, (token, deadline)) = (result.map(|_| Wants::Confirmed), result.unwrap_or_default());
        let submission = Submission { run, wants, deadline, retain: false, require_subscribers: false };
        publisher.submit_to(submission, Audience::Realm, token, now);
        self.note_busy(key);
        Ok(())
    }

    /// Puts this end's inbox in front of each reply address that is an inbox. Other addresses are ordinary topics.
    fn with_own_addresses(&mut self, entries: &[u8]) -> bytes::Bytes {
        if self.replies.is_none() {
            let prefix = format!("_INBOX.${:016x}.", self.pubsub.0.random_start());
            let subscribe = |pattern| self.subscribe(REPLIES, (pattern, None), Interval::ZERO, false).ok();
            self.replies = Pattern::parse(&format!("{prefix}>")).ok().and_then(subscribe).map(|all| (prefix, all));
        }
        let prefix = self.replies.as_ref().map_or("", |(prefix, _)| prefix);
        reply::readdress(entries, prefix.len(), MAX_HEADERS, |address, new| match Self::is_reply_address(address) {
            true => new.extend([prefix, address]),
            false => new.push_str(reply::without_route(address)),
        })
    }

    fn note_busy(&mut self, key: PublisherKey) {
        let Some(publisher) = self.publishers.peek_mut(&key) else { return };
        publisher.take_processed();
        let deadline = publisher.deadline();
        self.due = self.due.into_iter().chain(deadline).min();
        if publisher.is_blocked() || deadline.is_some() {
            self.busy.insert(key);
        }
    }

    /// Waits until it is time to call [`FarSide::advance`]. Cancel safe.
    pub async fn woken(&self) {
        tokio::select! {
            () = self.woken.notified() => {}
            () = sinew_connection::sleep_until(self.due) => {}
        }
    }

    /// Continues the runs that are blocked, and ends the results whose deadline has passed.
    pub fn advance(&mut self, now: Instant) {
        self.due = None;
        for key in std::mem::take(&mut self.busy) {
            self.publishers.peek_mut(&key).into_iter().for_each(|publisher| publisher.advance(now));
            self.note_busy(key);
        }
    }

    /// Replaces the one delivery that the other realm stood for with what became of a run there.
    pub fn settle(&self, token: u64, [matched, delivered, dropped]: [u64; 3]) {
        self.queue.client().settle(token, Outcome { matched, delivered, dropped, unknown: 0 });
    }

    /// Counts popped messages as dropped. `confirm` is the token that they came with.
    pub fn discard(&self, slice: Slice, confirm: Option<u64>, reason: DropReason) {
        if let Some(token) = confirm {
            self.queue.client().recall(token, slice.messages() as u64);
        }
        self.pubsub.0.shared.drop_slice(&slice.requeued(), 1, reason);
    }
}

impl Drop for FarSide {
    fn drop(&mut self) {
        self.replies.iter().for_each(|(_, subscription)| self.pubsub.unsubscribe(subscription));
    }
}
