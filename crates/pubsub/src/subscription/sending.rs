//! What goes from the queue of a subscription to its client.

use std::sync::Arc;
use std::time::Instant;

use sinew_core::{self as flow, Batch};
use sinew_observe::DropReason;
use sinew_wire::deliver::{DeliverHeader, Flags};
use sinew_wire::{Control, Features, encode_control};

use super::Subscription;
use crate::ack::Wants;
use crate::backlog;
use crate::run::Slice;
use crate::trace;
use sinew_connection::WriteBatch;

impl Subscription {
    /// The client took so many entry bytes. An error means that it returned more than it was sent.
    pub fn grant(self: &Arc<Self>, bytes: u64) -> Result<(), flow::Overgranted> {
        let mut state = self.state.lock();
        state.window.grant(bytes)?;
        if let Some(untaken) = &mut state.untaken {
            untaken.credit(bytes);
        }
        self.after_push(state);
        Ok(())
    }

    /// Moves up to about `max_bytes` into the writer's batch. Returns whether there is more to send.
    pub(crate) fn take(&self, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let mut state = self.state.lock();
        let until = batch.gathered() + max_bytes;
        let mut sent = 0;
        let mut oldest = None;
        while !state.backlog.closed {
            if state.missed.is_untold() {
                let missed = state.missed.tell();
                state.position = state.position.wrapping_add(missed);
                encode_control(&Control::Lagged { subscription: self.spec.number, missed }, batch.head());
            }
            let room = until.saturating_sub(batch.gathered());
            let allowed = usize::try_from(state.window.available()).unwrap_or(0).min(room);
            if allowed == 0 || state.silent {
                break;
            }
            let Some(slice) = state.queue.pop(allowed) else { break };
            if slice.run().expires.is_some_and(|at| at <= now) {
                self.drop_locked(&mut state, &slice, DropReason::Expired);
                continue;
            }
            state.window.spend(slice.bytes());
            sent += slice.messages() as u64;
            oldest.get_or_insert(slice.run().received);
            trace::delivered(&slice, &self.shared.metrics.spans);
            let token = self.encode(&slice, now, batch);
            if let Some(untaken) = &mut state.untaken {
                untaken.push(slice, token);
                let budget = &self.shared.budget;
                if budget.free() < budget.limit() / 2 {
                    // One for the one that came, and one so that it gets shorter.
                    untaken.forget();
                    untaken.forget();
                }
            }
        }
        state.position = state.position.wrapping_add(sent);
        if state.queue.is_empty() {
            state.backlog.lagging = false;
        }
        self.note(&mut state);
        state.backlog.listed = state.has_work();
        let again = state.backlog.listed;
        let waiters = state.backlog.waiters.take();
        drop(state);
        backlog::wake(waiters);
        if let Some(received) = oldest {
            self.shared.metrics.delivered.inc_by(sent);
            self.shared.metrics.deliver_seconds.observe(now.saturating_duration_since(received), sent);
        }
        again
    }

    /// Returns the token by which the client confirms it, 0 if it need not.
    fn encode(&self, slice: &Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let run = slice.run();
        let ack = match &run.ack {
            Some(ack) if ack.wants() == Wants::Confirmed => self.outbox.expect_ack(ack, slice.messages() as u64, now),
            _ => 0,
        };
        let packed = slice.packed().filter(|_| self.outbox.features().contains(Features::LZ4));
        let mut flags = Flags::default();
        if run.retained {
            flags = flags.with(Flags::RETAINED);
        }
        if packed.is_some() {
            flags = flags.with(Flags::PACKED);
        }
        let header = DeliverHeader {
            flags,
            topic: run.topic.as_str(),
            messages: slice.messages() as u32,
            first_seq: slice.first_seq(),
            subscription: self.spec.number,
            entries_len: slice.bytes() as u32,
            ack,
            instance: run.origin.instance,
            publisher: run.origin.peer,
        };
        let len = packed.map_or_else(|| slice.bytes(), bytes::Bytes::len);
        match self.spec.group {
            // What a member has not taken goes to the others run by run.
            Some(_) => header.encode(len, batch.head()),
            None => batch.run_head(&header, len),
        }
        batch.body(
            len,
            |out| out.extend_from_slice(packed.map_or_else(|| slice.block(), AsRef::as_ref)),
            || packed.map_or_else(|| slice.shared_block(), Clone::clone),
        );
        ack
    }

    /// For a reader in this process, who needs no credit: moves up to about `max_bytes` into `out`. Returns how many messages
    /// it has missed since it was last told, and whether there is more.
    pub(crate) fn take_slices(&self, now: Instant, max_bytes: usize, out: &mut Vec<Slice>) -> (u64, bool) {
        let mut state = self.state.lock();
        let mut left = max_bytes;
        while left > 0
            && let Some(slice) = state.queue.pop(left)
        {
            left = left.saturating_sub(slice.bytes());
            if slice.run().expires.is_some_and(|at| at <= now) {
                self.drop_locked(&mut state, &slice, DropReason::Expired);
            } else {
                out.push(slice);
            }
        }
        let missed = state.missed.tell();
        self.note(&mut state);
        let more = state.has_work();
        state.backlog.listed = more;
        let waiters = state.backlog.waiters.take();
        drop(state);
        backlog::wake(waiters);
        (missed, more)
    }
}
