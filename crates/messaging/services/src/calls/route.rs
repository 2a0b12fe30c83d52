//! Chooses a provider for a call, and queues the call for that provider or for its node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::call::{CallFrame, Flags, Reply, Status, Strategy};

use crate::calls::call::{Call, Cause, Routing, Stage, Stranded};
use crate::calls::id::Attempt;
use crate::calls::node_links::LinkLookup;
use crate::calls::procedure::{Chosen, Picked, Procedure, Unavailable};
use crate::calls::provider::{Admission, Applicant, LocalProvider};
use crate::calls::replies::{BUSY_MS, FULL_OF_STREAMS, overloaded, too_late};
use crate::calls::router::Router;
use crate::choice::{Choice, InstanceId, Urgency};
use crate::find::{Providers, ProvidersError, Scope};

/// Queued calls rejected before the task yields.
const BATCH: usize = 256;

/// The most providers that a call asks in search of one that can meet its deadline.
const MAX_ASKED: usize = 32;

impl Router {
    /// Chooses a provider for an attempt and sends the attempt there.
    pub(crate) fn route(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        self.route_among(attempt, None, now);
    }

    /// `all` is the result of a lookup of all providers. The attempt goes on with it, even if it is incomplete.
    fn route_among(self: &Arc<Self>, attempt: Attempt, all: Option<&Arc<Providers>>, now: Instant) {
        let Some(Some(routing)) = self.table.with(attempt, Call::on_routing) else { return };
        let Routing { procedure, strategy, request, excluded, may_use_cache, offered, search } = routing;
        if let Some(chosen) = offered.and_then(|id| procedure.choose_taker(&id, now)) {
            self.counts.moved.inc();
            return self.send(attempt, &procedure, chosen, now);
        }
        if let Some((urgency, asked)) = search {
            return self.search_pool(attempt, &procedure, urgency, &asked, now);
        }
        if strategy == Strategy::All {
            return self.gather(attempt, &procedure, all, now);
        }
        let key = match request.as_deref().map(CallFrame::decode) {
            Some(Ok(CallFrame::Request(request))) if request.flags.contains(Flags::INSTANCE) => {
                return self.route_to_instance(attempt, &procedure, &request, all, &excluded, now);
            }
            Some(Ok(CallFrame::Request(request))) => request.key,
            _ => &[],
        };
        match procedure.choose(self.node_and_directory(), all, Choice { strategy, key }, &excluded, may_use_cache, now)
        {
            Chosen::One(picked) => self.send(attempt, &procedure, picked, now),
            Chosen::Cacheable(properties) => self.answer_from_cache(attempt, &properties, now),
            Chosen::Unknown if strategy == Strategy::Sticky => self.resolve(attempt, &procedure, Scope::All),
            Chosen::Unknown => self.resolve(attempt, &procedure, Scope::Sample),
            Chosen::Failing => self.resolve(attempt, &procedure, Scope::All),
            Chosen::Unavailable(unavailable) => self.none_available(attempt, &procedure, unavailable, now),
        }
    }

    /// Sends a call for which some providers were too busy to the most promising of the others.
    fn search_pool(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        urgency: Urgency,
        asked: &[InstanceId],
        now: Instant,
    ) {
        let choose = || procedure.choose_in_time(self.node_and_directory(), urgency, asked, now);
        let Some(picked) = (asked.len() < MAX_ASKED).then(choose).flatten() else {
            return self.none_available(attempt, procedure, procedure.unavailable(now), now);
        };

        self.table.with(attempt, |call| call.on_asked(picked.pick.id));
        self.counts.retried.inc();
        self.send(attempt, procedure, picked, now);
    }

    /// Sends a call to the instance that was chosen.
    pub(crate) fn send(self: &Arc<Self>, attempt: Attempt, procedure: &Procedure, picked: Picked, now: Instant) {
        let pick = picked.pick;
        let updated = self.table.with(attempt, |call| Some((call.on_chosen(picked, self.node)?, call.wants_hedge())));
        // Cancelled meanwhile.
        let Some(Some((call, wants_hedge))) = updated else {
            return procedure.not_used(&pick, now);
        };
        if wants_hedge {
            self.hedge_later(attempt, procedure, now);
        }
        self.counts.dispatched.inc();
        if pick.id.node == self.node {
            match self.instance(pick.id.id) {
                Some(instance) => self.admit(&call, &instance, now),
                None => self.provider_gone(attempt, now),
            }
        } else {
            self.send_to_node(attempt, pick.id, now);
        }
    }

