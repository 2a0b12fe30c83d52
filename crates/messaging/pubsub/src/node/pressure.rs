//! The node's queue under pressure: partial pushes, waiting for room, timeouts and drops.

use std::sync::Arc;

use sinew_core::Batch;
use sinew_observe::DropReason;
use tokio::sync::Notify;

use super::Remote;
use crate::node_queue::Forwarded;
use crate::reach::{Listener, Recipients};
use crate::run::Slice;
use crate::subscriber::Load;

impl Remote {
    /// Queues as much of a share as fits. Returns the rest, for other members of the group.
    pub(crate) fn fill(self: &Arc<Self>, item: Forwarded) -> Option<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.backlog.closed || self.is_away() || state.hold_of(&item).is_some() {
            return Some(item);
        }
        let rest = self.fill_locked(state, item);
        self.after_push(guard);
        rest
    }

    /// Notifies `waiter` as soon as there is room for the share.
    pub(crate) fn await_room(&self, item: &Forwarded, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        if let Some(held) = state.hold_of(item) {
            held.waiters.add(waiter);
        } else if self.load.get() < Load::FULL && state.queue.fits_waiting(item) {
            drop(state);
            waiter.notify_one();
        } else {
            state.backlog.waiters.add(waiter);
        }
    }

    /// Queues any run as droppable, without waiting.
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

    /// Handles a run that has been blocked until its timeout. An acked run is dropped. Otherwise the queue starts
    /// lagging: it drops instead of blocking. If the publisher is on hold, only that publisher starts lagging.
    pub(crate) fn give_up(self: &Arc<Self>, item: Forwarded) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let gone = state.backlog.closed || self.is_away();
        let reason = if gone { DropReason::NodeGone } else { DropReason::BlockTimeout };
        if gone || item.slice.is_acked() {
            self.drop_locked(state, &item, reason);
        } else if let Some(held) = state.hold_of(&item) {
            held.lagging = true;
            self.drop_locked(state, &item, reason);
        } else {
            state.backlog.lagging = true;
            self.push_locked(state, item);
        }
        self.after_push(guard);
    }

    /// Counts messages that never entered the queue, and reports them to the node.
    pub(crate) fn miss(self: &Arc<Self>, item: &Forwarded, reason: DropReason) {
        let mut state = self.state.lock();
        self.drop_locked(&mut state, item, reason);
        self.after_push(state);
    }

    /// Counts messages that the node's subscribers miss while it is away.
    pub(crate) fn miss_away(&self, slice: &Slice, to: &Recipients) {
        let (topic, messages) = (&slice.run().topic, slice.messages() as u64);
        let mut state = self.state.lock();
        state.dropped += messages;
        self.shared.count_dropped(topic, DropReason::NodeAway, messages * to.expected());
        state.missed.add(messages, to);
    }

    /// Passes on that a listener on the node has missed messages that this one never had, such as those of another realm.
    pub(crate) fn missed_beyond(self: &Arc<Self>, listener: Listener, messages: Option<u64>) {
        let known = self.no_recipients().known;
        let mut state = self.state.lock();
        state.missed.add_for(listener, known, messages);
        self.after_push(state);
    }

    /// Counts the direct deliveries of a queued run as lost with the node.
    pub(crate) fn lost_with_node(&self, item: &Forwarded) {
        self.drop_locked(&mut self.state.lock(), &item.outside_of_groups(), DropReason::NodeGone);
    }
}
