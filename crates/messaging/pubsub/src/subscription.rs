//! A subscription as a subscriber: queueing runs for it, and writing them to its client.

pub(crate) mod absence;
pub(crate) mod access;
pub(crate) mod closing;
mod create;
mod local;
pub(crate) mod merge;
mod pressure;
mod replays;
pub(crate) mod spec;
mod thinning;
mod untaken;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use sinew_connection::{Outgoing, Source, WriteBatch, clock};
use sinew_core::{Batch, Overgranted, Queue, SendWindow};
use sinew_observe::DropReason;
use sinew_topic::{Pattern, Topic};
use sinew_wire::deliver::{DeliverHeader, Flags};
use sinew_wire::{Control, Features, Headers, Policy, encode_control};
use tokio::sync::Notify;

use crate::attention::throttle::Throttle;
use crate::client::ClientState;
use crate::confirm::Ack;
use crate::oversized;
use crate::retained::replay::Replay;
use crate::run::Slice;
use crate::shared_queue::SharedQueue;
use crate::shared_queue::item::Feed;
use crate::subscriber::{Backlog, Lag, Load, Shared, wake_all};
use crate::subscription::absence::MissedCounters;
use crate::subscription::spec::{Kind, SubscriptionSpec};
use crate::subscription::untaken::Untaken;
use crate::trace::trace_delivery;

/// Topic and `key` header. Policy `latest` keeps one message for each.
type LatestKey = (Topic, Box<[u8]>);

/// A client's subscription, with its queue and its credit window.
#[derive(Debug)]
pub struct Subscription {
    pub(crate) key: u64,
    /// The earliest version of this node's interest that can include this subscription. A node that has seen only older
    /// versions does not know about the subscription.
    pub(crate) since_version: u64,
    pub(crate) made: Instant,
    pub(crate) spec: SubscriptionSpec,
    /// The delivery worker that serves it. `None` for policy `block`, where the publisher's task queues the messages.
    pub(crate) worker: Option<u32>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: Arc<ClientState>,
    /// The client's shared queue, if it has one. The subscription's own queue then stays empty.
    feed: Option<(Arc<SharedQueue>, Arc<Feed>)>,
    /// Created with the first interval.
    throttle: OnceLock<Arc<Throttle<Slice>>>,
    /// The permit's generation when a denied topic was last recorded. The generation increases whenever the client's
    /// permissions change, and only the first denied topic of each generation is recorded.
    refused_generation: AtomicU64,
    /// For an inbox, the [`Owner`](spec::Owner) under which it is counted and announced.
    claimed: AtomicU64,
    load: Load,
    /// Whether this subscription is included in its queue group's count of silent members. `InterestFeed` keeps that
    /// count, and changes this flag under its lock.
    pub(crate) counted_silent: AtomicBool,
    /// Whether it is a [watcher](crate::facts::Fact::Watched). `InterestFeed` changes it under its lock too.
    pub(crate) watches: AtomicBool,
    /// Whether it is among the [roamers](crate::interest::roamers) of its pattern. `InterestFeed` changes that too.
    pub(crate) is_listed: AtomicBool,
    /// Its client was lost and may resume. See [`PubSub::suspend`](crate::PubSub::suspend).
    suspended: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queue: Queue<Slice, LatestKey>,
    /// Retained values that go before the queue: at most two replays for each shard.
    replays: Vec<Replay>,
    window: SendWindow,
    missed: Lag,
    /// A gap of unknown size has yet to be reported.
    has_gap: bool,
    backlog: Backlog,
    /// With the policy `block`, when the client last returned credit.
    read_at: Option<Instant>,
    /// Whether the outgoing queue counts this queue as non-empty.
    unsent: bool,
    /// For members of queue groups.
    untaken: Option<Box<Untaken>>,
    /// A group member whose client is not responding. Nothing is sent to it, so its messages can still fail over.
    silent: bool,
    ping: Ping,
    /// Messages sent or reported as missed. The client keeps the same count across its connections to this node.
    position: u64,
    /// The cached result of `needs_filter`: the permit's generation at the last check, and whether the permit denied
    /// any topic that the pattern matches.
    filter: (u64, bool),
    /// Set when it is suspended.
    absence: Option<Box<Suspension>>,
    /// Shared with its predecessors, if the client has resumed with it.
    newest: Option<Newest>,
}

