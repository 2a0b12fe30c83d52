//! One queue that several subscriptions feed, with the answers to its client in their place.

pub(crate) mod item;
mod levels;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use hashbrown::HashSet;
use parking_lot::{Mutex, MutexGuard};
use sinew_access::{Permit, Verb};
use sinew_core::session::UNCOUNTED;
use sinew_core::{Batch, Limits, Policy, Queue};
use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::PublishResult;
use tokio::sync::Notify;

use crate::confirm::SessionResults;
use crate::retained::replay::Replay;
use crate::run::Slice;
use crate::shared_queue::item::{Feed, Gaps, Item, Popped, Queued};
use crate::shared_queue::levels::Levels;
use crate::subscriber::{Backlog, Lagging, Load, Shared, wake_all};
use crate::verdict::LastVerdict;

/// When it is full, it drops its oldest messages, of whichever subscription. It never drops answers.
/// The queue of an MQTT session drops by [level](Levels) first.
#[derive(Debug)]
pub(crate) struct SharedQueue {
    /// Unique on this node. It selects one delivery worker for all of the queue's subscriptions.
    pub(crate) key: u64,
    pub(crate) load: Load,
    /// Notified when the queue is no longer empty.
    pub(crate) ready: Notify,
    /// The last pop came to the end of a page of retained values. The reader lets other tasks run, and pops again.
    is_searching: AtomicBool,
    /// It has dropped a message because it was full.
    pub(crate) has_overflowed: AtomicBool,
    /// Unless this is set, the reader gets arrays as JSON.
    pub(crate) reads_arrays: AtomicBool,
    pub(crate) shared: Arc<Shared>,
    state: Mutex<State>,
    /// Has its own lock, because a result may be settled under the lock of this or any other queue.
    results: Mutex<VecDeque<PublishResult>>,
}

#[derive(Debug)]
struct State {
    queue: Queue<Item>,
    max_bytes: usize,
    last_serial: u64,
    /// The serial of the item before each barrier, and its token.
    barriers: VecDeque<(u64, u64)>,
    /// Retained values that were too many to queue, each with the serial that gives its place.
    replays: VecDeque<(u64, Arc<Feed>, Replay)>,
    gaps: Gaps,
    /// `scheduled` means that the reader will pop again without being woken.
    backlog: Backlog,
    blocks_reported: bool,
    /// Only for an MQTT session.
    levels: Option<Levels>,
    allowed: LastVerdict,
    /// When the reader last took messages.
    last_taken: Option<Instant>,
}

impl SharedQueue {
    pub(crate) fn new(key: u64, limits: Limits, shared: Arc<Shared>) -> Self {
        let state = State {
            queue: Queue::new(limits, Policy::DropOldest),
            max_bytes: limits.bytes,
            last_serial: 0,
            barriers: VecDeque::new(),
            replays: VecDeque::new(),
            gaps: Gaps::default(),
            backlog: Backlog::default(),
            blocks_reported: false,
            levels: None,
            allowed: LastVerdict::default(),
            last_taken: None,
        };
        Self {
            key,
            load: Load::default(),
            ready: Notify::new(),
            is_searching: AtomicBool::new(false),
            has_overflowed: AtomicBool::new(false),
            reads_arrays: AtomicBool::new(false),
            shared,
            state: Mutex::new(state),
            results: Mutex::default(),
        }
    }

    /// Queues a slice without waiting.
    pub(crate) fn push(&self, slice: Slice, feed: &Arc<Feed>) {
        let mut state = self.state.lock();
        self.push_locked(&mut state, slice, feed);
        self.after_push(state);
    }

    /// Queues retained values, or their replay if they are too many. Without room for that, reports a gap.
    pub(crate) fn begin_with(&self, mut replay: Replay, feed: &Arc<Feed>, now: Instant) {
        let mut state = self.state.lock();
        if let Some(values) = replay.take_if_fits(&state.queue, state.max_bytes, &self.shared.budget, now) {
            values.into_iter().for_each(|value| self.push_locked(&mut state, value, feed));
        } else if !state.backlog.closed
            && state.replays.len() * Replay::MEMORY < self.shared.byte_limit(state.max_bytes, 0)
        {
            state.last_serial += 1;
            let serial = state.last_serial;
            state.replays.push_back((serial, Arc::clone(feed), replay));
        } else {
            state.gaps.add(feed, 1);
            self.shared.metrics.dropped(DropReason::QueueFull).inc();
        }
        self.after_push(state);
    }

    /// Ends the first replays, for as long as they belong to a subscription that `has_ended`.
    pub(crate) fn end_replays(&self, has_ended: impl Fn(u32) -> bool) {
        let mut state = self.state.lock();
        while state.replays.front().is_some_and(|(_, feed, _)| feed.numbers.iter().copied().all(&has_ended)) {
            state.replays.pop_front();
        }
        self.after_pop(state);
    }

