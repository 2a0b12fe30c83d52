//! The way back to one client. Nothing is dropped here, except for copies of what is delivered to others.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_core::session::MISSED;
use sinew_core::{Budget, Reservation};
use sinew_pubsub::SessionQueue;
use sinew_topic::Topic;
use sinew_wire::stream::ConsumerRef;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::format::message::status;
use crate::format::subject::ConsumerName;
use crate::log::Log;

/// Consumers take no more messages while this much waits for the client.
const ROOM_BYTES: usize = 2 << 20;

/// The client's input is not read while this much waits for it.
const MAX_BYTES: usize = 16 << 20;

/// Further copies are dropped while this much waits for the client.
pub(crate) const MAX_COPIED_BYTES: usize = 64 << 20;

/// Bytes charged for each message in addition to its headers and payload.
const OVERHEAD: usize = 256;

/// Beyond this many, the known consumers are forgotten and looked up again.
const MAX_KNOWN: usize = 4_096;

/// A message for some of the client's subscriptions, in the form of NATS.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The numbers of the subscriptions.
    pub subscriptions: Arc<[u32]>,
    /// Its subject, which need not match them.
    pub subject: Arc<str>,
    /// Its reply subject.
    pub reply: Option<String>,
    /// A whole block of headers, or nothing.
    pub headers: Bytes,
    /// Its payload.
    pub payload: Bytes,
}

impl Outgoing {
    /// As JetStream counts it against a pull's `max_bytes`.
    pub(crate) fn size(&self) -> usize {
        self.subject.len() + self.reply.as_ref().map_or(0, String::len) + self.headers.len() + self.payload.len()
    }
}

/// The reply address of a request.
#[derive(Debug, Clone)]
pub(crate) struct Inbox {
    pub(crate) topic: Topic,
}

/// An address with the subscriptions that match it.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    pub(crate) subject: Arc<str>,
    pub(crate) subscriptions: Arc<[u32]>,
}

impl Inbox {
    pub(crate) fn parse(topic: &str) -> Option<Self> {
        Topic::parse(topic).ok().map(|topic| Self { topic })
    }
}

impl Address {
    pub(crate) fn message(self, headers: Bytes, payload: Bytes) -> Outgoing {
        Outgoing { subscriptions: self.subscriptions, subject: self.subject, reply: None, headers, payload }
    }
}

#[derive(Debug, Default)]
struct Outbox {
    /// Each with whether it is a copy.
    messages: VecDeque<(Outgoing, bool)>,
    bytes: usize,
    /// Apart from `bytes`, so that copies stop neither the client's own consumers nor its input.
    copied_bytes: usize,
    /// The copies that each subscription has missed since its last one.
    missed: BTreeMap<u32, u64>,
    memory: Option<Reservation>,
    /// The pull requests that wait for messages.
    pulls: usize,
}

/// Where a page of consumers has ended. Clients ask for the next by its offset, and the log finds it by a name.
#[derive(Debug)]
pub(crate) struct PageEnd {
    pub(crate) stream_id: u64,
    pub(crate) offset: usize,
    pub(crate) name: String,
}

/// What the tasks of one connection share.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) log: Log,
    /// `None` for the clients of another realm.
    queue: Option<Weak<SessionQueue>>,
    /// The key of that queue.
    pub(crate) key: Option<u64>,
    pub(crate) budget: Arc<Budget>,
    outbox: Mutex<Outbox>,
    pub(crate) filled: Notify,
    emptied: Notify,
    /// Signals that a subscription has ended.
    pub(crate) unsubscribed: watch::Sender<()>,
    /// Signals that the client has changed a consumer.
    pub(crate) reconfigured: watch::Sender<()>,
    /// The answers to requests for flow control, by their token.
    pub(crate) flows: Mutex<HashMap<u64, Weak<Notify>>>,
    pub(crate) page_end: Mutex<Option<Box<PageEnd>>>,
    /// The consumers whose messages the client has got.
    known: Mutex<HashMap<ConsumerName, Option<Arc<ConsumerRef>>>>,
    /// The readers that the client has used, by stream id and name, each with the token of its removal.
    readers: Mutex<HashMap<(u64, String), CancellationToken>>,
    /// The inboxes that have been told of the shutdown. Beyond [`MAX_KNOWN`], further ones may be told repeatedly.
    dismissed: Mutex<HashSet<Topic>>,
    /// A consumer whose next pull needs no write to the log.
    leased_ahead: Mutex<Option<ConsumerName>>,
    pub(crate) closed: CancellationToken,
}