/// The ping that a member of a queue group gets after a silence, instead of its next share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ping {
    None,
    Awaited,
    /// The next write needs no ping, however late its turn comes.
    Answered,
}

/// The last subscription with which a client has resumed. A slow publisher may still count a message for one whose
/// direct successor is gone already.
type Newest = Arc<Mutex<Weak<Subscription>>>;

#[derive(Debug, Default)]
struct Suspension {
    counts: MissedCounters,
    /// Set once the client has resumed.
    successor: Option<Newest>,
}

impl Subscription {
    /// Whether it answers no request.
    pub fn is_watcher(&self) -> bool {
        self.watches.load(Ordering::Relaxed)
    }

    pub(crate) fn may_answer(&self) -> bool {
        !self.is_watcher() && self.client.capture.get().is_none()
    }

    /// The client's number for it.
    pub const fn number(&self) -> u32 {
        self.spec.number
    }

    /// Its pattern.
    pub const fn pattern(&self) -> &Pattern {
        &self.spec.pattern
    }

    /// The queue group that it is a member of.
    pub const fn group(&self) -> Option<&Arc<str>> {
        self.spec.group.as_ref()
    }

    /// What the client has asked for.
    pub const fn spec(&self) -> &SubscriptionSpec {
        &self.spec
    }

