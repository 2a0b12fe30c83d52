//! What is queued for another node, and what becomes of what finds no room.

use std::sync::Arc;

use sinew_core::Batch;
use sinew_observe::DropReason;
use tokio::sync::Notify;

use super::{Remote, State};
use crate::ack::Wants;
use crate::backlog::{self, Load};
use crate::hub::Shared;
use crate::recipients::{Forwarded, Recipients};
use crate::run::Slice;

impl Remote {
    /// Queues what there is room for and returns the rest, which the publisher holds until `waiter` is notified.
    ///
    /// Acknowledged runs wait, those for somebody who pushes back, shares of queue groups, and everything of a publisher
    /// that the node holds back; the others give up the oldest.
    pub(crate) fn offer(self: &Arc<Self>, item: Forwarded, waiter: &Arc<Notify>) -> Option<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.backlog.closed || (self.is_away() && !item.to.groups.as_groups().is_empty()) {
            // The publisher's plan is older: it finds out when it tries again, and gives shares of groups to others.
            drop(guard);
            waiter.notify_one();
            return Some(item);
        }
        if self.is_away() {
            self.drop_locked(state, &item, DropReason::NodeAway);
            return None;
        }
        if let Some(held) = state.held.get_mut(&*item.slice.run().origin) {
            if !held.lagging {
                held.waiters.add(waiter);
                return Some(item);
            }
            self.drop_locked(state, &item, DropReason::ForwardQueueFull);
            self.after_push(guard);
            return None;
        }
        let acked = is_acked(&item.slice);
        if !acked && (!item.to.waits || state.backlog.lagging) {
            self.push_locked(state, item);
            self.after_push(guard);
            return None;
        }
        self.fit_to_memory(state, item.bytes());
        let rest = state.queue.push_waiting(item).err();
        if rest.is_some() {
            state.backlog.waiters.add(waiter);
        }
        self.after_push(guard);
        rest
    }

    /// For shares of queue groups: queues what there is room for and returns the rest, which others may have room for.
    pub(crate) fn fill(self: &Arc<Self>, item: Forwarded) -> Option<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.backlog.closed || self.is_away() || state.held.contains_key(&*item.slice.run().origin) {
            return Some(item);
        }
        self.fit_to_memory(state, item.bytes());
        let rest = state.queue.push_waiting(item).err();
        self.after_push(guard);
        rest
    }

    /// Has `waiter` notified when there is room for a share of a queue group, which may be now.
    pub(crate) fn await_room(&self, item: &Forwarded, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        if let Some(held) = state.held.get_mut(&*item.slice.run().origin) {
            held.waiters.add(waiter);
        } else if self.load() < Load::FULL && state.queue.fits_waiting(item) {
            drop(state);
            waiter.notify_one();
        } else {
            state.backlog.waiters.add(waiter);
        }
    }

    /// Queues without waiting, whatever it is.
    pub(crate) fn push(self: &Arc<Self>, item: Forwarded) {
        let mut guard = self.state.lock();
        if guard.backlog.closed || self.is_away() {
            let reason = if guard.backlog.closed { DropReason::NodeGone } else { DropReason::NodeAway };
            self.drop_locked(&mut guard, &item, reason);
        } else {
            self.push_locked(&mut guard, item);
        }
        self.after_push(guard);
    }

    /// The publisher's patience is over. An acknowledged run is given up; else the queue lags from now on, or this
    /// publisher if it is the one held back.
    pub(crate) fn give_up(self: &Arc<Self>, item: Forwarded) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let gone = state.backlog.closed || self.is_away();
        let reason = if gone { DropReason::NodeGone } else { DropReason::BlockTimeout };
        if gone || is_acked(&item.slice) {
            self.drop_locked(state, &item, reason);
        } else if let Some(held) = state.held.get_mut(&*item.slice.run().origin) {
            held.lagging = true;
            self.drop_locked(state, &item, reason);
        } else {
            state.backlog.lagging = true;
            self.push_locked(state, item);
        }
        self.after_push(guard);
    }

    /// Counts messages that never came to the queue, and tells the node.
    pub(crate) fn miss(self: &Arc<Self>, item: &Forwarded, reason: DropReason) {
        let mut state = self.state.lock();
        self.drop_locked(&mut state, item, reason);
        self.after_push(state);
    }

    /// While it is away: a message that would be for subscribers there.
    pub(crate) fn miss_away(&self, slice: &Slice, to: &Recipients) {
        let (topic, messages) = (&slice.run().topic, slice.messages() as u64);
        let mut state = self.state.lock();
        state.dropped += messages;
        self.shared.count_dropped(topic, DropReason::NodeAway, messages * to.expected());
        state.missed.add(topic, messages, to);
    }

    /// Counts the part of a queued run that is lost with the node: that for subscriptions outside of queue groups.
    pub(crate) fn lost_with_node(&self, item: &Forwarded) {
        self.drop_locked(&mut self.state.lock(), &item.outside_of_groups(), DropReason::NodeGone);
    }

    fn push_locked(&self, state: &mut State, item: Forwarded) {
        self.fit_to_memory(state, item.bytes());
        let State { queue, missed, dropped, .. } = state;
        queue.push(item, |gone| {
            count_dropped(&self.shared, dropped, &gone, DropReason::ForwardQueueFull);
            missed.add(&gone.slice.run().topic, gone.messages() as u64, &gone.to);
        });
    }

    fn fit_to_memory(&self, state: &mut State, arriving: usize) {
        let limit = backlog::byte_limit(self.shared.forwarding.max_queue_bytes, arriving, &self.shared.budget);
        state.queue.set_byte_limit(limit);
    }

    /// Counts a drop, settles who waits for it, and notes it for the node unless that is gone.
    pub(super) fn drop_locked(&self, state: &mut State, item: &Forwarded, reason: DropReason) {
        count_dropped(&self.shared, &mut state.dropped, item, reason);
        if !state.backlog.closed {
            state.missed.add(&item.slice.run().topic, item.messages() as u64, &item.to);
        }
    }
}

pub(super) fn is_acked(slice: &Slice) -> bool {
    matches!(&slice.run().ack, Some(ack) if ack.wants() == Wants::Confirmed)
}

/// A drop has a reason, is counted for each delivery that was due, and reaches the publisher if it asked.
fn count_dropped(shared: &Shared, dropped: &mut u64, item: &Forwarded, reason: DropReason) {
    *dropped += item.messages() as u64;
    let expected = item.expected();
    shared.count_dropped(&item.slice.run().topic, reason, expected);
    if let Some(ack) = item.slice.awaited() {
        ack.dropped(expected);
    }
}
