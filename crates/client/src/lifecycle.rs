//! Updates the shared state when a link starts or ends, and when the client closes.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use sinew_connection::clock;
use sinew_core::SendWindow;
use sinew_wire::entry::EntryLimits;
use sinew_wire::{Control, Goodbye, Refusal, Welcome};

use crate::error::messages::SubscribeError;
use crate::error::services::{AnnounceError, WatchError};
use crate::events::Connection;
use crate::standing::Phase;
use crate::state::{LinkPhase, Shared, State};

impl State {
    /// The error for an operation of a closed client: `denied` if access control has closed it, and else `closed`.
    pub(crate) fn end_error<E>(&self, closed: E, denied: impl FnOnce(Refusal) -> E) -> E {
        let reason = match &self.shut_out {
            Some(Refusal::Denied(reason)) => reason.clone(),
            Some(refusal) => refusal.to_string(),
            None => return closed,
        };
        denied(Refusal::Denied(format!("the client is closed, because it was shut out: {reason}")))
    }
}

impl Shared {
    /// See [`State::end_error`].
    pub(crate) fn end_error<E>(&self, closed: E, denied: impl FnOnce(Refusal) -> E) -> E {
        self.state.lock().end_error(closed, denied)
    }

    /// Switches to a new link: resends the standing requests and wakes blocked senders. Returns the link's number.
    pub(crate) fn attach(&self, connection: Connection, welcome: &Welcome) -> u64 {
        self.overrides.max_in_flight(self.config.max_in_flight, connection.max_in_flight);

        let number = self.with(|state| {
            state.link += 1;
            state.limits = EntryLimits { payload: connection.max_message_bytes, headers: connection.max_header_bytes };
            state.results.begin_link(connection.max_in_flight);
            state.connection = Some(connection);
            state.window = SendWindow::new(welcome.publish_window);
            // The application may have closed the client while this link was made.
            state.finish = state.phase == LinkPhase::Closed;
            // The new writer checks for frames as soon as it starts, so it needs no wake-up.
            state.writer_waits = false;
            state.max_frame = self.config.frame_limits.run.min(sinew_wire::FrameLimits::default().run);
            state.node = Some(welcome.node);
            state.sends_json = !welcome.features.contains(sinew_wire::Features::RELEASE_0_3_0);
            state.sends_large_parts = welcome.features.contains(sinew_wire::Features::LARGE_PARTS);
            state.reports_replaced = welcome.features.contains(sinew_wire::Features::RELEASE_0_3_0);
            state.streams.set_json_limit(state.sends_json.then_some(state.limits.for_streams().payload));
            state.streams.attach();
            let window = state.link_window();
            let mut resuming = 0;
            for inbox in state.inboxes.values() {
                resuming += usize::from(inbox.begin_link(window) == Phase::Resuming);
                state.batch.control(&inbox.request());
            }
            state.resume_leases();
            for health in state.serving.health_frames() {
                state.batch.control(&health);
            }
            state.report_all_held();
            for (request, queue) in &state.watches {
                state.batch.control(&queue.begin(*request, true));
            }
            for (number, view) in &state.views {
                state.batch.control(&view.begin(*number));
            }
            state.resubscribing = resuming;
            state.resubscribed = resuming;
            if state.phase == LinkPhase::Down {
                state.phase = LinkPhase::Up;
            }
            state.link
        });
        // Another node may allow more than the last one did.
        self.call_slots.allow(usize::MAX);
        self.stream_slots.allow(usize::MAX);
        self.wake_senders();
        number
    }

    /// Fails everything that awaited an answer on the lost link. Returns the number of unconfirmed messages.
    pub(crate) fn detach(&self) -> u64 {
        let unconfirmed = self.with(|state| {
            if state.phase != LinkPhase::Closed {
                state.phase = if state.phase == LinkPhase::Closing { LinkPhase::Closed } else { LinkPhase::Down };
            }
            state.link += 1;
            // Pings of this link are not answered any more.
            state.last_pong = state.last_ping;
            state.connection = None;
            state.finish = false;
            state.blocked = false;
            state.writer = None;
            state.writer_waits = false;
            state.batch.clear();
            state.urgent = BytesMut::new();
            state.results.open.clear();
            state.results.is_draining = false;
            state.queries.clear();
            state.withdrawals.clear();
            state.calls.abandon();
            state.serving.abandon();
            state.streams.detach();
            state.store_waits.end_link();
            state.leases.values().for_each(|lease| lease.end_link());
            state.views.values().for_each(|view| view.update(|copy| copy.suspend(clock::now())));
            let unconfirmed = std::mem::take(&mut state.confirmations).unconfirmed();
            if unconfirmed > 0 {
                *state.lost.get_or_insert(0) += unconfirmed;
            }
            unconfirmed
        });
        // Credit does not carry over to the next link.
        self.credit_due.store(false, Ordering::Relaxed);
        self.set_pauses(Vec::new());
        self.wake_senders();
        self.pong.notify_waiters();
        unconfirmed
    }

