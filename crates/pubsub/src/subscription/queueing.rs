//! What comes into the queue of a subscription, and what becomes of what does not.

use std::sync::Arc;

use sinew_core::{self as flow, Batch};
use sinew_observe::DropReason;
use sinew_wire::{Headers, Policy};
use tokio::sync::Notify;

use super::{State, Subscription};
use crate::ack::{Ack, Wants};
use crate::backlog::{self, Load};
use crate::hub::Shared;
use crate::lag::Lag;
use crate::run::Slice;

impl Subscription {
    /// Queues what there is room for under the policy; the policy decides about the rest. Never waits.
    pub(crate) fn push(self: &Arc<Self>, slices: impl IntoIterator<Item = Slice>) {
        let mut state = self.state.lock();
        for slice in slices {
            self.push_locked(&mut state, slice);
        }
        self.after_push(state);
    }

    /// Queues what there is room for and returns the rest, which the publisher holds until `waiter` is notified.
    ///
    /// Only acknowledged runs and policy `block` wait, and what is for a member that has left its queue group; everything else
    /// goes by [`Subscription::push`].
    pub(crate) fn offer(self: &Arc<Self>, slice: Slice, waiter: &Arc<Notify>) -> Option<Slice> {
        let acked = matches!(&slice.run().ack, Some(ack) if ack.wants() == Wants::Confirmed);
        let mut state = self.state.lock();
        if state.backlog.closed && self.spec.group.is_some() {
            // The publisher's plan is older: it finds out when it tries again, and gives the share to another member.
            drop(state);
            waiter.notify_one();
            return Some(slice);
        }
        let waits = acked || self.spec.policy == Policy::Block;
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

    /// For a share of its queue group: queues what there is room for and returns the rest, which others may have room for.
    pub(crate) fn fill(self: &Arc<Self>, share: Slice) -> Option<Slice> {
        let mut state = self.state.lock();
        if state.backlog.closed {
            return Some(share);
        }
        let rest = if self.spec.policy == Policy::Latest {
            self.push_locked(&mut state, share);
            None
        } else {
            self.fill_locked(&mut state, share)
        };
        self.after_push(state);
        rest
    }

    fn fill_locked(&self, state: &mut State, slice: Slice) -> Option<Slice> {
        self.fit_to_memory(state, slice.bytes());
        let messages = slice.messages();
        let ack = slice.reported().cloned();
        let rest = state.queue.push_or_return(slice).err();
        if let Some(ack) = ack {
            self.queued_for(&ack, (messages - rest.as_ref().map_or(0, Batch::messages)) as u64);
        }
        rest
    }

    /// Tells who asked that so many messages are queued. Of a client that does not answer nobody knows whether it will get them.
    fn queued_for(&self, ack: &Ack, messages: u64) {
        if self.outbox.is_silent() { ack.unknown(messages) } else { ack.delivered(messages) }
    }

    /// Has `waiter` notified when there is room for a share, which may be now.
    pub(crate) fn await_room(&self, share: &Slice, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        if self.load() < Load::FULL && state.queue.fits(share) {
            drop(state);
            waiter.notify_one();
        } else {
            state.backlog.waiters.add(waiter);
        }
    }

    /// The publisher's patience is over. An acknowledged run is given up; else the queue lags from now on.
    pub(crate) fn give_up(self: &Arc<Self>, slice: Slice) {
        let mut state = self.state.lock();
        if matches!(&slice.run().ack, Some(ack) if ack.wants() == Wants::Confirmed) {
            self.drop_locked(&mut state, &slice, DropReason::BlockTimeout);
        } else {
            state.backlog.lagging = true;
            self.push_locked(&mut state, slice);
        }
        self.after_push(state);
    }

    /// Another node has dropped so many messages for this one, and counted them: the subscriber learns of it.
    pub(crate) fn missed_elsewhere(self: &Arc<Self>, messages: u64) {
        let mut state = self.state.lock();
        state.missed.add(messages);
        self.after_push(state);
    }

    /// Counts messages that never came to the queue.
    pub(crate) fn miss(self: &Arc<Self>, slice: &Slice, reason: DropReason) {
        let mut state = self.state.lock();
        count_unqueued(&self.shared, &mut state.missed, slice, reason);
        self.after_push(state);
    }

    fn push_locked(&self, state: &mut State, mut slice: Slice) {
        if state.backlog.closed {
            return count_unqueued(&self.shared, &mut state.missed, &slice, DropReason::SubscriberGone);
        }
        self.fit_to_memory(state, slice.bytes());
        let (ack, messages, mut refused) = (slice.reported().cloned(), slice.messages() as u64, 0);
        let State { queue, missed, .. } = state;
        let shared = &self.shared;
        let mut dropped = |slice: Slice, reason: flow::DropReason| {
            let reason = match reason {
                flow::DropReason::Conflated => DropReason::Conflated,
                _ => DropReason::QueueFull,
            };
            if same(&ack, &slice.run().ack) {
                refused += slice.messages() as u64;
            }
            count_dropped(shared, missed, &slice, reason);
        };
        if self.spec.policy != Policy::Latest {
            let rest = queue.push(slice, dropped);
            debug_assert!(rest.is_ok(), "only flow's own block policy returns a rest");
        } else if slice.run().any_headers {
            for (single, entry) in slice.singles() {
                let key = Headers::decode(entry.headers).ok().and_then(|headers| headers.get("key"));
                let key = (single.run().topic.clone(), Box::from(key.unwrap_or_default()));
                queue.push_latest(key, single.unpinned(&shared.budget), &mut dropped);
            }
        } else {
            // Without headers all messages of a run have the same key.
            if messages > 1 {
                dropped(slice.split_front(messages as usize - 1), flow::DropReason::Conflated);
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

    fn fit_to_memory(&self, state: &mut State, arriving: usize) {
        let limit = backlog::byte_limit(self.shared.config.max_queue_bytes, arriving, &self.shared.budget);
        state.queue.set_byte_limit(limit);
    }

    pub(super) fn drop_locked(&self, state: &mut State, slice: &Slice, reason: DropReason) {
        count_dropped(&self.shared, &mut state.missed, slice, reason);
    }
}

/// Whether two runs have one account.
fn same(ack: &Option<Arc<Ack>>, other: &Option<Arc<Ack>>) -> bool {
    matches!((ack, other), (Some(ack), Some(other)) if Arc::ptr_eq(ack, other))
}

/// As [`count_dropped`], for what never came to a queue: also who only wants to know that learns of it.
pub(crate) fn count_unqueued(shared: &Shared, missed: &mut Lag, slice: &Slice, reason: DropReason) {
    count_dropped(shared, missed, slice, reason);
    if let Some(ack) = slice.reported() {
        ack.dropped(slice.messages() as u64);
    }
}

/// A drop has a reason, reaches the subscriber as part of its next `Lagged`, and the publisher if it waits for confirmation.
fn count_dropped(shared: &Shared, missed: &mut Lag, slice: &Slice, reason: DropReason) {
    let n = slice.messages() as u64;
    missed.add(n);
    shared.count_dropped(&slice.run().topic, reason, n);
    if let Some(ack) = &slice.run().ack
        && ack.wants() == Wants::Confirmed
    {
        ack.dropped(n);
    }
}
