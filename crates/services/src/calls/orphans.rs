//! Calls whose providers have gone, or can't be reached: they wait for another one.
//!
//! Those that had one wait until their deadlines, new ones as long as it may be a restart. Who calls what nobody provided a
//! moment ago hears at once that there is nobody.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use sinew_wire::Refusal;
use sinew_wire::call::{Reply, Status, refused_body};

use crate::calls::entry::{Entry, Place, Up};
use crate::calls::procedure::Procedure;
use crate::calls::service::{Counts, Service};
use crate::calls::table::CallId;

/// How often it is looked whether there is a provider.
const LOOK: Duration = Duration::from_millis(20);

/// Longest time that a look waits for other nodes: one may have come to this node meanwhile.
const ASKING: Duration = Duration::from_millis(200);

/// How long the same providers are left alone after they could not be reached: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// Calls that go on before other tasks have their turn.
const BATCH: usize = 256;

/// The calls of one procedure that wait for a provider, in order.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    calls: BTreeMap<u64, (CallId, u8)>,
    tickets: u64,
    /// A task looks for providers.
    looking: bool,
}

impl Orphans {
    /// Adds a call. Whether somebody has to begin to look for providers.
    fn add(&mut self, ticket: u64, call: (CallId, u8)) -> bool {
        self.tickets = ticket;
        self.calls.insert(ticket, call);
        !std::mem::replace(&mut self.looking, true)
    }

    /// A call does not wait any more.
    pub(crate) fn remove(&mut self, ticket: u64) {
        self.calls.remove(&ticket);
    }

    /// Whether some wait. If not, nobody looks for providers any more.
    fn any(&mut self) -> bool {
        self.looking = !self.calls.is_empty();
        self.looking
    }

    pub(crate) fn len(&self) -> usize {
        self.calls.len()
    }
}

impl Entry {
    /// Until when a call for which there is no provider now waits for one, if it does, and what its caller hears if none comes.
    /// `status` says why there is none, `returns` until when one is expected.
    pub(crate) fn outlives_providers(
        &self,
        status: Status,
        returns: Option<Instant>,
        now: Instant,
    ) -> Option<(Status, Instant)> {
        if !matches!(self.up, Up::Link { .. }) {
            return None;
        }
        let was_lost = self.route.as_ref().is_some_and(|route| route.losses > 0);
        if self.waited || was_lost {
            return Some((Status::NotSent, self.deadline));
        }
        // Its caller hears why before it gives up by itself.
        let patience = self.deadline.saturating_duration_since(self.opened) / 4 * 3;
        let until = returns?.min(self.opened + patience);
        (until > now).then_some((status, until))
    }

    /// Whether a call for which no provider may be called now waits for one. `unreachable`: some could not be reached.
    pub(crate) fn waits_for_provider(&self, unreachable: bool) -> bool {
        let last = self.route.as_ref().and_then(|route| route.last);
        let was_lost = last.map_or(unreachable, |last| matches!(last.status, Status::NotSent | Status::Unknown));
        was_lost && matches!(self.up, Up::Link { .. })
    }
}

impl Service {
    /// Has a call wait until there is a provider that can be reached.
    pub(crate) fn wait_for_provider(
        self: &Arc<Self>,
        id: CallId,
        attempt: u8,
        procedure: &Arc<Procedure>,
        status: Status,
        until: Instant,
    ) {
        // Both under one lock: nobody finds it in one of the two places only.
        let mut orphans = procedure.orphans.lock();
        let ticket = orphans.tickets + 1;
        let noted = self.table.with(id, attempt, |entry| {
            (entry.place, entry.timer) = (Place::Orphaned { ticket, status }, until);
        });
        if noted.is_none() {
            return;
        }
        let is_first = orphans.add(ticket, (id, attempt));
        drop(orphans);
        Counts::count(&self.counts.orphaned);
        if is_first {
            tokio::spawn(look_for_providers(Arc::downgrade(self), Arc::clone(procedure)));
        }
    }

    /// Those that wait when the node drains may find one from another node, to which their callers go.
    fn send_away(self: &Arc<Self>, calls: BTreeMap<u64, (CallId, u8)>, now: Instant) {
        let body = refused_body(&Refusal::Draining);
        let refused = Reply { body: &body, ..Reply::failure(0, Status::Refused, "") };
        let lost = Reply::failure(0, Status::NotSent, "the node is shutting down");
        for (id, attempt) in calls.into_values() {
            let may_move = self
                .table
                .with(id, attempt, |entry| !entry.maybe || entry.route.as_ref().is_some_and(|route| route.idempotent));
            self.end_here(id, attempt, if may_move == Some(true) { &refused } else { &lost }, now);
        }
    }

    /// There may be a provider again. Those that have just been tried may have come back too.
    fn begin_again(self: &Arc<Self>, id: CallId, attempt: u8, now: Instant) {
        let waits = self.table.with(id, attempt, |entry| {
            let waits = matches!(entry.place, Place::Orphaned { .. });
            if let Some(route) = entry.route.as_mut().filter(|_| waits) {
                route.excluded.clear();
            }
            waits
        });
        if waits == Some(true) {
            self.route(id, attempt, now);
        }
    }
}

/// Looks for providers of a procedure, until no call waits for one.
async fn look_for_providers(service: Weak<Service>, procedure: Arc<Procedure>) {
    let (mut tried, mut again, mut pause) = (None, Instant::now(), PAUSES.0);
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(service) = service.upgrade() else { return };
        if !procedure.orphans.lock().any() {
            return;
        }
        if service.is_draining() {
            let calls = std::mem::take(&mut procedure.orphans.lock().calls);
            service.send_away(calls, Instant::now());
            continue;
        }
        let Ok(set) = service.directory.providers(&procedure.name, ASKING).await else { continue };
        let now = Instant::now();
        let is_new = tried != Some(set.revision);
        if !(is_new || now >= again) || !procedure.has_one(service.view_of_realm(), |_| true, now) {
            continue;
        }
        pause = if is_new { PAUSES.0 } else { (pause * 2).min(PAUSES.1) };
        (tried, again) = (Some(set.revision), now + pause);
        let calls = std::mem::take(&mut procedure.orphans.lock().calls);
        for (n, (id, attempt)) in calls.into_values().enumerate() {
            service.begin_again(id, attempt, now);
            if n % BATCH == BATCH - 1 {
                tokio::task::yield_now().await;
            }
        }
    }
}