    pub(crate) fn kind(&self) -> Kind<'_> {
        self.spec.kind(self.feed.is_some())
    }

    /// Whether it holds messages for each topic apart, as a leaf's backlog does.
    pub(crate) fn keeps_by_topic(&self) -> bool {
        self.spec.policy == Policy::Latest || !self.every().is_zero() || self.client.far_number() != 0
    }

    /// Its [`Load`] as a member of a queue group.
    pub(crate) fn load(&self) -> u64 {
        // The subscription's own load says whether it is closed or silent.
        self.load.get().max(self.feed.as_ref().map_or(0, |(queue, _)| queue.load.get()))
    }

    /// Queues slices without waiting. If the queue is full, its policy decides what to drop.
    pub(crate) fn push(self: &Arc<Self>, slices: impl IntoIterator<Item = Slice>) {
        if let Some((queue, feed)) = &self.feed {
            return slices.into_iter().for_each(|slice| queue.push(slice, feed));
        }
        let mut state = self.state.lock();
        for slice in slices {
            self.push_locked(&mut state, slice);
        }
        self.after_push(state);
    }

    /// Queues a slice, and returns any part that was not accepted. The publisher must keep that part and offer it again
    /// when `waiter` is notified.
    ///
    /// A part is returned in two cases. Either the queue is full and the publisher has to wait (at level acked or under
    /// policy `block`), or this subscription is a closed member of a queue group. Otherwise this behaves as
    /// [`Subscription::push`].
    pub(crate) fn offer(self: &Arc<Self>, slice: Slice, waiter: &Arc<Notify>) -> Option<Slice> {
        let acked = slice.is_acked();
        let mut state = self.state.lock();
        if state.backlog.closed && self.spec.group.is_some() {
            // The publisher's route is stale. Its retry gives the share to another member.
            drop(state);
            waiter.notify_one();
            return Some(slice);
        }
        let waits = acked || self.spec.policy == Policy::Block;
        if let Some((queue, feed)) = &self.feed {
            return queue.offer(slice, feed, waits, waiter);
        }
        if state.backlog.closed || state.backlog.lagging || !waits || self.spec.policy == Policy::Latest {
            self.push_locked(&mut state, slice);
            self.after_push(state);
            return None;
        }
        let rest = self.fill_locked(&mut state, slice);
        if rest.is_some() {
            state.backlog.waiters.add(waiter);
        }
        self.after_push(state);
        rest
    }

    #[inline]
    fn set_byte_limit(&self, state: &mut State, arriving: &Slice) {
        let max = state.backlog.stretch(self.shared.config.max_queue_bytes, arriving.bytes(), state.queue.bytes());
        state.queue.set_byte_limit(self.shared.byte_limit(max, arriving.bytes()));
    }

    fn fill_locked(&self, state: &mut State, slice: Slice) -> Option<Slice> {
        self.set_byte_limit(state, &slice);
        let messages = slice.messages();
        let ack = slice.reported().cloned();
        let rest = state.queue.push_or_return(slice).err();
        if let Some(ack) = ack {
            self.queued_for(&ack, (messages - rest.as_ref().map_or(0, Batch::messages)) as u64);
        }
        rest
    }

    fn push_locked(&self, state: &mut State, mut slice: Slice) {
        if state.backlog.closed {
            return self.miss_locked(state, &slice, DropReason::SubscriberGone);
        }
        self.set_byte_limit(state, &slice);
        let (ack, messages, mut refused) = (slice.reported().cloned(), slice.messages() as u64, 0);
        let State { queue, missed, .. } = state;
        let shared = &self.shared;
        let mut dropped = |slice: Slice, reason: sinew_core::DropReason| {
            let reason = match reason {
                sinew_core::DropReason::Conflated => DropReason::Conflated,
                _ => DropReason::QueueFull,
            };
            if matches!((&ack, &slice.run().ack), (Some(ours), Some(its)) if Arc::ptr_eq(ours, its)) {
                refused += slice.messages() as u64;
            }
            self.drop_queued(missed, slice, reason);
        };
        if self.spec.policy != Policy::Latest {
            let rest = queue.push(slice, dropped);
            debug_assert!(rest.is_ok(), "only Policy::Block returns a rest");
        } else if slice.run().any_headers || slice.is_mixed() {
            for (single, entry) in slice.singles() {
                let key = Headers::decode(entry.headers).ok().and_then(|headers| headers.get("key"));
                let key = (single.to_topic(), Box::from(key.unwrap_or_default()));
                queue.push_latest(key, single.unpinned(&shared.budget), &mut dropped);
            }
        } else {
            // Without headers all messages of a run have the same key.
            if messages > 1 {
                dropped(slice.split_front(messages as usize - 1), sinew_core::DropReason::Conflated);
            }
            let key = (slice.run().topic.clone(), Box::default());
            queue.push_latest(key, slice.unpinned(&shared.budget), dropped);
        }
        if let Some(ack) = ack {
            let refused = messages.min(refused);
            self.queued_for(&ack, messages - refused);
            ack.dropped(refused);
        }
    }

    /// Counts queued messages in the publisher's report: as delivered, or as unknown if the client is silent.
    fn queued_for(&self, ack: &Ack, messages: u64) {
        if self.client.is_silent() { ack.unknown(messages) } else { ack.delivered(messages) }
    }

    /// Tells the client that it missed messages. They were dropped and counted elsewhere, such as on another node.
    pub(crate) fn missed_elsewhere(self: &Arc<Self>, messages: u64) {
        let mut state = self.state.lock();
        self.add_missed(&mut state, messages);
        self.after_push(state);
    }

    /// Reports a gap of unknown size, if its client can take that.
    pub fn missed_some(self: &Arc<Self>) {
        match &self.feed {
            // What a stream lacks is counted on the publisher's node.
            Some(_) if self.client.capture.get().is_some() => {}
            Some((queue, feed)) => queue.missed_some(feed),
            None => {
                let mut state = self.state.lock();
                state.has_gap = self.client.features.contains(Features::UNCOUNTED_GAPS);
                self.after_push(state);
            }
        }
    }

    fn add_missed(&self, state: &mut State, messages: u64) {
        match &self.feed {
            Some((queue, feed)) => queue.missed(feed, messages),
            None => state.missed.add(messages),
        }
    }

    /// Counts messages that never entered the queue. The subscriber sees them in its next `Lagged`.
    fn miss_locked(&self, state: &mut State, slice: &Slice, reason: DropReason) {
        self.add_missed(state, slice.messages() as u64);
        self.shared.drop_slice(slice, 1, reason);
    }

    /// Counts messages that the queue dropped, in the metrics and for the subscriber's next `Lagged`. At level acked
    /// they also count as dropped in the publisher's result. At level fire this function leaves the result unchanged,
    /// because a message is counted there only once, when it is pushed.
    fn drop_queued(&self, missed: &mut Lag, slice: Slice, reason: DropReason) {
        missed.add(slice.messages() as u64);
        self.shared.drop_slice(&slice.requeued(), 1, reason);
    }

    /// Accepts credit for `bytes` of entries. Fails if the client returns more than it was sent.
    pub fn grant(self: &Arc<Self>, bytes: u64) -> Result<(), Overgranted> {
        let mut state = self.state.lock();
        state.window.grant(bytes)?;
        if self.spec.policy == Policy::Block {
            state.read_at = Some(clock::now());
        }
        if let Some(untaken) = &mut state.untaken {
            untaken.credit(bytes);
        }
        self.after_push(state);
        Ok(())
    }

    #[inline(always)]
    fn write_missed(&self, state: &mut State, batch: &mut WriteBatch) {
        if std::mem::take(&mut state.has_gap) {
            encode_control(&Control::Lagged { subscription: self.spec.number, missed: 0 }, batch.head());
        }
        if state.missed.has_unreported() {
            let missed = state.missed.take_unreported();
            state.position = state.position.wrapping_add(missed);
            encode_control(&Control::Lagged { subscription: self.spec.number, missed }, batch.head());
        }
    }

    /// Returns the number of messages written.
    #[inline(always)]
    fn write_slice(&self, state: &mut State, slice: Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let messages = slice.messages() as u64;
        state.window.spend(slice.bytes());
        if slice.run().any_headers {
            trace_delivery(&slice, &self.shared.metrics.spans);
        }
        let token = self.encode(&slice, now, batch);
        if let Some(untaken) = &mut state.untaken {
            untaken.push(slice, token);
            if self.shared.is_memory_short() {
                // `untaken` keeps sent shares for failover. Free its two oldest for each one added, so that it shrinks.
                untaken.forget();
                untaken.forget();
            }
        }
        messages
    }

    /// Writes a deliver frame. Returns the token that the client must confirm, or 0 for none.
    #[inline(always)]
    fn encode(&self, slice: &Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let run = slice.run();
        let ack = self.client.token_for(slice, now).unwrap_or(0);
        let packed = slice.packed().filter(|_| self.client.features.contains(Features::LZ4));
        let mut flags = Flags::default();
        if run.retained {
            flags = flags.with(Flags::RETAINED);
        }
        if packed.is_some() {
            flags = flags.with(Flags::PACKED);
        }
        let header = DeliverHeader {
            flags,
            topic: slice.topic_field(),
            messages: slice.messages() as u32,
            first_seq: slice.first_seq(),
            subscription: self.spec.number,
            entries_len: slice.bytes() as u32,
            ack,
            instance: run.origin.instance,
            publisher: run.origin.peer,
        };
        let len = packed.map_or_else(|| slice.bytes(), Bytes::len);
        let has_expiry =
            self.client.features.contains(Features::VIEWS) && slice.write_expiry(self.client.features, now, batch);

        // Shares keep separate frames, because they fail over one by one. An expiry holds for its whole frame.
        if has_expiry || self.spec.group.is_some() {
            header.encode(len, batch.head());
        } else {
            batch.run_head(&header, len);
        }
        slice.write_body(packed, batch);
        ack
    }

    /// Schedules the subscription in the outgoing queue if it has something to send and the credit for it.
    fn after_push(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.backlog.closed {
            return self.report_to_successor(state);
        }
        self.update_accounting(&mut state);
        let schedule = state.has_work() && !state.backlog.scheduled;
        state.backlog.scheduled |= schedule;
        drop(state);
        if schedule {
            self.client.outgoing.schedule(Arc::<Self>::clone(self));
        }
    }

    /// Unlocks the queue after messages have left it, and wakes the publishers that wait for room.
    #[inline]
    fn after_pop(&self, mut state: MutexGuard<'_, State>) {
        self.update_accounting(&mut state);
        let waiters = state.backlog.waiters.take();
        drop(state);
        wake_all(waiters);
    }

    /// Updates the charged memory, the outgoing queue's count and the load, after the queue has changed.
    fn update_accounting(&self, state: &mut State) {
        let untaken = state.untaken.as_ref().map_or(0, |untaken| untaken.memory());
        state.backlog.charge(state.queue.memory() + untaken, &self.shared.budget);
        if state.unsent == state.queue.is_empty() {
            state.unsent = !state.unsent;
            self.client.outgoing.count_unsent(state.unsent);
        }
        // Only queue groups read the load.
        if self.spec.group.is_some() {
            self.load.set(match state.backlog.closed || !state.queue.has_room() {
                _ if state.silent => Load::SILENT,
                true => Load::FULL,
                false => state.queue.bytes() as u64 + state.window.outstanding(),
            });
        }
    }
}

