//! Calls whose provider, or whose provider's node, does not answer but is not known to be gone.
//!
//! Those that can safely go to another provider do so. The others wait. The provider may only be busy with a
//! handler that blocks, so a running attempt stays open beside its retry, and the first answer counts.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Verb;
use sinew_wire::call::{Flags, Notice, Reply, Status};

use crate::calls::entry::{CallEntry, ReplyTo, SilentAttempt, Stage};
use crate::calls::finish::Cause;
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::provider::LocalProvider;
use crate::calls::router::Router;
use crate::calls::table::{Step, Stepped};
use crate::choice::Pick;

const SILENT: &str = "the provider does not answer";

/// What happens to a running attempt whose provider is silent.
enum Repeat {
    No,
    /// The attempt cannot stay open.
    Instead,
    /// The attempt stays open. The retry replaces this hedge.
    Beside(Option<CallId>),
}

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
        for attempt in self.table.find(|entry| entry.stage.is_at(link)) {
            self.repeat(link, attempt, now);
        }
    }

    /// Also sends a call to another provider, if it is idempotent and was dispatched on this link.
    pub(crate) fn repeat(self: &Arc<Self>, link: &CallLink, attempt: Attempt, now: Instant) {
        let repeat = self.table.with(attempt, |entry| match entry.stage.is_at(link) && self.may_repeat(entry, now) {
            true => entry.keep_open().unwrap_or(Repeat::Instead),
            false => Repeat::No,
        });

        match repeat {
            None | Some(Repeat::No) => {}
            Some(Repeat::Instead) => self.lost(attempt, SILENT, now),
            Some(Repeat::Beside(hedge)) => {
                if let Some(hedge) = hedge {
                    self.cancel_call(hedge, now);
                }
                self.counts.retried.inc();
                self.route(attempt.call.attempt(attempt.index.wrapping_add(1)), now);
            }
        }
    }

    /// Makes a silent attempt the current one again, because it answers, and cancels the retry. Returns `false` if the
    /// call has no such attempt on this link.
    pub(crate) fn resume_silent(self: &Arc<Self>, link: &CallLink, attempt: Attempt, now: Instant) -> bool {
        let stepped = self.table.step(attempt.call, |entry| {
            let Some(route) = entry.route.as_mut().filter(|_| !entry.has_streamed) else { return Step::Ignore };
            let found = route.silent.iter().position(|one| one.index == attempt.index && one.stage.is_at(link));
            let Some(found) = found.filter(|_| link.permit.may(Verb::Serve, &route.procedure.name)) else {
                return Step::Ignore;
            };

            // Calls that were turned away during the silence may have opened the breaker. This answer closes it.
            let SilentAttempt { index, stage, sent, pick, series } = route.silent.swap_remove(found);
            route.series = series;
            let retry_pick = route.pick.replace(Pick { forced: true, ..pick });
            let procedure = Arc::clone(&route.procedure);
            route.listed = None;

            let retry = attempt.call.attempt(std::mem::replace(&mut entry.attempt, index));
            let retry_stage = std::mem::replace(&mut entry.stage, stage);
            let dispatching = std::mem::take(&mut entry.dispatching);
            entry.sent = sent;
            entry.timer = entry.deadline;
            entry.ignore_upload();
            // No attempt may follow, because it would have the number of the cancelled one.
            entry.is_final = true;
            Step::Keep((procedure, retry, retry_stage, retry_pick, dispatching))
        });
        let Stepped::Kept((procedure, retry, stage, pick, dispatching)) = stepped else { return false };

        self.abandon(&procedure, retry, stage, pick, dispatching, now);
        true
    }

    /// Cancels those silent attempts of a call that match.
    pub(crate) fn cancel_silent(self: &Arc<Self>, id: CallId, matches: impl Fn(&SilentAttempt) -> bool, now: Instant) {
        let stepped = self.table.step(id, |entry| {
            let Some(route) = &mut entry.route else { return Step::Ignore };
            let cancelled: Vec<_> = route.silent.extract_if(.., |one| matches(one)).collect();
            Step::Keep((Arc::clone(&route.procedure), cancelled))
        });
        let Stepped::Kept((procedure, cancelled)) = stepped else { return };

        for one in cancelled {
            self.abandon(&procedure, id.attempt(one.index), one.stage, Some(one.pick), false, now);
        }
    }

    fn providers_on(&self, link: &CallLink) -> Vec<Arc<LocalProvider>> {
        let PeerKind::Client { session } = link.kind else { return Vec::new() };
        let instances = self.instances.read();
        let leases = instances.by_lease.range((session, 0)..=(session, u32::MAX));
        leases.filter_map(|(_, id)| instances.by_id.get(id).cloned()).collect()
    }

    /// Whether the caller's node, which may be another one, would retry the call after `Unknown`.
    fn may_repeat(&self, entry: &CallEntry, now: Instant) -> bool {
        match &entry.stage {
            Stage::AtProvider(provider) if entry.route.is_none() => {
                let is_idempotent = entry.flags.contains(Flags::IDEMPOTENT) || provider.is_idempotent();
                is_idempotent
                    && !entry.has_streamed
                    && (!entry.flags.contains(Flags::MORE) || entry.flags.contains(Flags::MOVABLE))
            }
            _ => entry.may_retry(Status::Unknown, self.config.attempts, now),
        }
    }
}

impl CallEntry {
    /// Begins the next attempt beside this one, or leaves that to the caller's node. `None` if neither is possible.
    fn keep_open(&mut self) -> Option<Repeat> {
        let Some(route) = &self.route else {
            let ReplyTo::Peer { link, number } = &self.reply_to else { return None };
            return (!link.is_client()).then(|| {
                link.queue.push_always(|out| Notice::Silent { call: *number }.encode(out));
                Repeat::No
            });
        };

        // The caller sends its argument to one provider at a time.
        let pick = route.pick.filter(|_| self.in_ended && !self.dispatching)?;
        let series = route.series.clone();
        let index = self.attempt;
        let failed = self.fail(&Reply::failure(0, Status::Unknown, SILENT))?;
        self.route.as_mut()?.silent.push(SilentAttempt { index, stage: failed.stage, sent: failed.sent, pick, series });
        Some(Repeat::Beside(failed.hedge))
    }
}