    pub(crate) fn send_to_node(self: &Arc<Self>, attempt: Attempt, target: InstanceId, now: Instant) {
        let lookup = match self.nodes.link(&target.node) {
            Some(link) => LinkLookup::Ready(link),
            None => self.nodes.link_or_wait(target.node, attempt),
        };
        match lookup {
            LinkLookup::Ready(link) => {
                self.dispatch_to_node(attempt, &link, now);
            }
            LinkLookup::Waits => {
                // The call may have ended before it was added to the list.
                if !self.wait_for_link(attempt, now) {
                    self.nodes.remove_waiting(&target.node, attempt);
                }
            }
            LinkLookup::Full => self.overloaded(attempt, BUSY_MS, "too many calls wait for a link to that node", now),
        }
    }

    /// Starts, queues or rejects a call to a local provider.
    pub(crate) fn admit(self: &Arc<Self>, call: &Applicant, instance: &Arc<LocalProvider>, now: Instant) {
        let attempt = call.attempt;
        match instance.admit(call, now) {
            Admission::Start => self.start(instance, attempt, now),
            Admission::Queued { ticket, evicted } => {
                self.counts.queued.inc();
                self.queued(attempt, instance, ticket, now);
                self.reject_queued(instance, evicted.into_iter().collect(), |after| {
                    overloaded(after, "evicted from the provider's full queue")
                });
            }
            Admission::Full => {
                self.overloaded(attempt, instance.retry_after_ms(now), "the provider's queue is too long", now);
            }
            Admission::TooLate => self.reject(attempt, &too_late(instance.retry_after_ms(now)), now),
            Admission::FullOfStreams => self.overloaded(attempt, BUSY_MS, FULL_OF_STREAMS, now),
            Admission::Closed => self.provider_gone(attempt, now),
        }
    }

    /// Records that a call is queued, unless it has already been dispatched or has ended.
    fn queued(self: &Arc<Self>, attempt: Attempt, instance: &Arc<LocalProvider>, ticket: u64, now: Instant) {
        let updated = self.table.with(attempt, |call| {
            if call.on_queued(instance, ticket, &self.config, now) {
                self.report_waiting(call, now);
            }
        });
        if updated.is_none() {
            instance.unqueue(ticket);
        }
    }

    /// Fails attempts that were removed from a local provider's queue as overloaded. `reply` gets the retry delay.
    pub(crate) fn reject_queued(
        self: &Arc<Self>,
        instance: &Arc<LocalProvider>,
        calls: Vec<Attempt>,
        reply: fn(u32) -> Reply<'static>,
    ) {
        if calls.is_empty() {
            return;
        }
        let (router, after_ms) = (Arc::clone(self), instance.retry_after_ms(clock::now()));
        // A new task avoids recursion, since each retry may evict calls from another queue.
        tokio::spawn(async move {
            for batch in calls.chunks(BATCH) {
                let now = clock::now();
                batch.iter().for_each(|attempt| router.reject(*attempt, &reply(after_ms), now));
                tokio::task::yield_now().await;
            }
        });
    }

    /// Looks up the providers of a procedure, then routes the call again.
    pub(crate) fn resolve(self: &Arc<Self>, attempt: Attempt, procedure: &Arc<Procedure>, scope: Scope) {
        if self.table.with(attempt, |call| call.on_wait(Stage::Resolving(Arc::clone(procedure)))) == Some(true) {
            self.look_up(Some(attempt), procedure, scope);
        }
    }

    /// Asks the nodes whose providers are not listed yet, in the background.
    pub(crate) fn list_others(self: &Arc<Self>, procedure: &Arc<Procedure>) {
        if procedure.lacks_others() {
            self.look_up(None, procedure, Scope::All);
        }
    }