    pub(crate) fn is_searching(&self) -> bool {
        self.is_searching.load(Relaxed)
    }

    /// Queues a slice. If it `waits` for room, returns the part that does not fit and notifies `waiter` later.
    pub(crate) fn offer(&self, slice: Slice, feed: &Arc<Feed>, waits: bool, waiter: &Arc<Notify>) -> Option<Slice> {
        let mut state = self.state.lock();
        let waits = waits || (state.blocks_reported && slice.run().ack.is_some());
        let mut rest = None;
        if waits && !state.backlog.lagging && !state.backlog.closed {
            rest = self.fill_locked(&mut state, slice, feed).inspect(|_| state.backlog.waiters.add(waiter));
        } else {
            self.push_locked(&mut state, slice, feed);
        }
        self.after_push(state);
        rest
    }

    /// Queues as much as fits, and returns the rest.
    pub(crate) fn fill(&self, slice: Slice, feed: &Arc<Feed>) -> Option<Slice> {
        let mut state = self.state.lock();
        let rest = if state.backlog.closed { Some(slice) } else { self.fill_locked(&mut state, slice, feed) };
        self.after_push(state);
        rest
    }

    /// Notifies `waiter` as soon as there is room for the share.
    pub(crate) fn await_room(&self, share: &Slice, feed: &Arc<Feed>, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        let item = state.item(share.clone(), feed, &self.shared);
        match self.load.get() < Load::FULL && state.queue.fits(&item) {
            true => waiter.notify_one(),
            false => state.backlog.waiters.add(waiter),
        }
    }

    /// Stops blocking publishers until the queue has been emptied once.
    pub(crate) fn start_lagging(&self) {
        self.state.lock().backlog.lagging = true;
    }

    fn fill_locked(&self, state: &mut State, slice: Slice, feed: &Arc<Feed>) -> Option<Slice> {
        let item = state.item(slice, feed, &self.shared);
        let (ack, messages) = (item.slice.reported().filter(|_| !item.awaits_reader).cloned(), item.messages());
        self.admit(state, &item, false);

        let rest = state.queue.push_or_return(item).err().map(|rest| rest.slice);
        if let Some(ack) = ack {
            ack.delivered((messages - rest.as_ref().map_or(0, Batch::messages)) as u64);
        }
        rest
    }

    fn push_locked(&self, state: &mut State, slice: Slice, feed: &Arc<Feed>) {
        if state.backlog.closed {
            return self.shared.drop_slice(&slice, 1, DropReason::SubscriberGone);
        }
        let item = state.item(slice, feed, &self.shared);
        if !self.admit(state, &item, true) {
            state.gaps.add(feed, item.messages() as u64);
            return self.shared.drop_slice(&item.slice, 1, DropReason::QueueFull);
        }

        let ack = item.slice.reported().filter(|_| !item.awaits_reader).cloned();
        let (messages, mut refused) = (item.messages() as u64, 0);
        let State { queue, gaps, last_serial, .. } = state;
        let rest = queue.push(item, |gone, _| {
            refused += if gone.serial == *last_serial { gone.messages() as u64 } else { 0 };
            self.drop_queued(gaps, gone, DropReason::QueueFull);
            if !self.has_overflowed.swap(true, Relaxed) {
                self.ready.notify_one();
            }
        });
        debug_assert!(rest.is_ok(), "only Policy::Block returns a rest");
        if let Some(ack) = ack {
            ack.delivered(messages - refused);
            ack.dropped(refused);
        }
    }

    /// See [`Levels::admit`].
    #[inline]
    fn admit(&self, state: &mut State, item: &Item, cannot_wait: bool) -> bool {
        let State { queue, gaps, levels: Some(levels), .. } = state else { return true };
        levels.admit(queue, item, cannot_wait, |gone| self.drop_queued(gaps, gone, DropReason::QueueFull))
    }

    fn drop_queued(&self, gaps: &mut Gaps, item: Item, reason: DropReason) {
        gaps.add(&item.feed, item.messages() as u64);
        self.shared.drop_slice(&item.into_slice(), 1, reason);
    }

    /// Reports messages that were dropped before they reached the queue.
    pub(crate) fn missed(&self, feed: &Feed, messages: u64) {
        let mut state = self.state.lock();
        state.gaps.add(feed, messages);
        self.after_push(state);
    }

    /// Reports a gap of unknown size.
    pub(crate) fn missed_some(&self, feed: &Feed) {
        let mut state = self.state.lock();
        state.gaps.uncounted.extend(feed.numbers.iter().copied());
        self.after_push(state);
    }

