//! What the queues of subscriptions and of nodes share: memory limits, drop counts, scheduling and waiting publishers.

use std::hash::Hash;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hashbrown::HashSet;
use sinew_access::SharedAccess;
use sinew_connection::clock;
use sinew_core::{Batch, Budget, Queue, Reservation};
use sinew_observe::{DropReason, Metrics};
use sinew_topic::Topic;
use sinew_wire::{FrameLimits, MAX_PAYLOAD, PeerId};
use tokio::sync::Notify;

use crate::attention::timers::Timers;
use crate::config::{ForwardConfig, PubSubConfig};
use crate::run::Slice;

/// Only a message above [`MAX_PAYLOAD`] makes a run larger than this.
const LARGE_RUN: usize = FrameLimits::for_payload(MAX_PAYLOAD).run;

/// A queue holds this many large messages, whatever its byte limit.
const LARGE_MESSAGES: usize = 4;

/// The limits, memory budget and metrics of all queues.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: PubSubConfig,
    pub(crate) forwarding: ForwardConfig,
    pub(crate) budget: Arc<Budget>,
    pub(crate) metrics: Metrics,
    pub(crate) timers: Arc<Timers>,
    /// Another node's intervals were reset, so the demand of all topics must be recomputed.
    pub(crate) demand_stale: AtomicBool,
    /// This node's id.
    pub(crate) node: OnceLock<PeerId>,
    /// Unset on a node without access control.
    pub(crate) access: OnceLock<SharedAccess>,
}

impl Shared {
    /// Whether a message has expired while a throttle held it. It then counts as thinned, because it was never due.
    pub(crate) fn skip_if_expired(&self, sample: &Slice) -> bool {
        let is_expired = sample.run().expires.is_some() && sample.is_expired(clock::now());
        if is_expired {
            self.metrics.thinned.inc();
        }
        is_expired
    }

    /// Counts dropped deliveries. The node's own messages, on internal topics, have a separate metric.
    pub(crate) fn count_dropped(&self, topic: &Topic, reason: DropReason, deliveries: u64) {
        match sinew_topic::is_internal(topic.as_str()) {
            true => self.metrics.live_lost.inc_by(deliveries),
            false => self.metrics.dropped(reason).inc_by(deliveries),
        };
    }

    /// Counts a slice as dropped for `recipients` subscribers, in the metrics and in the publisher's result.
    pub(crate) fn drop_slice(&self, slice: &Slice, recipients: u64, reason: DropReason) {
        let deliveries = slice.messages() as u64 * recipients;
        self.count_dropped(&slice.run().topic, reason, deliveries);
        if let Some(ack) = slice.awaited() {
            ack.dropped(deliveries);
        }
    }

    /// The largest payload that the node makes for a reader of JSON. The publisher could not have sent more either.
    #[inline]
    pub(crate) fn json_payload(&self) -> usize {
        self.forwarding.limits.entry.payload
    }

    /// One of the [parts](Slice::json_parts) of a slice, for a reader of JSON. Fails with the message that it must miss.
    #[inline]
    pub(crate) fn as_json(&self, part: Slice) -> Result<Slice, Slice> {
        part.into_json(self.json_payload(), &self.budget)
    }

    /// The largest payload for a peer that has not said that it accepts large ones.
    #[inline]
    pub(crate) fn small_payload(&self) -> usize {
        self.forwarding.limits.entry.payload.min(MAX_PAYLOAD)
    }

    /// Whether less than half of the queue memory is free. Sent messages are then not kept for failover.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.budget.free() < self.budget.limit() / 2
    }

    /// A queue's current byte limit: at most `max`, and at most the free queue memory. Stalled subscribers thus shrink
    /// each other's queues and always leave memory for the rest (dynamic thresholds, Choudhury and Hahne 1998).
    ///
    /// The `arriving` bytes are already reserved and count as free here, so an empty queue takes any run that got
    /// memory.
    pub(crate) fn byte_limit(&self, max: usize, arriving: usize) -> usize {
        max.min(self.budget.free().saturating_add(arriving))
    }
}

/// The bookkeeping that every subscriber's queue needs, whatever its items are and however many patterns feed it.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The subscriber is scheduled in its connection's outgoing queue.
    pub(crate) scheduled: bool,
    /// Nothing is sent any more.
    pub(crate) closed: bool,
    /// A publisher's block timeout has passed. The queue drops its oldest messages until it has been emptied once.
    pub(crate) lagging: bool,
    /// Publishers to wake when there is room.
    pub(crate) waiters: Waiters,
    /// Memory of the queue's own tables, charged to the node's budget.
    reserved: Option<Reservation>,
    /// The largest run above [`LARGE_RUN`] since the queue was last empty.
    largest: usize,
}

