//! The retained values that a subscription begins with.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::WriteBatch;

use super::{State, Subscription};
use crate::retained::replay::Replay;
use crate::run::Slice;

impl Subscription {
    /// Puts retained values ahead of all messages that are queued from now on.
    pub(crate) fn begin_with(self: &Arc<Self>, mut replay: Replay, now: Instant) {
        if let Some((queue, feed)) = &self.feed {
            return queue.begin_with(replay, feed, now);
        }
        let mut state = self.state.lock();
        match replay.take_if_fits(&state.queue, self.shared.config.max_queue_bytes, &self.shared.budget, now) {
            Some(values) => values.into_iter().for_each(|value| self.push_locked(&mut state, value)),
            None => state.replays.push(replay),
        }
        self.after_push(state);
    }

    /// The next retained value. After each page, the connection's task lets others run.
    #[cold]
    pub(super) fn next_retained(&self, state: &mut State, now: Instant, batch: &mut WriteBatch) -> Option<Slice> {
        let value = state.replays.last_mut()?.next(&self.shared.budget, now);
        state.replays.pop_if(|replay| replay.is_done());
        batch.must_yield |= value.is_none();
        value
    }
}