    pub(crate) fn barrier(&self, token: u64) {
        let mut state = self.state.lock();
        let after = state.last_serial;
        state.barriers.push_back((after, token));
        self.after_push(state);
    }

    /// Takes the next item, with one topic unless the reader `reads_lists`.
    pub(crate) fn pop(&self, max: Limits, reads_lists: bool, permit: &Permit, now: Instant) -> Option<Popped> {
        if let Some(result) = self.results.lock().pop_front() {
            return Some(Queued::Published(result).into());
        }
        let mut state = self.state.lock();
        let queued = (state.queue.messages(), state.replays.len());
        self.is_searching.store(false, Relaxed);
        let item = self.next(&mut state, max, reads_lists, permit, now);
        state.backlog.scheduled = item.is_some();
        if (state.queue.messages(), state.replays.len()) != queued {
            state.last_taken = Some(now);
            self.after_pop(state);
        }
        item
    }

    #[cold]
    fn next_retained(&self, state: &mut State, now: Instant) -> Option<Item> {
        let (serial, feed, replay) = state.replays.front_mut()?;
        let value = replay.next(&self.shared.budget, now);
        let item = value.map(|slice| Item { slice, feed: Arc::clone(feed), serial: *serial, awaits_reader: false });
        if replay.is_done() {
            state.replays.pop_front();
        }
        self.is_searching.store(item.is_none(), Relaxed);
        item
    }

    fn next(&self, state: &mut State, max: Limits, reads_lists: bool, permit: &Permit, now: Instant) -> Option<Popped> {
        let reads_arrays = self.reads_arrays.load(Relaxed);
        loop {
            if let Some(subscription) = state.gaps.uncounted.pop_first() {
                return Some(Queued::Gap { subscription, missed: UNCOUNTED }.into());
            }
            if let Some((subscription, missed)) = state.gaps.unreported.pop_first() {
                return Some(Queued::Gap { subscription, missed }.into());
            }
            let front = state.queue.iter().next();
            let replay = state.replays.front().map(|(serial, ..)| *serial);
            let replay = replay.filter(|serial| front.is_none_or(|item| item.serial > *serial));
            let first = replay.or_else(|| front.map(|item| item.serial));
            if state.barriers.front().is_some_and(|(after, _)| first.is_none_or(|serial| serial > *after)) {
                return state.barriers.pop_front().map(|(_, token)| Queued::Barrier(token).into());
            }
            if max.messages == 0 {
                return None;
            }
            let mut verdict = None;
            let mut item = if replay.is_some() {
                self.next_retained(state, now)?
            } else {
                let front = &front?.slice;
                let messages = if reads_lists { max.messages } else { max.messages.min(front.on_first_topic()) };
                let bytes = match front.messages() > messages {
                    true => max.bytes.min(sinew_wire::entry::prefix_len(front.block(), messages)),
                    false => max.bytes,
                };
                let bytes = if reads_arrays { bytes } else { bytes.min(front.json_part_len()) };
                verdict = front.is_mixed().then(|| match permit.is_unrestricted() {
                    true => (true, bytes),
                    false => front.first_verdict(bytes, |topic| permit.may(Verb::Subscribe, topic)),
                });
                state.queue.pop(verdict.map_or(bytes, |(_, bytes)| bytes))?
            };
            if !reads_lists && item.slice.is_mixed() {
                item.slice = item.slice.copied(&self.shared.budget);
            }

            if !verdict.map_or_else(|| state.may_receive(&item, permit), |(is_allowed, _)| is_allowed) {
                self.shared.drop_slice(&item.into_slice(), 1, DropReason::Denied);
            } else if item.slice.is_expired(now) {
                self.drop_queued(&mut state.gaps, item, DropReason::Expired);
            } else {
                let slice = match if reads_arrays { Ok(item.slice) } else { self.shared.as_json(item.slice) } {
                    Ok(slice) => slice,
                    Err(slice) => {
                        self.drop_queued(&mut state.gaps, Item { slice, ..item }, DropReason::NoJsonForm);
                        continue;
                    }
                };
                let subscriptions = Arc::clone(&item.feed.numbers);
                let queued = Queued::Messages { slice, subscriptions, confirm: None };
                return Some(Popped { queued, awaits_reader: item.awaits_reader });
            }
        }
    }

    /// Refuses further messages, and returns the queued ones.
    pub(crate) fn close(&self) -> impl Iterator<Item = Item> + use<> {
        let mut state = self.state.lock();
        state.backlog.closed = true;
        state.replays.clear();
        let left = state.queue.drain();
        self.after_pop(state);
        left
    }

