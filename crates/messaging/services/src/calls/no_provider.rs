//! Calls whose providers have left or cannot be reached, and that wait for another provider.
//!
//! A call that had reached a provider waits until its deadline. A new call waits only as long as a restart may take. A
//! call to a name that had no provider recently fails at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::call::{MissingNodes, Reply, Status, Strategy, not_sent, refused_body};
use sinew_wire::{PeerId, Refusal};

use crate::calls::entry::{CallEntry, ReplyTo, Stage};
use crate::calls::id::Attempt;
use crate::calls::procedure::Procedure;
use crate::calls::replies::refused;
use crate::calls::router::Router;

/// Interval between lookups for a provider.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout of one lookup. It is short, because a provider may connect to this node meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// First and longest backoff before the same unreachable providers are tried again.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// Calls resumed before the task yields.
const BATCH: usize = 256;

/// The most time that a call to all keeps for reporting the members that have not listed their providers.
const REPORT_TIME: Duration = Duration::from_millis(500);

impl CallEntry {
    /// Until when a call to all waits for members to list their providers. The caller must still get the result.
    pub(crate) fn last_moment_for_listings(&self) -> Instant {
        let length = self.deadline.saturating_duration_since(self.opened);
        self.opened + length.saturating_sub(REPORT_TIME.min(length / 4))
    }

    /// Decides whether a call waits after a lookup found no provider and failed with `status`. `returns` is the time
    /// until which a restart is expected. Returns the status to fail with, and when.
    pub(crate) fn wait_after_lookup(
        &self,
        status: Status,
        returns: Option<Instant>,
        now: Instant,
    ) -> Option<(Status, Instant)> {
        if !matches!(self.reply_to, ReplyTo::Peer { .. }) {
            return None;
        }
        let was_lost = self.route.as_ref().is_some_and(|route| route.losses > 0);
        if self.was_queued || was_lost {
            return Some((Status::NotSent, self.deadline));
        }
        let is_to_all = self.route.as_ref().is_some_and(|route| route.strategy == Strategy::All);
        if is_to_all && status == Status::NotSent && now < self.last_moment_for_listings() {
            return Some((status, self.last_moment_for_listings()));
        }
        // Fail early enough for the caller to learn the reason before its own timeout.
        let max_wait = self.deadline.saturating_duration_since(self.opened) / 4 * 3;
        let until = returns?.min(self.opened + max_wait);
        (until > now).then_some((status, until))
    }

    /// Whether a call waits when providers exist but none is available. `unreachable` says that some cannot be reached.
    pub(crate) fn waits_for_provider(&self, unreachable: bool) -> bool {
        let last = self.route.as_ref().and_then(|route| route.last);
        let was_lost = last.map_or(unreachable, |last| match last.status {
            Status::NotSent => last.code != not_sent::DECLINED,
            status => status == Status::Unknown,
        });
        was_lost && matches!(self.reply_to, ReplyTo::Peer { .. })
    }
}

/// The end of an error text for a procedure without a provider, if one of the `unseen` nodes is another one than `own`.
pub fn missing_nodes_text(unseen: &[PeerId], own: PeerId) -> Option<String> {
    let nodes = MissingNodes::names(unseen, Some(own));
    (!nodes.is_empty()).then(|| MissingNodes(&nodes).to_string())
}

impl Router {
    /// The text for a call that has found no provider, if a missing node may have one. The SDKs show what follows the `;`.
    pub(crate) fn name_missing_nodes(&self, entry: &CallEntry, reply: &Reply<'_>) -> Option<String> {
        let route = entry.route.as_ref().filter(|_| matches!(reply.status, Status::NoProvider | Status::NoPeers))?;
        let missing = missing_nodes_text(&self.directory.unseen(&route.procedure.name), self.node)?;
        Some(format!("{}{missing}", String::from_utf8_lossy(reply.body)))
    }