    /// Closes the client after its last handle was dropped. Writes immediately as far as possible, because the runtime
    /// may be about to shut down, as when `main` returns.
    pub(crate) fn abandon(&self) {
        self.leave();
        let writer = self.state.lock().writer.clone();
        if let Some(writer) = writer
            && self.clock.is_current()
        {
            writer.run();
        }
    }

    /// Stops reconnecting, and ends the link after the batch and a goodbye.
    pub(crate) fn leave(&self) {
        self.closing.cancel();
        self.with(|state| match state.phase {
            LinkPhase::Up => state.phase = LinkPhase::Closing,
            // If a link is being established, `attach` sees this and ends it.
            LinkPhase::Down => state.phase = LinkPhase::Closed,
            LinkPhase::Closing | LinkPhase::Closed => {}
        });
        self.finish(Some(Refusal::Closed));
    }

    /// Makes the writer end the link after the batch, with a goodbye if there is a `reason`.
    pub(crate) fn finish(&self, reason: Option<Refusal>) {
        self.with(|state| {
            if state.finish {
                return;
            }
            state.batch.frames(|out| state.streams.finish(out));
            if let Some(reason) = reason {
                state.batch.control(&Control::Goodbye(Goodbye { reason }));
            }
            state.finish = true;
            if state.phase == LinkPhase::Up {
                state.phase = LinkPhase::Down;
            }
        });
    }

    /// Closes the client permanently: fails all waiting operations and ends all streams.
    pub(crate) fn end(&self) {
        self.detach();
        let (inboxes, leases, watches) = {
            let mut state = self.state.lock();
            state.phase = LinkPhase::Closed;
            state.events = None;
            state.streams.close();
            let inboxes = std::mem::take(&mut state.inboxes);
            let paused = std::mem::take(&mut state.paused_leases);
            state.leases.extend(paused);
            (inboxes, std::mem::take(&mut state.leases), std::mem::take(&mut state.watches))
        };
        let shut_out = self.state.lock().shut_out.clone();
        for inbox in inboxes.into_values() {
            inbox.end(shut_out.clone().map_or(SubscribeError::Closed, SubscribeError::Refused));
        }
        for lease in leases.into_values() {
            lease.end(shut_out.clone().map_or(AnnounceError::Closed, AnnounceError::Refused));
        }
        let reason = shut_out.map_or(WatchError::Closed, WatchError::Refused);
        for watch in watches.into_values() {
            watch.end(reason.clone());
        }
        let views = std::mem::take(&mut self.state.lock().views);
        for view in views.into_values() {
            view.update(|copy| copy.end(reason.clone()));
        }
        self.wake_senders();
        self.done.cancel();
    }

    /// Returns whether stream requests are open, and nothing else that a failover would interrupt. If so, blocks new
    /// publishes and calls.
    pub(crate) fn block_if_only_streams(&self) -> bool {
        let mut state = self.state.lock();
        let only_streams = state.streams.wants_failover()
            && state.confirmations.unconfirmed() == 0
            && state.last_pong == state.last_ping
            && state.results.open.is_empty()
            && state.inboxes.is_empty()
            && state.leases.is_empty()
            && state.watches.is_empty()
            && state.views.is_empty()
            && state.queries.is_empty()
            && state.calls.open.is_empty()
            && state.serving.open.is_empty();
        state.blocked |= only_streams;
        only_streams
    }

    /// Blocks new publishes and calls while the node is silent, or unblocks them.
    pub(crate) fn set_blocked(&self, blocked: bool) {
        let was = std::mem::replace(&mut self.state.lock().blocked, blocked);
        if was && !blocked {
            self.wake_senders();
        }
    }
}
