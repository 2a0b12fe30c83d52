//! Calls whose providers have left or cannot be reached, and that wait for another provider.
//!
//! A call that had reached a provider waits until its deadline. A new call waits only as long as a restart may take. A
//! call to a name that had no provider recently fails at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::call::{MissingNodes, Reply, Status, refused_body};
use sinew_wire::{PeerId, Refusal};

use crate::calls::call::{Call, Stage};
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

/// The end of an error text for a procedure without a provider, if one of the `unseen` nodes is another one than `own`.
pub fn missing_nodes_text(unseen: &[PeerId], own: PeerId) -> Option<String> {
    let nodes = MissingNodes::names(unseen, Some(own));
    (!nodes.is_empty()).then(|| MissingNodes(&nodes).to_string())
}

impl Router {
    /// The text for a call that has found no provider, if a missing node may have one. The SDKs show what follows the `;`.
    pub(crate) fn name_missing_nodes(&self, call: &Call, reply: &Reply<'_>) -> Option<String> {
        let route = call.route().filter(|_| matches!(reply.status, Status::NoProvider | Status::NoPeers))?;
        let missing = missing_nodes_text(&self.directory.unseen(&route.procedure.name), self.node)?;
        Some(format!("{}{missing}", String::from_utf8_lossy(reply.body)))
    }

    /// Makes a call wait for a reachable provider. At `until`, or else at its deadline, it fails with `status`.
    pub(crate) fn wait_for_provider(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        status: Status,
        until: Option<Instant>,
    ) {
        // Update the table and the list under one lock, so that no task sees the call in only one of them.
        let mut waiters = procedure.waiters.lock();
        let ticket = waiters.tickets + 1;
        let stage = Stage::AwaitingProvider { procedure: Arc::clone(procedure), ticket, status };
        let waits =
            |call: &mut Call| call.on_wait(stage).then(|| call.wake_at(until.unwrap_or_else(|| call.deadline())));
        if self.table.with(attempt, waits).flatten().is_none() {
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
        match self.table.with(attempt, |call| call.silent().is_empty()) {
            Some(false) => self.wait_for_provider(attempt, procedure, Status::NotSent, None),
            _ => self.end_call(attempt, reply, now),
        }
    }

    /// Ends waiting calls because the node drains. Calls that are safe to repeat get [`Refusal::Draining`], so that the
    /// SDK tries another node.
    fn refuse_waiting(self: &Arc<Self>, calls: BTreeMap<u64, Attempt>, now: Instant) {
        let body = refused_body(&Refusal::Draining);
        calls.into_values().for_each(|attempt| self.end_call(attempt, &refused(&body), now));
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
            if router.table.with(attempt, Call::on_available) == Some(true) {
                router.route(attempt, now);
            }
            if n % BATCH == BATCH - 1 {
                tokio::task::yield_now().await;
            }
        }
    }
}