    /// Makes a call wait for a reachable provider. At `until` it fails with `status`.
    pub(crate) fn wait_for_provider(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        status: Status,
        until: Instant,
    ) {
        // Update the table and the list under one lock, so that no task sees the call in only one of them.
        let mut waiters = procedure.waiters.lock();
        let ticket = waiters.tickets + 1;
        let updated = self.table.with(attempt, |entry| {
            (entry.stage, entry.timer) = (Stage::AwaitingProvider { ticket, status }, until);
        });
        if updated.is_none() {
            return;
        }
        waiters.tickets = ticket;
        waiters.calls.insert(ticket, attempt);
        let is_first = !std::mem::replace(&mut waiters.polling, true);
        drop(waiters);
        self.counts.orphaned.inc();
        if is_first {
            tokio::spawn(look_for_providers(Arc::downgrade(self), Arc::clone(procedure)));
        }
    }

    /// Ends a call that no further provider takes. While a silent provider may still answer, the call waits instead.
    pub(crate) fn give_up(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        match self.table.with(attempt, |entry| entry.silent().first().map(|_| entry.deadline)).flatten() {
            Some(deadline) => self.wait_for_provider(attempt, procedure, Status::NotSent, deadline),
            None => self.end_call(attempt, reply, now),
        }
    }

    /// Ends waiting calls because the node drains. Calls that are safe to repeat get [`Refusal::Draining`], so that the
    /// SDK tries another node.
    fn refuse_waiting(self: &Arc<Self>, calls: BTreeMap<u64, Attempt>, now: Instant) {
        let body = refused_body(&Refusal::Draining);
        let refused = refused(&body);
        let lost = Reply::failure(0, Status::NotSent, "the node is shutting down");
        for attempt in calls.into_values() {
            let may_move = self.table.with(attempt, |entry| {
                !entry.maybe_executed || entry.route.as_ref().is_some_and(|route| route.idempotent)
            });
            self.end_call(attempt, if may_move == Some(true) { &refused } else { &lost }, now);
        }
    }

    /// Routes a waiting call again. Providers that it already tried are included, since they may have recovered.
    fn retry_waiting(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        let waits = self.table.with(attempt, |entry| {
            let waits = matches!(entry.stage, Stage::AwaitingProvider { .. });
            if let Some(route) = entry.route.as_mut().filter(|_| waits) {
                route.excluded = route.silent.iter().map(|one| one.pick.id).collect();
                // Repeated searches would use up the attempts of a call whose first provider may still answer.
                if route.silent.is_empty() {
                    route.asked.clear();
                }
            }
            waits
        });
        if waits == Some(true) {
            self.route(attempt, now);
        }
    }
}

/// Looks for providers of a procedure, until no call waits for one.
async fn look_for_providers(router: Weak<Router>, procedure: Arc<Procedure>) {
    let (mut tried, mut again, mut backoff) = (None, clock::now(), BACKOFF.0);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(router) = router.upgrade() else { return };
        if !procedure.waiters.lock().keep_polling() {
            return;
        }
        if router.is_draining() {
            let calls = std::mem::take(&mut procedure.waiters.lock().calls);
            router.refuse_waiting(calls, clock::now());
            continue;
        }
        let Ok(set) = router.directory.providers(&procedure.name, LOOKUP_TIMEOUT).await else { continue };
        if !set.unlisted.is_empty() {
            router.list_others(&procedure);
        }

        let now = clock::now();
        let is_new = tried != Some(set.revision);
        if !(is_new || now >= again) || !procedure.any_available(router.node_and_directory(), |_| true, now) {
            continue;
        }
        backoff = if is_new { BACKOFF.0 } else { (backoff * 2).min(BACKOFF.1) };
        (tried, again) = (Some(set.revision), now + backoff);
        let calls = std::mem::take(&mut procedure.waiters.lock().calls);
        for (n, attempt) in calls.into_values().enumerate() {
            router.retry_waiting(attempt, now);
            if n % BATCH == BATCH - 1 {
                tokio::task::yield_now().await;
            }
        }
    }
}