impl Backlog {
    /// The queue's own byte limit: `max`, or room for a few large messages while it may hold one.
    #[inline]
    pub(crate) fn stretch(&mut self, max: usize, arriving: usize, queued: usize) -> usize {
        if arriving <= LARGE_RUN && self.largest == 0 {
            return max;
        }
        let earlier = if queued > 0 { self.largest } else { 0 };
        self.largest = earlier.max(if arriving > LARGE_RUN { arriving } else { 0 });
        max.max(self.largest.saturating_mul(LARGE_MESSAGES))
    }

    /// Charges the queue's own tables to the budget. Their size rarely changes, so most calls do nothing.
    pub(crate) fn charge(&mut self, bytes: usize, budget: &Arc<Budget>) {
        let charged = self.reserved.as_ref().map_or(0, Reservation::bytes);
        if bytes != charged {
            match &mut self.reserved {
                // If this fails, the charge is one resize too low, but the reduced byte limit stops further growth.
                Some(reservation) => _ = reservation.resize(bytes),
                none => *none = budget.try_reserve(bytes),
            }
        }
    }
}

/// A set of waiting publishers. All are woken together, in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    waiting: Vec<Arc<Notify>>,
    /// The addresses of the entries of `waiting`.
    known: HashSet<usize>,
}

impl Waiters {
    pub(crate) fn add(&mut self, waiter: &Arc<Notify>) {
        if self.known.insert(Arc::as_ptr(waiter).addr()) {
            self.waiting.push(Arc::clone(waiter));
        }
    }

    /// Removes the waiters. The caller wakes them after releasing its lock.
    #[must_use]
    pub(crate) fn take(&mut self) -> Vec<Arc<Notify>> {
        self.known.clear();
        std::mem::take(&mut self.waiting)
    }
}

#[inline]
pub(crate) fn wake_all(waiters: Vec<Arc<Notify>>) {
    for waiter in waiters {
        waiter.notify_one();
    }
}

/// Bytes queued or in flight, readable without the queue's lock. Queue groups choose the member with the lowest load.
#[derive(Debug, Default)]
pub(crate) struct Load(AtomicU64);

impl Load {
    /// The queue is full. Such a member is chosen after all that have room.
    pub(crate) const FULL: u64 = u64::MAX - 1;

    /// The client is not responding. Such a member is chosen last.
    pub(crate) const SILENT: u64 = u64::MAX;

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, load: u64) {
        self.0.store(load, Ordering::Relaxed);
    }
}

/// Counts the messages that one subscription has missed.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// Not yet sent to the client in a `Lagged` frame.
    unreported: u64,
    /// All missed messages since the subscription began.
    pub(crate) total: u64,
    /// When the last one was missed.
    pub(crate) last: Option<Instant>,
}

impl Lag {
    pub(crate) fn add(&mut self, messages: u64) {
        if messages > 0 {
            self.unreported = self.unreported.saturating_add(messages);
            self.total = self.total.saturating_add(messages);
            self.last = Some(clock::now());
        }
    }

    pub(crate) const fn has_unreported(&self) -> bool {
        self.unreported > 0
    }

    pub(crate) fn take_unreported(&mut self) -> u64 {
        std::mem::take(&mut self.unreported)
    }
}

/// How far a subscriber is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lagging {
    /// Messages queued.
    pub queued: usize,
    /// Messages that may be queued.
    pub capacity: usize,
    /// Entry bytes queued.
    pub queued_bytes: usize,
    /// Entry bytes that may be queued, unless memory is short.
    pub capacity_bytes: usize,
    /// Messages missed since it subscribed.
    pub missed: u64,
    /// When the last message was missed.
    pub last_missed: Option<Instant>,
}

impl Lagging {
    pub(crate) fn of<B: Batch, K: Eq + Hash>(queue: &Queue<B, K>, capacity_bytes: usize, missed: &Lag) -> Self {
        Self {
            queued: queue.messages(),
            capacity: queue.limits().messages,
            queued_bytes: queue.bytes(),
            capacity_bytes,
            missed: missed.total,
            last_missed: missed.last,
        }
    }
}