impl Port {
    pub(crate) fn new(log: Log, queue: Option<&Arc<SessionQueue>>, budget: Arc<Budget>) -> Self {
        let (outbox, filled, emptied, unsubscribed, reconfigured, flows, known, closed) = Default::default();
        Self {
            log,
            queue: queue.map(Arc::downgrade),
            key: queue.and_then(|queue| queue.client().queue_key()),
            budget,
            page_end: Mutex::default(),
            outbox,
            filled,
            emptied,
            unsubscribed,
            reconfigured,
            flows,
            known,
            readers: Mutex::default(),
            dismissed: Mutex::default(),
            leased_ahead: Mutex::default(),
            closed,
        }
    }

    pub(crate) fn is_leased_ahead(&self, name: &ConsumerName) -> bool {
        self.leased_ahead.lock().as_ref() == Some(name)
    }

    pub(crate) fn set_leased_ahead(&self, name: &ConsumerName, is_ahead: bool) {
        if self.is_leased_ahead(name) != is_ahead {
            *self.leased_ahead.lock() = is_ahead.then(|| name.clone());
        }
    }

    /// `None` if the client does not listen there.
    pub(crate) fn address(&self, inbox: &Inbox) -> Option<Address> {
        let Some(queue) = &self.queue else {
            return Some(Address { subject: inbox.topic.as_str().into(), subscriptions: Arc::default() });
        };
        let subscriptions = Some(queue.upgrade()?.matching(&inbox.topic)).filter(|numbers| !numbers.is_empty())?;
        Some(Address {
            subject: sinew_nats::subject_of(inbox.topic.as_str()).into(),
            subscriptions: subscriptions.into(),
        })
    }

    /// Counts a message as the reply to one that the client has received, if only that allows it.
    pub(crate) fn is_answer(&self, topic: &str) -> bool {
        !self.log.store.permit().is_unrestricted()
            && self.queue.as_ref().and_then(Weak::upgrade).is_some_and(|queue| queue.client().answer(topic, 1))
    }

    pub(crate) fn reply(&self, inbox: &Inbox, headers: Bytes, payload: impl Into<Bytes>) {
        if let Some(address) = self.address(inbox) {
            self.send(address.message(headers, payload.into()));
        }
    }

    pub(crate) fn reply_status(&self, inbox: &Inbox, text: &str) {
        self.reply(inbox, status(text, &[]), Bytes::new());
    }

    /// Returns whether the inbox has yet to be told of the shutdown.
    pub(crate) fn dismiss(&self, inbox: &Inbox) -> bool {
        let mut dismissed = self.dismissed.lock();
        let is_new = !dismissed.contains(&inbox.topic);
        if is_new && dismissed.len() < MAX_KNOWN {
            dismissed.insert(inbox.topic.clone());
        }
        is_new
    }

    pub(crate) fn send(&self, message: Outgoing) {
        let mut outbox = self.outbox.lock();
        outbox.bytes += message.size() + OVERHEAD;
        self.push(&mut outbox, message, false);
    }

    /// Returns `false` if it is dropped. The subscription's next copy then reports that.
    pub(crate) fn send_copy(&self, subscription: u32, mut message: Outgoing) -> bool {
        let mut outbox = self.outbox.lock();
        let is_heartbeat = message.reply.is_none();
        if outbox.copied_bytes > MAX_COPIED_BYTES.min(self.budget.free()) {
            *outbox.missed.entry(subscription).or_default() += u64::from(!is_heartbeat);
            return is_heartbeat;
        }

        if !is_heartbeat && let Some(missed @ 1..) = outbox.missed.remove(&subscription) {
            let start = message.headers.strip_suffix(b"\r\n").unwrap_or(b"NATS/1.0\r\n");
            message.headers = [start, format!("{MISSED}: {missed}\r\n\r\n").as_bytes()].concat().into();
        }
        outbox.copied_bytes += message.size() + OVERHEAD;
        self.push(&mut outbox, message, true);
        true
    }