impl State {
    fn has_work(&self) -> bool {
        let has_messages = !self.queue.is_empty() || !self.replays.is_empty();
        let has_losses = self.has_gap || self.missed.has_unreported();
        !self.backlog.closed && (has_losses || (has_messages && self.window.available() > 0 && !self.is_paused()))
    }

    fn is_paused(&self) -> bool {
        self.silent || self.ping == Ping::Awaited
    }
}

impl Source for Subscription {
    fn write(&self, _: &Outgoing, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let mut state = self.state.lock();
        let until = batch.gathered() + max_bytes;
        let needs_filter = self.needs_filter(&mut state);
        if self.spec.group.is_some() {
            self.ping_if_in_doubt(&mut state, now, batch);
        }
        let mut sent = 0;
        let mut oldest = None;
        while !state.backlog.closed {
            self.write_missed(&mut state, batch);
            let room = until.saturating_sub(batch.gathered());
            let allowed = usize::try_from(state.window.available()).unwrap_or(0).min(room);
            if allowed == 0 || state.is_paused() {
                break;
            }
            let next = match state.replays.is_empty() {
                true if needs_filter => self.pop_checked(&mut state, allowed),
                true => state.queue.pop(allowed).map(|slice| (true, slice)),
                false => {
                    let value = self.next_retained(&mut state, now, batch);
                    value.map(|value| (!needs_filter || self.may_receive(value.first_topic()), value))
                }
            };
            let Some((may_receive, slice)) = next else { break };
            if !may_receive {
                // No `Lagged`: the client must not learn of these messages.
                self.shared.drop_slice(&slice.requeued(), 1, DropReason::Denied);
                continue;
            }
            if slice.is_expired(now) {
                self.drop_queued(&mut state.missed, slice, DropReason::Expired);
                continue;
            }
            oldest.get_or_insert(slice.run().received);
            let must_split = slice.is_mixed() && !self.client.features.contains(Features::MIXED_RUNS);
            sent += match must_split || oversized::is_any(&slice, self.client.features, &self.shared) {
                _ if slice.run().any_headers
                    && !self.client.features.contains(Features::ARRAYS)
                    && slice.has_arrays() =>
                {
                    self.write_as_json(&mut state, slice, now, batch)
                }
                true => self.write_adapted(&mut state, &slice, now, batch),
                false => self.write_slice(&mut state, slice, now, batch),
            };
        }
        state.position = state.position.wrapping_add(sent);
        if state.queue.is_empty() {
            state.backlog.lagging = false;
        }
        state.backlog.scheduled = state.has_work();
        let again = state.backlog.scheduled;
        self.after_pop(state);
        if let Some(received) = oldest {
            self.shared.metrics.delivered.inc_by(sent);
            self.shared.metrics.deliver_seconds.observe(now.saturating_duration_since(received), sent);
        }
        again
    }
}
