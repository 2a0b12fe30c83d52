use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_wire::{Announce, Control, Limit, Refusal, Serve, rollout};
use tokio::sync::{Notify, oneshot};

use crate::clock::wait_for;
use crate::error::services::AnnounceError;
use crate::serve::procedure::Procedure;
use crate::standing::{Phase, Standing};

/// The range to which a granted time to live is clamped.
const TTL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(24 * 60 * 60));

/// The shortest delay before retrying a temporarily refused lease.
const MIN_RETRY: Duration = Duration::from_secs(1);

/// The longest delay before a lease that has lost its permission is requested again.
const MAX_DENIED_RETRY: Duration = Duration::from_secs(5);

/// Returns a greater number each time, starting at 1. Only their order matters, so all clients of a process share them.
pub(crate) fn next_version() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

/// The service or procedure that a lease announces.
#[derive(Debug, Clone)]
pub(crate) enum Offer {
    /// With whether views of presence show the client's login.
    Service(Announce, bool),
    Procedure(Serve, Arc<Procedure>),
}

/// The client's record of a lease at the node.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) number: u32,
    pub(crate) offer: Offer,
    /// Replaces the metadata of `offer` after an update.
    pub(crate) metadata: Mutex<Option<Vec<(String, String)>>>,
    /// When the application has announced or last updated it.
    changed: Mutex<Instant>,
    state: Mutex<LeaseState>,
    /// Notified when the lease ends.
    ended: Notify,
    /// Notified when an update is no longer unanswered.
    answered: Notify,
}

#[derive(Debug)]
struct LeaseState {
    standing: Standing<AnnounceError>,
    ttl: Duration,
    /// When to renew it, or to ask for it again.
    due: Option<Instant>,
    /// The access list has refused it since its last grant.
    is_denied: bool,
    /// The node slows updates down to the quota `rate`.
    is_paced: bool,
    /// The lease is paced, and the node has not answered since the last update.
    is_updating: bool,
    /// The metadata of the newest update, until it is sent.
    waiting: Option<Vec<(String, String)>>,
    /// The number of the newest update.
    last_update: u64,
    /// The number of the newest update that was sent, or kept for the next link.
    last_applied: u64,
}

/// The next step after the node has ended or refused a lease.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AfterRefusal {
    /// Fail the application's initial request.
    Refused,
    /// The node has forgotten the lease.
    RetryNow,
    /// The refusal is temporary.
    RetryLater,
    /// It has just lost its permission. Emit an event, and ask again later: the operator may undo the change.
    Denied,
    /// End a lease that was active, and emit an event.
    Lost,
}

impl Lease {
    pub(crate) fn new(number: u32, mut offer: Offer, answer: oneshot::Sender<Result<(), AnnounceError>>) -> Self {
        let (Offer::Service(Announce { lease, .. }, _) | Offer::Procedure(Serve { lease, .. }, _)) = &mut offer;
        *lease = number;
        let state = Mutex::new(LeaseState {
            standing: Standing::new(answer),
            ttl: TTL.0,
            due: None,
            is_denied: false,
            is_paced: false,
            is_updating: false,
            waiting: None,
            last_update: 0,
            last_applied: 0,
        });
        Self {
            number,
            offer,
            metadata: Mutex::new(None),
            changed: Mutex::new(clock::now()),
            state,
            ended: Notify::new(),
            answered: Notify::new(),
        }
    }

    /// The frames that request the lease. Call it under the client's lock, so that the versions are sent in their order.
    pub(crate) fn request(&self) -> [Control; 2] {
        let age_ms = u64::try_from(clock::since(*self.changed.lock()).as_millis()).unwrap_or(u64::MAX);
        [Control::LeaseVersion { version: next_version(), age_ms }, self.announcement()]
    }

    fn announcement(&self) -> Control {
        let (announce, shows_login) = match &self.offer {
            Offer::Service(announce, shows_login) => (announce, *shows_login),
            Offer::Procedure(serve, procedure) => {
                let mut serve = serve.clone();
                rollout::set_weight(&mut serve.metadata, procedure.weight());
                return Control::Serve(serve);
            }
        };

        let mut announce = announce.clone();
        if let Some(metadata) = &*self.metadata.lock() {
            announce.metadata.clone_from(metadata);
        }
        match shows_login {
            true => Control::AnnounceWithLogin(announce),
            false => Control::Announce(announce),
        }
    }

    pub(crate) fn name(&self) -> &str {
        match &self.offer {
            Offer::Service(Announce { name, .. }, _) | Offer::Procedure(Serve { name, .. }, _) => name,
        }
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.state.lock().ttl
    }

    pub(crate) fn is_active(&self) -> bool {
        self.state.lock().standing.phase == Phase::Active
    }

