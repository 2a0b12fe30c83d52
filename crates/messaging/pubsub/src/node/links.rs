//! Link changes, and the handling of messages in flight when a node is lost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_connection::{Outgoing, clock};
use sinew_observe::DropReason;
use sinew_wire::Refusal;

use super::{CurrentLink, Remote, State};
use crate::confirm::PendingAck;
use crate::node::missed::MissedCounts;
use crate::node::slots::Slots;
use crate::node_queue::{Forwarded, RunSummary, Sent};
use crate::subscriber::wake_all;

impl Remote {
    /// Switches to a new link after its handshake, in which the node has stated `received` and `window`.
    ///
    /// Returns the link's outgoing queue, to which the caller adds pings and the goodbye. The queues of earlier links
    /// get no more frames.
    ///
    /// An impossible `received` (fewer frames than acknowledged, or more than written) means that the node has
    /// restarted or has forgotten us. The runs in flight are then counted as [`DropReason::NodeGone`], and as unknown
    /// in results.
    pub fn link_up(self: &Arc<Self>, received: u64, window: u64) -> Arc<Outgoing> {
        let outgoing = Arc::<Outgoing>::default();
        let mut state = self.state.lock();
        if state.backlog.closed {
            outgoing.close(Refusal::Closed, false);
            return outgoing;
        }
        let restarted = !state.in_flight.can_have_received(received) || state.in_flight.acknowledge(received).is_err();
        if restarted {
            self.reset_after_restart(&mut state, received);
        } else if state.in_flight.has_gaps() {
            self.resume_after_absence(&mut state, received);
        }
        state.in_flight.rewind();
        let window = window.min(self.shared.forwarding.window).max(1);
        state.link = Some(CurrentLink { outgoing: Arc::clone(&outgoing), window });
        state.backlog.scheduled = false;
        self.after_push(state);
        if restarted {
            self.reset_throttles();
        }
        outgoing
    }

    /// Detaches a closed link, unless it has been replaced already. Runs keep queueing, up to the limits.
    pub fn link_down(&self, outgoing: &Arc<Outgoing>) {
        let mut state = self.state.lock();
        if state.link.as_ref().is_some_and(|link| Arc::ptr_eq(&link.outgoing, outgoing)) {
            state.link = None;
            state.backlog.scheduled = false;
            let work = state.is_pending();
            drop(state);
            if work {
                self.work.notify_one();
            }
        }
        // Breaks the reference to `self`, which may still be scheduled there.
        outgoing.clear();
    }

    /// The node has restarted: discards the frames in flight, the unsent control frames and its holds.
    fn reset_after_restart(&self, state: &mut State, received: u64) {
        for share in self.lose_in_flight(state, received) {
            if let Err(rest) = state.queue.push_waiting(share) {
                rest.slice.awaited().inspect(|ack| ack.unknown(rest.expected()));
            }
        }
        state.queue.forget_pieces();
        state.slots = Slots::default();
        state.controls.clear();
        state.requested.resend();
        wake_all(state.release_all());
    }

    /// Counts the runs in flight as lost. Returns the shares that can fail over.
    fn lose_in_flight(&self, state: &mut State, received: u64) -> Vec<Forwarded> {
        let shares = self.abandon_results(state);
        for sent in state.in_flight.reset(received) {
            if let Sent::Abandoned(run) = sent {
                self.count_lost(state, &run);
            }
        }
        shares
    }

    /// Counts a run that did not arrive. [`Self::abandon_results`] settles its publisher's result.
    fn count_lost(&self, state: &mut State, run: &RunSummary) {
        let RunSummary { topic, messages, to } = run;
        if to.expected() == 0 {
            return;
        }
        state.dropped += messages;
        state.losses.add(topic, *messages, DropReason::NodeGone);
        self.shared.count_dropped(topic, DropReason::NodeGone, messages * to.expected());
        if !state.backlog.closed {
            state.missed.add(*messages, to);
        }
    }

    /// Stops waiting for results. Returns the acked shares for failover, which may deliver them twice. All other
    /// deliveries count as unknown.
    fn abandon_results(&self, state: &mut State) -> Vec<Forwarded> {
        let State { in_flight, pending_acks, .. } = state;
        in_flight.give_up(|token| pending_acks.has_share(token));
        let mut shares = Vec::new();
        for PendingAck { ack, expected, share } in pending_acks.take() {
            ack.unknown(expected - share.as_ref().map_or(0, |share| share.expected()));
            shares.extend(share.map(|share| *share));
        }
        shares
    }

    /// Resumes with a node that was away. Runs that it did not receive count as missed, and control frames are resent.
    fn resume_after_absence(&self, state: &mut State, received: u64) {
        let mut controls = VecDeque::new();
        for sent in state.in_flight.reset(received) {
            match sent {
                Sent::Control(control) => controls.push_back(control),
                Sent::Run(item, _) => self.count_lost(state, &item.into()),
                Sent::Abandoned(run) => self.count_lost(state, &run),
                // `set_away` has abandoned all slots.
                Sent::Piece(..) => {}
            }
        }
        controls.append(&mut state.controls);
        state.controls = controls;
    }

    /// Marks the node as away and abandons the runs in flight. Returns the queued runs and the shares that can fail
    /// over. From now on its messages are only counted, so that its subscribers can learn how many they missed.
    pub(crate) fn set_away(&self) -> Vec<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.backlog.closed || self.away.swap(true, Ordering::Relaxed) {
            return Vec::new();
        }
        state.slots.abandon_all();
        let mut left = self.abandon_results(state);
        left.append(&mut state.queue.drain());
        state.link = None;
        self.update_accounting(state);
        // Holds stay until the node releases them, but no publisher waits for a node that is away.
        let held = state.held.values_mut().flat_map(|held| held.waiters.take());
        let waiters = held.chain(state.backlog.waiters.take()).collect();
        drop(guard);
        wake_all(waiters);
        left
    }

    /// Clears the away mark.
    pub(crate) fn set_back(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.met = clock::now();
        self.away.store(false, Ordering::Relaxed);
        self.after_push(state);
    }

    /// Closes the queue of a removed node. Returns the queued runs and the shares that can fail over.
    pub(crate) fn close(&self) -> Vec<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.backlog.closed = true;
        let mut left = self.lose_in_flight(state, 0);
        left.append(&mut state.queue.drain());
        state.controls = VecDeque::new();
        state.missed = MissedCounts::default();
        state.link = None;
        self.update_accounting(state);
        let waiters = state.release_all();
        drop(guard);
        wake_all(waiters);
        left
    }

    /// The outgoing queue of the current link.
    pub fn outgoing(&self) -> Option<Arc<Outgoing>> {
        self.state.lock().link.as_ref().map(|link| Arc::clone(&link.outgoing))
    }

    /// Waits until there is something to send but no link, so the caller should dial. Cancel safe. Supports one waiter,
    /// and never returns for a removed node.
    pub async fn has_work(&self) {
        loop {
            let notified = self.work.notified();
            {
                let state = self.state.lock();
                if state.link.is_none() && state.is_pending() {
                    return;
                }
            }
            notified.await;
        }
    }

    /// Whether nothing is queued, and nothing in flight.
    pub fn is_idle(&self) -> bool {
        !self.state.lock().is_pending()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().backlog.closed
    }
}
