//! What goes over the link to another node.

use std::sync::Arc;
use std::time::Instant;

use sinew_core::{Batch, Overgranted};
use sinew_observe::DropReason;
use sinew_wire::{MeshControl, encode_mesh};

use super::queueing::is_acked;
use super::{MAX_REPORTS, Remote, State};
use crate::accounts::Account;
use crate::backlog;
use crate::forward_frame::encode;
use crate::in_flight::Sent;
use crate::recipients::Forwarded;
use sinew_connection::WriteBatch;

impl Remote {
    /// Moves up to about `max_bytes` into the batch of the link with this number. Returns whether there is more to send.
    pub(crate) fn take(&self, link: u64, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let Some(up) = state.link.take_if(|up| up.number == link) else { return false };
        let until = batch.gathered() + max_bytes;
        if let Some(received) = state.owed_ack.take() {
            encode_mesh(&MeshControl::ForwardAck { received }, batch.head());
        }
        let mut popped = false;
        while batch.gathered() < until {
            if state.in_flight.all_written() {
                let room = until - batch.gathered();
                let Some(sent) = self.next(state, up.window, now, room, &mut popped) else { break };
                state.in_flight.push(sent);
            }
            match state.in_flight.write_next() {
                Some(Sent::Run(item, token)) => encode(item, *token, up.features, now, batch),
                Some(Sent::Control(control)) => encode_mesh(control, batch.head()),
                // There are none on a link: they were sorted out when it came up.
                Some(Sent::Given(_)) | None => break,
            }
        }
        if state.queue.is_empty() {
            state.backlog.lagging = false;
        }
        let again = state.has_work(&up);
        state.backlog.listed = again;
        state.link = Some(up);
        self.note(state);
        let waiters = if popped { state.backlog.waiters.take() } else { Vec::new() };
        drop(guard);
        backlog::wake(waiters);
        again
    }

    /// The next counted frame: first what is not a run, which is small and waited for.
    fn next(&self, state: &mut State, window: u64, now: Instant, room: usize, popped: &mut bool) -> Option<Sent> {
        loop {
            if state.controls.is_empty() && !state.missed.is_empty() && state.in_flight.controls() < MAX_REPORTS {
                state.controls.extend(state.missed.take(MAX_REPORTS));
            }
            if let Some(control) = state.controls.pop_front() {
                return Some(Sent::Control(control));
            }
            let available = window.saturating_sub(state.in_flight.bytes());
            if available == 0 {
                return None;
            }
            let item = state.queue.pop(usize::try_from(available).unwrap_or(usize::MAX).min(room))?;
            *popped = true;
            if item.slice.run().expires.is_some_and(|at| at <= now) {
                self.drop_locked(state, &item, DropReason::Expired);
                continue;
            }
            let messages = item.messages() as u64;
            if !item.slice.run().topic.is_reserved() {
                state.forwarded += messages;
                self.shared.metrics.forwarded.inc_by(messages);
            }
            let token = item.slice.awaited().map_or(0, |ack| {
                let (ack, expected, share) = (Arc::clone(ack), item.expected(), self.kept(&item));
                state.accounts.open(Account { ack, expected, share }, now)
            });
            return Some(Sent::Run(item, token));
        }
    }

    /// What others are to get if the node is lost before somebody there has confirmed it. Where memory is short, nothing is kept.
    fn kept(&self, item: &Forwarded) -> Option<Box<Forwarded>> {
        let budget = &self.shared.budget;
        let is_kept =
            is_acked(&item.slice) && !item.to.groups.as_groups().is_empty() && budget.free() >= budget.limit() / 2;
        is_kept.then(|| Box::new(item.in_groups()))
    }

    /// The node took so many counted frames, as its [`MeshControl::ForwardAck`] says. An error means that there were not
    /// as many.
    ///
    /// [`crate::Inbound::control`] does it by itself.
    pub fn acknowledged(self: &Arc<Self>, received: u64) -> Result<(), Overgranted> {
        let mut state = self.state.lock();
        state.in_flight.acknowledge(received)?;
        self.after_push(state);
        Ok(())
    }
}