    pub(crate) fn ended(&self) -> Option<AnnounceError> {
        self.state.lock().standing.end_reason.clone()
    }

    pub(crate) async fn wait_ended(&self) -> AnnounceError {
        wait_for(&self.ended, || self.ended()).await
    }

    /// Replaces the update that still waits, if there is one. Returns the number of the new update.
    pub(crate) fn queue_update(&self, metadata: Vec<(String, String)>) -> u64 {
        let mut state = self.state.lock();
        state.waiting = Some(metadata);
        state.last_update += 1;
        state.last_update
    }

    /// Whether this update or a newer one has become the lease's metadata.
    pub(crate) fn has_applied(&self, update: u64) -> bool {
        self.state.lock().last_applied >= update
    }

    /// Makes the newest update the lease's metadata. `is_sent` says whether the caller now sends it to the node.
    pub(crate) fn apply_update(&self, is_sent: bool) {
        let mut state = self.state.lock();
        *self.metadata.lock() = state.waiting.take();
        *self.changed.lock() = clock::now();
        state.last_applied = state.last_update;
        state.is_updating = is_sent && state.is_paced;
    }

    pub(crate) fn set_paced(&self, is_paced: bool) {
        self.state.lock().is_paced = is_paced;
    }

    /// If the lease is paced, waits until the node has answered the update before this one, or the link or the lease has
    /// ended. Cancel safe.
    pub(crate) async fn wait_for_answer(&self, update: u64) {
        let is_answered = || {
            let state = self.state.lock();
            (!state.is_updating || state.last_applied >= update).then_some(())
        };
        wait_for(&self.answered, is_answered).await;
    }

    fn end_update(&self) {
        self.state.lock().is_updating = false;
        self.answered.notify_waiters();
    }

    /// Suspends the lease until the next link.
    pub(crate) fn end_link(&self) {
        self.end_update();
        let mut state = self.state.lock();
        state.due = None;
        state.standing.suspend();
    }

    /// Records a grant or a renewal, and schedules the next renewal.
    pub(crate) fn granted(&self, ttl: Duration, now: Instant) {
        self.end_update();
        let mut state = self.state.lock();
        if state.standing.resolve(Ok(())) != Phase::Ended {
            state.is_denied = false;
            state.ttl = ttl.clamp(TTL.0, TTL.1);
            state.due = Some(now + state.ttl / 3);
        }
    }

    /// Classifies a refusal, and schedules a retry if it is temporary.
    pub(crate) fn refused(&self, refusal: &Refusal, now: Instant) -> AfterRefusal {
        self.end_update();
        let mut state = self.state.lock();
        let retry_at = now + (state.ttl / 3).max(MIN_RETRY);
        let temporary = match refusal {
            // A retry would ask for the same time to live.
            Refusal::Limit { limit, .. } => *limit != Limit::LeaseTtl,
            other => matches!(other, Refusal::Draining | Refusal::Unavailable(_)),
        };
        let (outcome, due) = match state.standing.phase {
            Phase::Active if matches!(refusal, Refusal::Lease(..)) => (AfterRefusal::RetryNow, None),
            // A node that was paused refuses each of the renewals that have queued up meanwhile.
            Phase::Resuming if matches!(refusal, Refusal::Lease(..)) => (AfterRefusal::RetryLater, Some(retry_at)),
            Phase::Active | Phase::Resuming if temporary => (AfterRefusal::RetryLater, Some(retry_at)),
            Phase::Active | Phase::Resuming if matches!(refusal, Refusal::Denied(_)) => {
                let is_known = std::mem::replace(&mut state.is_denied, true);
                let outcome = if is_known { AfterRefusal::RetryLater } else { AfterRefusal::Denied };
                (outcome, Some(retry_at.min(now + MAX_DENIED_RETRY)))
            }
            Phase::Asked => return AfterRefusal::Refused,
            _ => return AfterRefusal::Lost,
        };
        state.due = due;
        state.standing.suspend();
        outcome
    }

    pub(crate) fn end(&self, reason: AnnounceError) {
        self.state.lock().standing.resolve(Err(reason));
        self.ended.notify_waiters();
        self.end_update();
    }

    /// Returns the frames that renew or request the lease, if that is due.
    pub(crate) fn frames_if_due(&self, now: Instant) -> Vec<Control> {
        let mut state = self.state.lock();
        if state.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        let lease = self.number;
        // Repeat the frame if the node does not answer.
        state.due = Some(now + (state.ttl / 3).max(TTL.0 / 3));
        match state.standing.phase {
            Phase::Active => vec![Control::Renew { lease }],
            Phase::Resuming => self.request().into(),
            Phase::Asked | Phase::Ended => {
                state.due = None;
                Vec::new()
            }
        }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.state.lock().due
    }
}
