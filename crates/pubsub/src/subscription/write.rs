//! Writes a subscription's queue to its client's connection.

use std::time::Instant;

use bytes::Bytes;
use sinew_connection::{Outgoing, Source, WriteBatch};
use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_wire::deliver::{DeliverHeader, Flags};
use sinew_wire::{Control, encode_control};

use super::{State, Subscription};
use crate::large_headers;
use crate::run::Slice;
use crate::trace::trace_delivery;

impl Source for Subscription {
    fn write(&self, _: &Outgoing, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let mut state = self.state.lock();
        let until = batch.gathered() + max_bytes;
        let needs_filter = self.needs_filter(&mut state);
        let mut sent = 0;
        let mut oldest = None;
        while !state.backlog.closed {
            self.write_missed(&mut state, batch);
            let room = until.saturating_sub(batch.gathered());
            let allowed = usize::try_from(state.window.available()).unwrap_or(0).min(room);
            if allowed == 0 || state.silent {
                break;
            }
            let Some(slice) = state.queue.pop(allowed) else { break };
            if needs_filter && !self.may_receive(&slice.run().topic) {
                // No `Lagged`: the client must not learn of these messages.
                self.shared.drop_slice(&slice.requeued(), 1, DropReason::Denied);
                continue;
            }
            if slice.is_expired(now) {
                self.drop_queued(&mut state.missed, slice, DropReason::Expired);
                continue;
            }
            oldest.get_or_insert(slice.run().received);
            sent += match large_headers::exceed(&slice, self.client.features) {
                true => self.write_small(&mut state, &slice, now, batch),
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

impl Subscription {
    #[inline(always)]
    fn write_missed(&self, state: &mut State, batch: &mut WriteBatch) {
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
                // Free two shares for each one added, so that their memory use falls.
                untaken.forget();
                untaken.forget();
            }
        }
        messages
    }

    /// As [`Self::write_slice`], but reports the messages with large headers as missed.
    #[cold]
    fn write_small(&self, state: &mut State, slice: &Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let mut sent = 0;
        for (part, is_large) in slice.split_by(large_headers::is_large) {
            if is_large {
                self.drop_queued(&mut state.missed, part, DropReason::HeadersTooLarge);
                self.write_missed(state, batch);
            } else {
                sent += self.write_slice(state, part, now, batch);
            }
        }
        sent
    }

    /// Writes a deliver frame. Returns the token that the client must confirm, or 0 for none.
    #[inline(always)]
    fn encode(&self, slice: &Slice, now: Instant, batch: &mut WriteBatch) -> u64 {
        let run = slice.run();
        let ack = self.client.token_for(slice, now).unwrap_or(0);
        let packed = slice.packed(self.client.features);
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
        let len = packed.map_or_else(|| slice.bytes(), Bytes::len);
        match self.spec.group {
            // Shares keep separate frames, because they fail over one by one.
            Some(_) => header.encode(len, batch.head()),
            None => batch.run_head(&header, len),
        }
        slice.write_body(packed, batch);
        ack
    }
}
