//! What pub/sub keeps for each connected client.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::{Permit, Reason, Replies, Verb};
use sinew_connection::{Outgoing, WriteBatch, clock};
use sinew_core::Batch;
use sinew_topic::{Pattern, covers, overlaps};
use sinew_wire::entry::Entries;
use sinew_wire::{Control, Features, encode_control};

use crate::confirm::{Ack, Outcome, PendingAck, PendingAcks, Reply};
use crate::open_requests::OpenRequests;
use crate::reply;
use crate::run::Slice;
use crate::shared_queue::SharedQueue;
use crate::stored::capture::Acknowledge;
use crate::wants::Wants;

/// After this much silence, a member of a queue group has to answer a ping before it gets more messages.
const DOUBT_AFTER: Duration = Duration::from_secs(1);

/// The last frame of a client that has members of queue groups.
#[derive(Debug)]
struct Heard {
    at: Instant,
    is_pinged: bool,
}

/// The state that a client's publisher and subscriptions share.
#[derive(Debug)]
pub struct ClientState {
    pub(crate) features: Features,
    pub(crate) outgoing: Arc<Outgoing>,
    /// What the client may publish and receive.
    pub(crate) permit: Permit,
    /// Takes the place of `outgoing` and of the subscriptions' own queues. See [`crate::SessionQueue`].
    pub(crate) queue: Option<Arc<SharedQueue>>,
    /// Deliveries that the client has yet to confirm.
    pending_acks: Mutex<PendingAcks>,
    /// Boxed, because few clients need it.
    requests: Mutex<Option<Box<OpenRequests>>>,
    /// The client is not responding.
    pub(crate) silent: AtomicBool,
    heard: Mutex<Option<Heard>>,
    /// See [`crate::SessionQueue::filter_wide_patterns`].
    pub(crate) filters_wide_patterns: AtomicBool,
    /// See [`crate::SessionQueue::expect_push_consumers`].
    pub(crate) has_push_consumers: AtomicBool,
    /// It stands for [another realm](crate::FarSide).
    pub(crate) is_far: AtomicBool,
    /// Set if its subscriptions are the [captures](crate::stored::capture) of a stream.
    pub(crate) capture: OnceLock<Acknowledge>,
    /// Its tag, if it is a [roamer](crate::interest::roamers).
    pub(crate) roams_as: OnceLock<u64>,
}

impl ClientState {
    /// Creates the state of a client that supports `features`, with an empty outgoing queue.
    pub fn new(features: Features, permit: Permit) -> Arc<Self> {
        Self::with_queue(features, permit, None)
    }

    pub(crate) fn with_queue(features: Features, permit: Permit, queue: Option<Arc<SharedQueue>>) -> Arc<Self> {
        Arc::new(Self {
            features,
            permit,
            queue,
            outgoing: Arc::default(),
            pending_acks: Mutex::new(PendingAcks::after(0)),
            requests: Mutex::default(),
            silent: AtomicBool::new(false),
            heard: Mutex::default(),
            filters_wide_patterns: AtomicBool::new(false),
            has_push_consumers: AtomicBool::new(false),
            is_far: AtomicBool::new(false),
            capture: OnceLock::new(),
            roams_as: OnceLock::new(),
        })
    }

    /// Ends the wait in [`SessionQueue::ready`](crate::SessionQueue::ready), or the next one.
    pub fn wake(&self) {
        self.queue.iter().for_each(|queue| queue.ready.notify_one());
    }

    /// Whether no message and no gap waits in its [`SessionQueue`](crate::SessionQueue).
    pub fn is_drained(&self) -> bool {
        self.queue.as_ref().is_none_or(|queue| queue.is_drained())
    }

    /// The outgoing queue of the client's connection.
    pub const fn outgoing(&self) -> &Arc<Outgoing> {
        &self.outgoing
    }

    /// Where the results of its runs go.
    pub(crate) fn reply(&self) -> Reply {
        match &self.queue {
            Some(queue) => Reply::Session(Arc::<SharedQueue>::clone(queue)),
            None => Reply::Client(Arc::clone(&self.outgoing)),
        }
    }

    /// The token that the client must confirm for this slice, if its publisher waits for that.
    #[inline]
    pub(crate) fn token_for(&self, slice: &Slice, now: Instant) -> Option<u64> {
        let ack = slice.run().ack.as_ref().filter(|ack| ack.wants == Wants::Confirmed)?;
        Some(self.expect_ack(ack, slice.messages() as u64, now))
    }

    /// Whether the client may subscribe to a pattern although it may receive only some of its topics.
    pub fn may_filter(&self, pattern: &Pattern) -> bool {
        if !self.filters_wide_patterns.load(Ordering::Relaxed) || self.permit.is_unrestricted() {
            return false;
        }
        let permissions = self.permit.permissions();

        // For an explicit login, a wildcard does not allow MQTT's topics with `$`, which start with `/24`.
        let needs_literal = permissions.is_explicit() && pattern.as_str().starts_with("/24");
        let reaches = |allowed: &&Pattern| !needs_literal || allowed.first_token().is_some();
        let allowed = || permissions.allowed(Verb::Subscribe).map(|(_, allowed)| allowed).filter(reaches);
        allowed().any(|allowed| overlaps(allowed, pattern)) && !allowed().any(|allowed| covers(allowed, pattern))
    }