    pub(crate) fn forget_missed(&self, subscription: u32) {
        self.outbox.lock().missed.remove(&subscription);
    }

    fn push(&self, outbox: &mut Outbox, message: Outgoing, is_copy: bool) {
        outbox.messages.push_back((message, is_copy));
        self.charge(outbox);
        if outbox.messages.len() == 1 {
            self.filled.notify_one();
        }
    }

    /// In steps, because all connections share the budget. If it is used up, no consumer has room.
    fn charge(&self, outbox: &mut Outbox) {
        let bytes = (outbox.bytes + outbox.copied_bytes) & !0xFFFF;
        match &mut outbox.memory {
            Some(memory) if memory.bytes() != bytes => _ = memory.resize(bytes),
            None if bytes > 0 => outbox.memory = self.budget.try_reserve(bytes),
            _ => {}
        }
    }

    pub(crate) fn pop(&self) -> Option<Outgoing> {
        let mut outbox = self.outbox.lock();
        let before = outbox.bytes;
        let (message, is_copy) = outbox.messages.pop_front()?;
        let bytes = if is_copy { &mut outbox.copied_bytes } else { &mut outbox.bytes };
        *bytes -= message.size() + OVERHEAD;
        self.charge(&mut outbox);
        if outbox.bytes == 0 || (before >= ROOM_BYTES / 2 && outbox.bytes < ROOM_BYTES / 2) {
            self.emptied.notify_waiters();
        }
        Some(message)
    }

    fn waiting_bytes(&self) -> usize {
        self.outbox.lock().bytes
    }

    pub(crate) fn count_pulls(&self, before: usize, now: usize) {
        let mut outbox = self.outbox.lock();
        outbox.pulls = outbox.pulls + now - before;
        if self.closed.is_cancelled() {
            self.filled.notify_one();
        }
    }

    /// Whether it owes the client no message, and no answer to a pull.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(*self.outbox.lock(), Outbox { bytes: 0, copied_bytes: 0, pulls: 0, .. })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting_bytes() > MAX_BYTES.min(self.budget.free())
    }

    /// Waits until a consumer may send another page. Cancel safe.
    pub(crate) async fn room(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.waiting_bytes() <= ROOM_BYTES.min(self.budget.free() / 4) {
                return;
            }
            emptied.await;
        }
    }

    pub(crate) fn shrink(&self) {
        self.outbox.lock().messages.shrink_to_fit();
    }

    pub(crate) fn note_reader(&self, stream_id: u64, name: &str, removed: &CancellationToken) {
        let mut readers = self.readers.lock();
        // So the node's limit on readers bounds this table too.
        if readers.len() == readers.capacity() {
            readers.retain(|_, removed| !removed.is_cancelled());
        }
        readers.insert((stream_id, name.to_owned()), removed.clone());
    }

    /// Returns the noted readers that still exist, and forgets all.
    pub(crate) fn take_readers(&self) -> Vec<(u64, String)> {
        self.readers.lock().drain().filter(|(_, removed)| !removed.is_cancelled()).map(|(key, _)| key).collect()
    }

    pub(crate) fn remember(&self, name: &ConsumerName, consumer: Option<ConsumerRef>) {
        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN {
            known.clear();
        }
        known.insert(name.clone(), consumer.map(Arc::new));
    }

    /// `Some(None)` for a consumer that takes no acknowledgements.
    pub(crate) fn recall(&self, name: &ConsumerName) -> Option<Option<Arc<ConsumerRef>>> {
        self.known.lock().get(name).cloned()
    }
}
