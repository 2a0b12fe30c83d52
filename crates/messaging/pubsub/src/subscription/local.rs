//! Reading a subscription's queue from inside the node: statistics, and messages for a tap.

use std::time::Instant;

use sinew_core::Batch;
use sinew_observe::DropReason;

use super::Subscription;
use crate::run::Slice;
use crate::subscriber::Lagging;

impl Subscription {
    /// Messages queued now.
    pub fn queued(&self) -> usize {
        self.state.lock().queue.messages()
    }

    /// Messages that it has matched: sent, reported as missed, or still queued.
    pub fn matched(&self) -> u64 {
        let state = self.state.lock();
        state.position.saturating_add(state.queue.messages() as u64)
    }

    /// How far it is behind now.
    pub fn lagging(&self) -> Lagging {
        let state = self.state.lock();
        Lagging::of(&state.queue, self.shared.config.max_queue_bytes, &state.missed)
    }

    /// Moves up to about `max_bytes` into `out`, without using credit. Returns the number of messages missed since the
    /// last call, and whether more are queued.
    pub(crate) fn take_slices(&self, now: Instant, max_bytes: usize, out: &mut Vec<Slice>) -> (u64, bool) {
        let mut state = self.state.lock();
        let mut left = max_bytes;
        while left > 0
            && let Some(slice) = state.queue.pop(left)
        {
            left = left.saturating_sub(slice.bytes());
            if slice.is_expired(now) {
                self.drop_queued(&mut state.missed, slice, DropReason::Expired);
            } else {
                out.extend(slice.unmixed(&self.shared.budget));
            }
        }
        let missed = state.missed.take_unreported();
        state.has_gap = false;
        let more = state.has_work();
        state.backlog.scheduled = more;
        self.after_pop(state);
        (missed, more)
    }
}
