//! Requests, renews and withdraws leases.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::{Control, Refusal};
use tokio::sync::oneshot;

use crate::clock::deadline_in;
use crate::error::services::AnnounceError;
use crate::events::ConnectionEvent;
use crate::services::lease::{AfterRefusal, Lease, Offer, next_version};
use crate::standing::{next_number, reason_for_end};
use crate::state::{LinkPhase, Shared, State};

type Granted = oneshot::Receiver<Result<(), AnnounceError>>;

impl State {
    /// Requests all leases on a new link, and has the nodes end those of the earlier links.
    pub(crate) fn resume_leases(&mut self) {
        let version = next_version();
        for frame in self.leases.values().flat_map(|lease| lease.request()) {
            self.batch.control(&frame);
        }

        // Also without a lease, because the application may have withdrawn its last one while the link was silent.
        if self.last_lease > 0 {
            self.batch.control(&Control::Reconnected { version });
        }
    }
}

impl Shared {
    /// Requests a lease as soon as there is room. The receiver yields the node's answer. Cancel safe.
    pub(crate) async fn offer(&self, offer: Offer) -> Result<(Arc<Lease>, Granted), AnnounceError> {
        let (answer, granted) = oneshot::channel();
        let register = |state: &mut State| {
            let State { last_lease, leases, withdrawals, serving, batch, .. } = state;
            // A withdrawn procedure keeps its number while it has open calls.
            let number = next_number(last_lease, |n| {
                leases.contains_key(n) || withdrawals.contains_key(n) || serving.procedures.contains_key(n)
            });
            let lease = Arc::new(Lease::new(number, offer, answer));
            lease.request().iter().for_each(|frame| batch.control(frame));
            if let Offer::Procedure(_, procedure) = &lease.offer {
                serving.procedures.insert(number, Arc::clone(procedure));
            }
            leases.insert(number, Arc::clone(&lease));
            (lease, granted)
        };
        self.when_room(register).await.ok_or_else(|| self.end_error(AnnounceError::Closed, AnnounceError::Refused))
    }

    /// Sends the node a lease's new metadata. Without a connection, the next one does that. Cancel safe.
    pub(crate) async fn update(&self, lease: &Lease, metadata: Vec<(String, String)>) -> Result<(), AnnounceError> {
        // Before any wait, since the callers wake up in any order. Whichever is first sends the newest update for all.
        let update = lease.queue_update(metadata);

        // The node would only replace an update that still waits for the quota `rate`.
        lease.wait_for_answer(update).await;

        let attempt = |state: &mut State| {
            if lease.has_applied(update) {
                return Ok(Some(()));
            }
            if let Some(reason) = lease.ended().or_else(|| state.is_closed().then_some(AnnounceError::Closed)) {
                return Err(reason);
            }
            if state.phase == LinkPhase::Up && !state.has_room() {
                return Ok(None);
            }

            let is_sent = state.leases.contains_key(&lease.number) && state.phase == LinkPhase::Up;
            lease.apply_update(is_sent);
            if is_sent {
                lease.request().iter().for_each(|frame| state.batch.control(frame));
            }
            Ok(Some(()))
        };

        // The senders that wait for a connection would hold up the turn, so the first attempt does not take one.
        match self.with(attempt)? {
            Some(()) => Ok(()),
            None => self.in_turn(attempt).await,
        }
    }

    /// Handles a grant or a renewal.
    pub(crate) fn on_announced(&self, number: u32, ttl_ms: u64, is_paced: bool) {
        let lease = self.state.lock().leases.get(&number).cloned();
        if let Some(lease) = lease {
            lease.set_paced(is_paced);
            lease.granted(Duration::from_millis(ttl_ms), clock::now());
        }
    }

    /// Handles a lease that the node has ended or refused.
    pub(crate) fn on_lease_ended(&self, number: u32, refusal: Option<Refusal>) {
        let outcome = self.with(|state| {
            // Completes `withdraw_and_wait`, if this frame answers one.
            if state.withdrawals.remove(&number).is_some() {
                return None;
            }
            let lease = Arc::clone(state.leases.get(&number)?);
            let refusal = reason_for_end(refusal);
            match lease.refused(&refusal, clock::now()) {
                AfterRefusal::RetryNow => lease.request().iter().for_each(|frame| state.send_if_up(frame)),
                AfterRefusal::RetryLater => {}
                AfterRefusal::Denied => return Some((lease, refusal)),
                outcome @ (AfterRefusal::Refused | AfterRefusal::Lost) => {
                    lease.end(AnnounceError::Refused(refusal.clone()));
                    state.leases.remove(&number);
                    return (outcome == AfterRefusal::Lost).then_some((lease, refusal));
                }
            }
            None
        });
        if let Some((lease, reason)) = outcome {
            self.emit(ConnectionEvent::ServiceLost { name: lease.name().to_owned(), reason });
        }
    }

    /// Sends the renewals that are due. Returns the time of the next one.
    pub(crate) fn renew_leases(&self, now: Instant) -> Option<Instant> {
        self.with(|state| {
            if state.phase == LinkPhase::Up {
                for lease in state.leases.values() {
                    for control in lease.frames_if_due(now) {
                        state.batch.control(&control);
                    }
                }
            }
            state.leases.values().filter_map(|lease| lease.due()).min()
        })
    }

    pub(crate) fn withdraw(&self, lease: &Lease) {
        let number = lease.number;
        self.with(|state| {
            state.paused_leases.remove(&number);
            if state.leases.remove(&number).is_some() && state.phase == LinkPhase::Up {
                state.batch.control(&Control::Withdraw { lease: number });
            }
        });
    }

    /// Withdraws a lease and waits for the node's confirmation, for at most the close timeout.
    pub(crate) async fn withdraw_and_wait(&self, lease: &Lease) -> Result<(), AnnounceError> {
        let number = lease.number;
        let done = self.with(|state| {
            state.paused_leases.remove(&number);
            state.leases.remove(&number)?;
            if state.phase != LinkPhase::Up {
                return None;
            }
            state.batch.control(&Control::Withdraw { lease: number });
            let (answer, done) = oneshot::channel::<()>();
            state.withdrawals.insert(number, answer);
            Some(done)
        });
        if let Some(done) = done {
            // The sender is dropped when the node answers or the link is lost. Both end the lease.
            let _ended_or_timed_out = self.clock.timeout_at(deadline_in(self.config.close_timeout), done).await;
        }
        match lease.ended() {
            Some(AnnounceError::Closed) => Err(AnnounceError::Closed),
            _ => Ok(()),
        }
    }
}