    fn look_up(self: &Arc<Self>, attempt: Option<Attempt>, procedure: &Arc<Procedure>, scope: Scope) {
        if procedure.wait(attempt, scope) {
            let (router, procedure) = (Arc::clone(self), Arc::clone(procedure));
            tokio::spawn(async move {
                let found = match scope {
                    Scope::All => router.directory.all_providers(&procedure.name).await,
                    _ => router.directory.providers(&procedure.name, Duration::ZERO).await,
                };
                let now = clock::now();
                let waiting = procedure.resolved(scope, found.as_ref().ok(), router.node, now);
                for attempt in waiting {
                    match &found {
                        Ok(set) => router.resume(attempt, (scope == Scope::All).then_some(set), now),
                        Err(error) => router.not_found(attempt, &procedure, error, now),
                    }
                }
            });
        }
    }

    /// Routes a call that waited for a lookup.
    fn resume(self: &Arc<Self>, attempt: Attempt, all: Option<&Arc<Providers>>, now: Instant) {
        if self.table.with(attempt, |call| matches!(call.stage(), Stage::Resolving(_))) == Some(true) {
            self.route_among(attempt, all, now);
        }
    }

    fn not_found(self: &Arc<Self>, attempt: Attempt, procedure: &Arc<Procedure>, error: &ProvidersError, now: Instant) {
        let status = match error {
            ProvidersError::NotFound => Status::NoProvider,
            ProvidersError::NoPeers => Status::NoPeers,
            ProvidersError::TimedOut | ProvidersError::Refused(_) => Status::NotSent,
        };
        self.wait_or_fail(attempt, procedure, status, &error.to_string(), now);
    }

    /// Fails a call that has no provider, unless one is expected to return.
    fn wait_or_fail(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        status: Status,
        text: &str,
        now: Instant,
    ) {
        let returns = self.directory.returns_until(&procedure.name);
        if let Some(Some((status, until))) =
            self.table.with(attempt, |call| call.wait_after_lookup(status, returns, now))
        {
            return self.wait_for_provider(attempt, procedure, status, Some(until));
        }
        self.end_call(attempt, &Reply::failure(0, status, text), now);
    }

    /// Handles a call for which every known provider is unavailable or was already tried.
    pub(crate) fn none_available(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        Unavailable { providers, next, unreachable, resting, is_partial }: Unavailable,
        now: Instant,
    ) {
        // A draining node does not wait for providers, so it asks for them now.
        let needs_others = self.is_draining() || providers == 0 || resting.is_some();
        let stranded = self.table.with(attempt, |call| call.on_stranded(unreachable, needs_others));
        let Some(Some(Stranded { is_stale, may_ask_all, waits, last, declined })) = stranded else { return };
        if is_stale {
            self.directory.forget(&procedure.name);
            return self.resolve(attempt, procedure, Scope::Sample);
        }
        if may_ask_all && procedure.lacks_others() {
            return self.resolve(attempt, procedure, Scope::All);
        }
        if waits {
            return self.wait_for_provider(attempt, procedure, Status::NotSent, None);
        }
        let reply = match last {
            Some(last) => {
                let text = match (last.status, &declined) {
                    (Status::NotSent, Some(reason)) => &**reason,
                    (Status::Overloaded, _) => "the providers are overloaded",
                    _ => "no other provider is available",
                };
                Reply { body: text.as_bytes(), ..last }
            }
            None if resting.is_some() => Reply::failure(0, Status::NotSent, resting.unwrap_or_default()),
            None if providers == 0 => {
                let (status, text) = match &procedure.version {
                    _ if is_partial => (Status::NotSent, "a node that may have providers has not answered".to_owned()),
                    Some(version) => (Status::NoProvider, format!("nobody provides version {version}")),
                    None => (Status::NoProvider, "nobody provides it".to_owned()),
                };
                return self.wait_or_fail(attempt, procedure, status, &text, now);
            }
            None => {
                let next = next.map_or(BUSY_MS, |next| u32::try_from(next.as_millis()).unwrap_or(u32::MAX).max(1));
                overloaded(next, "all providers have failed recently")
            }
        };
        self.give_up(attempt, procedure, &reply, now);
    }

    pub(crate) fn provider_gone(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        self.not_sent(attempt, "there is no such provider any more", now);
    }

    pub(crate) fn overloaded(self: &Arc<Self>, attempt: Attempt, after_ms: u32, text: &str, now: Instant) {
        self.reject(attempt, &overloaded(after_ms, text), now);
    }

    fn reject(self: &Arc<Self>, attempt: Attempt, reply: &Reply<'_>, now: Instant) {
        self.counts.overloaded.inc();
        self.end_attempt(attempt, None, Cause::Replied, reply, now);
    }
}
