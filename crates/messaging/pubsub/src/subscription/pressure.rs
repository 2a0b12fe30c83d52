//! A subscription's queue under pressure: partial pushes, waiting for room, timeouts and drops.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::WriteBatch;
use sinew_observe::DropReason;
use sinew_wire::Policy;
use tokio::sync::Notify;

use super::{State, Subscription};
use crate::oversized;
use crate::run::Slice;
use crate::subscriber::Load;

impl Subscription {
    /// Queues as much of a share as fits. Returns the rest, for other members of the group.
    pub(crate) fn fill(self: &Arc<Self>, share: Slice) -> Option<Slice> {
        let mut state = self.state.lock();
        if state.backlog.closed {
            return Some(share);
        }
        if let Some((queue, feed)) = &self.feed {
            return queue.fill(share, feed);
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

    /// Notifies `waiter` as soon as there is room for the share.
    pub(crate) fn await_room(&self, share: &Slice, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        if let Some((queue, feed)) = self.feed.as_ref().filter(|_| self.load.get() < Load::FULL) {
            queue.await_room(share, feed, waiter);
        } else if self.load.get() < Load::FULL && state.queue.fits(share) {
            drop(state);
            waiter.notify_one();
        } else {
            state.backlog.waiters.add(waiter);
        }
    }

    /// When the subscriber last showed that it reads. A slow one may need longer than the block timeout to make room.
    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.state.lock().read_at
    }

    /// Handles a run that has been blocked until its timeout. An acked run is dropped. Otherwise the queue starts
    /// lagging: it drops its oldest messages instead of blocking.
    pub(crate) fn give_up(self: &Arc<Self>, slice: Slice) {
        let mut state = self.state.lock();
        if slice.is_acked() {
            self.miss_locked(&mut state, &slice, DropReason::BlockTimeout);
        } else if let Some((queue, feed)) = &self.feed {
            queue.start_lagging();
            queue.push(slice, feed);
        } else {
            state.backlog.lagging = true;
            self.push_locked(&mut state, slice);
        }
        self.after_push(state);
    }

    /// Counts messages that never entered the queue.
    pub(crate) fn miss(self: &Arc<Self>, slice: &Slice, reason: DropReason) {
        let mut state = self.state.lock();
        self.miss_locked(&mut state, slice, reason);
        self.after_push(state);
    }

    /// As [`Self::write_slice`], for a client that lacks features: one topic at a time, and messages that are too large as missed.
    #[cold]
    pub(super) fn write_adapted(&self, state: &mut State, slice: &Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let mut sent = 0;
        for (part, reason) in oversized::split(slice, self.client.features, &self.shared) {
            if let Some(reason) = reason {
                self.drop_queued(&mut state.missed, part, reason);
                self.write_missed(state, batch);
            } else {
                for part in part.unmixed(&self.shared.budget) {
                    sent += self.write_slice(state, part, now, batch);
                }
            }
        }
        sent
    }

    /// As [`Self::write_adapted`], for a client that reads no arrays.
    #[cold]
    pub(super) fn write_as_json(&self, state: &mut State, slice: Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let mut sent = 0;
        for part in slice.json_parts() {
            match self.shared.as_json(part) {
                Ok(part) => sent += self.write_adapted(state, &part, now, batch),
                Err(part) => {
                    self.drop_queued(&mut state.missed, part, DropReason::NoJsonForm);
                    self.write_missed(state, batch);
                }
            }
        }
        sent
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().backlog.closed
    }
}