    /// The topics of a feed's queued messages.
    pub(crate) fn topics(&self, feed: &Arc<Feed>) -> HashSet<Topic> {
        let state = self.state.lock();
        let own = state.queue.iter().filter(|item| Arc::ptr_eq(&item.feed, feed));
        own.flat_map(|item| item.slice.clone().split_topics()).map(|part| part.to_topic()).collect()
    }

    /// Removes the queued shares of a member of a queue group, on the topics that are `wanted`.
    pub(crate) fn take_back(&self, feed: &Arc<Feed>, wanted: impl Fn(&str) -> bool) -> Vec<Slice> {
        let mut state = self.state.lock();
        let (limits, mut left) = (state.queue.limits(), Vec::new());
        state.queue.set_limits(Limits { messages: usize::MAX, bytes: usize::MAX });
        for item in state.queue.drain() {
            if !Arc::ptr_eq(&item.feed, feed) {
                _ = state.queue.push_or_return(item);
                continue;
            }
            for slice in item.slice.split_topics() {
                let part = Item { slice, feed: Arc::clone(feed), ..item };
                match wanted(part.slice.first_topic()) {
                    true => left.push(part.into_slice()),
                    false => _ = state.queue.push_or_return(part),
                }
            }
        }
        state.queue.set_limits(limits);
        self.after_pop(state);
        left
    }

    pub(crate) fn serve_mqtt(&self) {
        self.state.lock().levels.get_or_insert_default();
    }

    pub(crate) fn block_reported(&self, on: bool) {
        let mut state = self.state.lock();
        state.blocks_reported = on;
        self.after_pop(state);
    }

    /// Barriers and results that wait to be taken.
    pub(crate) fn answers(&self) -> usize {
        let results = self.results.lock().len();
        results + self.state.lock().barriers.len()
    }

    pub(crate) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.queue.is_empty() && state.gaps.unreported.is_empty() && state.gaps.uncounted.is_empty()
    }

    pub(crate) fn last_taken(&self) -> Option<Instant> {
        self.state.lock().last_taken
    }

    pub(crate) fn lagging(&self) -> Lagging {
        let state = self.state.lock();
        Lagging::of(&state.queue, state.max_bytes, &state.gaps.all)
    }

    fn after_push(&self, mut state: MutexGuard<'_, State>) {
        self.update_accounting(&mut state);
        let was_scheduled = std::mem::replace(&mut state.backlog.scheduled, true);
        drop(state);
        if !was_scheduled {
            self.ready.notify_one();
        }
    }

    fn after_pop(&self, mut state: MutexGuard<'_, State>) {
        state.backlog.lagging &= !state.queue.is_empty();
        self.update_accounting(&mut state);
        let waiters = state.backlog.waiters.take();
        drop(state);
        wake_all(waiters);
    }

    fn update_accounting(&self, state: &mut State) {
        state.backlog.charge(state.queue.memory() + state.replays.len() * Replay::MEMORY, &self.shared.budget);
        let is_full = state.backlog.closed || !state.queue.has_room();
        // Rounded down, because a short queue says nothing about a client without credit: it may hold other
        // subscriptions' messages, and is about to be written. Members of a group with short queues take turns.
        const STEP: u64 = 256 << 10;
        self.load.set(if is_full { Load::FULL } else { state.queue.bytes() as u64 / STEP * STEP });
    }
}

impl SessionResults for SharedQueue {
    fn push_result(&self, result: PublishResult) {
        self.results.lock().push_back(result);
        self.ready.notify_one();
    }
}

impl State {
    /// Numbers an arriving slice, and adapts the byte limit to the free memory.
    fn item(&mut self, slice: Slice, feed: &Arc<Feed>, shared: &Shared) -> Item {
        let max = self.backlog.stretch(self.max_bytes, slice.bytes(), self.queue.bytes());
        self.queue.set_byte_limit(shared.byte_limit(max, slice.bytes()));
        self.last_serial += 1;

        let is_offline = self.levels.is_some() && !self.blocks_reported;
        let awaits_reader = is_offline && slice.run().reaches_offline && slice.reported().is_some();
        Item { slice, feed: Arc::clone(feed), serial: self.last_serial, awaits_reader }
    }

    /// The permissions may have changed since the item was routed.
    fn may_receive(&mut self, item: &Item, permit: &Permit) -> bool {
        let (topic, generation) = (&item.slice.run().topic, permit.generation());
        if permit.is_unrestricted() || !item.feed.is_checked || self.allowed.covers(topic, generation) {
            return true;
        }
        let allowed = permit.may(Verb::Subscribe, topic.as_str());
        if allowed {
            self.allowed.set(topic, generation);
        }
        allowed
    }
}
