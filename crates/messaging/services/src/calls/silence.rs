//! Calls whose provider, or whose provider's node, does not answer but is not known to be gone.
//!
//! Those that can safely go to another provider do so. The others wait. The provider may only be busy with a
//! handler that blocks, so a running attempt stays open beside its retry, and the first answer counts.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Verb;
use sinew_wire::call::{Notice, Reply, Status};

use crate::calls::call::{AttemptState, Cause, Silence};
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::provider::LocalProvider;
use crate::calls::router::Router;
use crate::calls::stream::ask_for_argument;

const SILENT: &str = "the provider does not answer";

impl Router {
    /// Sends new calls to this peer, and those that have waited for it.
    pub(crate) fn attach(self: &Arc<Self>, link: &Arc<CallLink>, now: Instant) {
        link.set_silent(false);
        if link.kind == PeerKind::Node {
            self.procedures.all().iter().for_each(|procedure| procedure.reached(&link.peer));
            for attempt in self.nodes.link_up(link) {
                self.dispatch_to_node(attempt, link, now);
            }
        }
    }

    /// Sends no new calls to this peer.
    pub(crate) fn detach(&self, link: &CallLink) {
        link.set_silent(true);
        if link.kind == PeerKind::Node {
            self.nodes.link_down(link);
        }
    }

    /// Retries the calls to a detached peer that were not sent or are idempotent.
    pub(crate) fn fail_over(self: &Arc<Self>, link: &CallLink, now: Instant) {
        let not_sent = Reply::failure(0, Status::NotSent, SILENT);

        // Queued calls go first, or they would start as the others free their slots.
        for attempt in self.providers_on(link).iter().flat_map(|provider| provider.take_queued()) {
            self.end_attempt(attempt, None, Cause::Unreachable, &not_sent, now);
        }
        if link.in_flight() == 0 {
            return;
        }

        for number in link.queue.recall() {
            self.end_attempt(Attempt::of_number(number), Some(link), Cause::Unreachable, &not_sent, now);
        }
        for attempt in self.table.find(|call| call.stage().is_at(link)) {
            self.repeat(link, attempt, now);
        }
    }

    /// Also sends a call to another provider, if it is idempotent and was dispatched on this link.
    pub(crate) fn repeat(self: &Arc<Self>, link: &CallLink, attempt: Attempt, now: Instant) {
        let silence = self
            .table
            .with(attempt, |call| call.on_silence(link, self.config.attempts, now).inspect(|_| ask_for_argument(call)));

        match silence.flatten() {
            None => {}
            Some(Silence::Tell(node, call)) => node.queue.push_always(|out| Notice::Silent { call }.encode(out)),
            Some(Silence::Fail) => self.lost(attempt, SILENT, now),
            Some(Silence::Beside(hedge)) => {
                if let Some(hedge) = hedge {
                    self.cancel_call(hedge, now);
                }
                self.counts.retried.inc();
                self.route(attempt.next(), now);
            }
        }
    }

    /// Makes a silent attempt the current one again, because it answers, and cancels the retry. Returns `false` if the
    /// call has no such attempt on this link.
    pub(crate) fn resume_silent(self: &Arc<Self>, link: &CallLink, attempt: Attempt, now: Instant) -> bool {
        let resumed = self.table.update(attempt.call, |call| {
            let route = call.route().filter(|route| link.permit.may(Verb::Serve, &route.procedure.name))?;
            Some((Arc::clone(&route.procedure), call.on_silent_answer(attempt, link)?))
        });
        resumed.map(|(procedure, retry)| self.abandon(&procedure, &retry, now)).is_some()
    }

    /// Cancels those silent attempts of a call that match.
    pub(crate) fn cancel_silent(self: &Arc<Self>, id: CallId, matches: impl Fn(&AttemptState) -> bool, now: Instant) {
        while let Some((one, procedure)) =
            self.table.update(id, |call| Some((call.take_silent(&matches)?, Arc::clone(&call.route()?.procedure))))
        {
            self.abandon(&procedure, &one, now);
        }
    }

    fn providers_on(&self, link: &CallLink) -> Vec<Arc<LocalProvider>> {
        let PeerKind::Client { session } = link.kind else { return Vec::new() };
        let instances = self.instances.read();
        let leases = instances.by_lease.range((session, 0)..=(session, u32::MAX));
        leases.filter_map(|(_, id)| instances.by_id.get(id).cloned()).collect()
    }
}