    /// The limits of a client that may answer the requests that it receives.
    #[inline]
    pub(crate) fn replies(&self) -> Option<Replies> {
        if self.permit.is_unrestricted() { None } else { self.permit.permissions().replies() }
    }

    /// Notes the reply addresses of messages that are being delivered.
    pub(crate) fn note_requests(&self, slice: &Slice, now: Instant) {
        if self.replies().is_none() {
            return;
        }

        // A requester must not make the client write to a bucket, or acknowledge a job.
        let addresses = Entries::new(slice.block()).filter_map(|(_, entry)| reply::address(&entry));
        for address in addresses.map(reply::without_route).filter(|address| !address.starts_with('$')) {
            self.note_request(address, now);
        }
    }

    /// Lets the client reply to an address, if its line has the field `replies`.
    pub fn note_request(&self, address: &str, now: Instant) {
        let Some(limits) = self.replies().filter(|_| self.lacks_allow(address)) else { return };

        let has_evicted = self.requests.lock().get_or_insert_default().insert(address, limits, now);
        if has_evicted && let Some(queue) = &self.queue {
            queue.shared.metrics.replies_evicted.inc();
        }
    }

    /// Whether the client may publish these messages as replies to a request that it has received. If so, they are
    /// counted. With 0 messages, this only asks about the next one.
    pub fn answer(&self, address: &str, messages: u64) -> bool {
        let Some(limits) = self.replies().filter(|_| self.lacks_allow(address)) else { return false };
        self.requests.lock().as_mut().is_some_and(|open| open.answer(address, messages, limits, clock::now()))
    }

    /// A request stands in for an allow, but lifts no deny.
    fn lacks_allow(&self, address: &str) -> bool {
        sinew_topic::validate_topic(address).is_ok()
            && matches!(self.permit.permissions().check(Verb::Publish, address).reason, Reason::NotAllowed(_))
    }

    /// Tells apart the far sides on this node. 0 for any other client.
    pub(crate) fn far_number(&self) -> u64 {
        self.queue.as_ref().filter(|_| self.is_far.load(Ordering::Relaxed)).map_or(0, |queue| queue.key + 1)
    }

    /// What the client supports.
    pub const fn features(&self) -> Features {
        self.features
    }

    /// Records a frame of the client. Returns whether its members have waited for one.
    pub(crate) fn heard(&self, now: Instant) -> bool {
        self.heard.lock().replace(Heard { at: now, is_pinged: false }).is_some_and(|before| before.is_pinged)
    }

    /// Whether the client has been silent for so long that it may be dead. If so, it is pinged once.
    pub(crate) fn ping_if_in_doubt(&self, now: Instant, batch: &mut WriteBatch) -> bool {
        let mut heard = self.heard.lock();
        let Some(heard) = heard.as_mut().filter(|heard| now >= heard.at + DOUBT_AFTER) else { return false };

        if !std::mem::replace(&mut heard.is_pinged, true) {
            encode_control(&Control::Ping { nonce: 0 }, batch.head());
        }
        true
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Registers `messages` deliveries for confirmation. Returns the token that the client must send back.
    pub(crate) fn expect_ack(&self, ack: &Arc<Ack>, messages: u64, now: Instant) -> u64 {
        let pending = PendingAck { ack: Arc::clone(ack), expected: messages, share: None };
        self.pending_acks.lock().open(pending, now)
    }

    /// Handles a confirmation. An unknown token is ignored, because its deadline may have passed.
    pub fn confirm(&self, token: u64) {
        let open = self.pending_acks.lock().close(token);
        if let Some(PendingAck { ack, expected, .. }) = open {
            ack.delivered(expected);
        }
    }

    /// Like [`ClientState::confirm`], but reports `dropped` of the token's messages as dropped.
    pub fn confirm_except(&self, token: u64, dropped: u64) {
        let open = self.pending_acks.lock().close(token);
        if let Some(PendingAck { ack, expected, .. }) = open {
            ack.dropped(dropped.min(expected));
            ack.delivered(expected.saturating_sub(dropped));
        }
    }

    /// Replaces the deliveries of a token with those that they have led to.
    pub(crate) fn settle(&self, token: u64, outcome: Outcome) {
        let open = self.pending_acks.lock().close(token);
        if let Some(PendingAck { ack, expected, .. }) = open {
            ack.settled_elsewhere(expected, outcome);
        }
    }

    /// Withdraws the last `left` messages of a token, so that another member of the queue group can get them. The
    /// earlier ones count as delivered. Returns `false` if the client has already confirmed the token.
    pub(crate) fn recall(&self, token: u64, left: u64) -> bool {
        let open = self.pending_acks.lock().close(token);
        if let Some(PendingAck { ack, expected, .. }) = &open {
            ack.delivered(expected.saturating_sub(left));
        }
        open.is_some()
    }

    /// Cleans up after the connection has ended. Unconfirmed deliveries count as unknown.
    pub fn abandon(&self) {
        let open = self.pending_acks.lock().take();
        for PendingAck { ack, expected, .. } in open {
            ack.unknown(expected);
        }
        // A suspended subscription may keep this state alive for minutes.
        self.outgoing.clear();
    }
}
