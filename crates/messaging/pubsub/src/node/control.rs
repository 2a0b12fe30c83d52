//! Results and holds exchanged with another node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_topic::Pattern;
use sinew_wire::{Limit, MeshControl, Refusal};
use tokio::sync::Notify;

use super::Remote;
use crate::confirm::{Outcome, PendingAck, Reply, ResultSink, ResultSlot};
use crate::node_queue::Forwarded;
use crate::run::Origin;
use crate::subscriber::wake_all;

/// Maximum number of publishers that one node may put on hold. A correct node tracks fewer than this.
const MAX_HELD: usize = 65_536;

/// Maximum number of unsent or unacknowledged control frames per node.
const MAX_CONTROLS: usize = 131_072;

impl Remote {
    /// Handles the result of a run that was forwarded to the node.
    pub(crate) fn result(&self, token: u64, outcome: Outcome) {
        let open = self.state.lock().pending_acks.close(token);
        if let Some(PendingAck { ack, expected, .. }) = open {
            ack.settled_elsewhere(expected, outcome);
        }
    }

    /// Puts a publisher on hold at the node's request. `patterns` is empty if all its runs wait there.
    pub(crate) fn hold(&self, origin: Origin, patterns: Vec<Pattern>, now: Instant) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.held.len() >= MAX_HELD && !state.held.contains_key(&origin) {
            return Err(Refusal::Protocol(format!("more than {MAX_HELD} publishers are on hold")));
        }

        let held = state.held.entry(origin).and_modify(|held| held.renewed = Some(now)).or_default();
        let waiters = if held.set_patterns(patterns) { held.waiters.take() } else { Vec::new() };
        drop(state);
        wake_all(waiters);
        Ok(())
    }

    pub(crate) fn release(&self, origin: &Origin) {
        let released = self.state.lock().held.remove(origin);
        wake_all(released.map(|mut held| held.waiters.take()).unwrap_or_default());
    }

    /// Lets more of a publisher's runs pass its hold. Credit for a pattern that is not on hold is ignored.
    pub(crate) fn add_hold_credit(&self, origin: &Origin, pattern: &str, bytes: u64) {
        let waiters = self.state.lock().held.get_mut(origin).map(|held| {
            held.add_credit(pattern, bytes.try_into().unwrap_or(usize::MAX));
            held.waiters.take()
        });
        wake_all(waiters.unwrap_or_default());
    }

    /// Takes `granted` bytes of the credit that a paused publisher may be given on a pattern, and returns the rest.
    /// `None` if the publisher does not wait for this node on that pattern.
    pub(crate) fn take_hold_credit(&self, origin: &Origin, pattern: &Pattern, granted: usize) -> Option<usize> {
        let mut state = self.state.lock();
        let credit = state.held.get_mut(origin).filter(|_| !self.is_away())?.ungranted(pattern)?;
        *credit = credit.saturating_sub(granted);
        Some(*credit)
    }

    /// See [`OnHold::pass_on`](super::hold::OnHold::pass_on).
    pub(crate) fn pass_hold_on(&self, origin: &Origin, allowance: usize) -> bool {
        self.state.lock().held.get_mut(origin).is_some_and(|held| held.pass_on(allowance))
    }

    /// Adds the patterns of the hold on this publisher, and notifies `waiter` of a change. `false` if there is no hold.
    pub(crate) fn held_patterns(&self, origin: &Origin, waiter: &Arc<Notify>, patterns: &mut Vec<Pattern>) -> bool {
        let mut state = self.state.lock();
        let Some(held) = state.held.get_mut(origin) else { return false };

        held.waiters.add(waiter);
        // No publisher waits for a node that is away.
        if !self.is_away() {
            patterns.extend(held.patterns().cloned());
        }
        true
    }

    /// When the node last repeated its hold on the publisher of this run.
    pub(crate) fn hold_renewed(&self, item: &Forwarded) -> Option<Instant> {
        self.state.lock().held.get(&*item.slice.run().origin)?.renewed
    }

    /// Sends a counted frame.
    pub(crate) fn control(self: &Arc<Self>, control: MeshControl) {
        let mut state = self.state.lock();
        if !state.backlog.closed {
            state.controls.push_back(control);
            self.after_push(state);
        }
    }

    /// Fails if the node has left too many control frames unacknowledged.
    pub(crate) fn check_controls(&self) -> Result<(), Refusal> {
        let state = self.state.lock();
        match state.controls.len() + state.in_flight.controls() > MAX_CONTROLS {
            true => Err(Refusal::Limit { limit: Limit::ControlQueue, allowed: MAX_CONTROLS as u64 }),
            false => Ok(()),
        }
    }

    /// The reply address for a run from that node. `None` if too many of its results are pending.
    pub(crate) fn open_result(self: &Arc<Self>, token: u64) -> Option<Reply> {
        let slot = ResultSlot::take(&self.open_results, self.shared.forwarding.max_open_results)?;
        Some(Reply::Node { node: Arc::<Self>::clone(self), token, _slot: slot })
    }

    pub(crate) fn count_unattributed(&self, messages: u64) {
        let add = |n: u64| Some(n.saturating_add(messages));
        _ = self.unattributed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}

impl ResultSink for Remote {
    fn send_result(self: Arc<Self>, token: u64, Outcome { matched, delivered, dropped, unknown }: Outcome) {
        self.control(MeshControl::ForwardResult { token, matched, delivered, dropped, unknown });
    }
}
