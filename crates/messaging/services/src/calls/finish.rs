//! Ends attempts, and then retries or finishes their calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_observe::RoutingEvent;
use sinew_wire::call::{Flags, Reply, Status, encode_cancel, not_sent};
use sinew_wire::{PeerId, arrays, live};

use crate::calls::call::{AttemptState, Caching, Call, Cause, Ending, NextAttempt, ReplyTo, Retry, Stage};
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::procedure::Procedure;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::{is_not_sent, too_late};
use crate::calls::router::Router;
use crate::calls::service_time::TimeSample;
use crate::calls::stream::ask_for_argument;
use crate::calls::table::Stepped;

impl Router {
    /// Handles a reply frame.
    pub(crate) fn reply(self: &Arc<Self>, link: &Arc<CallLink>, reply: &Reply<'_>, now: Instant) {
        let attempt = Attempt::of_number(reply.call);
        if arrays::is_marked(reply.headers.as_bytes()) {
            self.table.with(attempt, |call| self.expect_arrays_for_caller(call, link));
        }
        self.end_attempt(attempt, Some(link), Cause::Replied, reply, now);
    }

    /// Ends an attempt. The call is retried if possible, and otherwise ends with `reply`.
    ///
    /// `from` is the link that the reply came over. The reply is ignored unless the attempt was dispatched on that
    /// link.
    pub(crate) fn end_attempt(
        self: &Arc<Self>,
        attempt: Attempt,
        from: Option<&CallLink>,
        cause: Cause,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        let stepped = self.table.step(attempt.call, |call| {
            let step = call.on_reply(attempt, from, reply, self.config.attempts, now);
            ask_for_argument(call);
            step
        });
        match stepped {
            Stepped::Nothing if from.is_some_and(|link| self.end_silent(link, attempt, reply, now)) => {}
            Stepped::Nothing => self.counts.late.inc(),
            Stepped::Taken(call) => self.finish(call, cause, reply, now),
            Stepped::Kept(retry) => self.try_again(retry, cause, reply, now),
        }
    }

    /// Handles a reply to an attempt that is not the current one. Returns whether it has ended the call, which only the
    /// answer of a silent attempt does.
    fn end_silent(self: &Arc<Self>, link: &CallLink, attempt: Attempt, reply: &Reply<'_>, now: Instant) -> bool {
        let is_answer = matches!(reply.status, Status::Ok | Status::Application | Status::Panicked);
        let counts = is_answer && self.resume_silent(link, attempt, now);
        match counts {
            true => self.end_call(attempt, reply, now),
            false => self.cancel_silent(attempt.call, |one| one.id == attempt && one.stage.is_at(link), now),
        }
        counts
    }

    /// Ends a call with `reply`, without a retry.
    pub(crate) fn end_call(self: &Arc<Self>, attempt: Attempt, reply: &Reply<'_>, now: Instant) {
        if let Some(call) = self.table.take_if(attempt.call, |call| call.is_ended_by(attempt, None, reply)) {
            self.finish(call, Cause::Replied, reply, now);
        }
    }

    fn try_again(self: &Arc<Self>, retry: Retry, cause: Cause, reply: &Reply<'_>, now: Instant) {
        let Retry { failed, procedure, hedge, next } = retry;
        if let Some(hedge) = hedge {
            self.cancel_call(hedge, now);
        }
        self.release(&failed, cause, Some(TimeSample::Unknown), now);
        let (attempt, pick, took) = (failed.id.next(), failed.pick, now.saturating_duration_since(failed.sent));
        if let Some(pick) = pick {
            procedure.finished(&pick, cause.outcome(reply, took), None, took, now);
        }
        let may_retry = match next {
            NextAttempt::Always => true,
            NextAttempt::InPool(urgency) => {
                if let Some(pick) = pick {
                    procedure.was_too_busy(&pick, urgency, Duration::from_millis(reply.retry_after_ms.into()), now);
                }
                return self.route(attempt, now);
            }
            NextAttempt::Budgeted => procedure.may_retry(reply.status, now),
        };
        if may_retry {
            if !is_not_sent(reply, not_sent::RETURNED) {
                self.counts.retried.inc();
            }
            return self.route(attempt, now);
        }
        self.counts.retries_refused.inc();
        self.give_up(attempt, &procedure, reply, now);
    }

    /// Ends a call that was taken out of the table.
    pub(crate) fn finish(self: &Arc<Self>, mut call: Box<Call>, cause: Cause, reply: &Reply<'_>, now: Instant) {
        let last = match call.stage() {
            Stage::AtProvider(instance) => {
                let load = u32::try_from(instance.load().total()).unwrap_or(u32::MAX);
                let health =
                    if reply.health as u8 > instance.health() as u8 { reply.health } else { instance.health() };
                &Reply { load, health, ..*reply }
            }
            _ => reply,
        };
        let Ending { reply, outcome, sample, took } = call.on_end(cause, last, now);
        let text = match last.status {
            // Only the status `Refused` has an encoded refusal as its body.
            Status::Refused if reply.status != Status::Refused => last.refusal().ok().map(|why| why.to_string()),
            _ => self.name_missing_nodes(&call, last),
        };
        let reply = &text.as_ref().map_or(reply, |text| Reply { body: text.as_bytes(), ..reply });

        let attempt = call.attempt();
        if let Some(route) = call.route() {
            call.silent().iter().for_each(|one| self.abandon(&route.procedure, one, now));
            call.children().for_each(|child| self.cancel_call(child, now));
        }
        self.release(attempt, cause, sample, now);
        if let Some((route, pick)) = call.route().zip(attempt.pick.as_ref()) {
            route.procedure.finished(pick, outcome, call.spec().key, took, now);
        }

        let status = if cause == Cause::Cancelled { Status::Cancelled } else { reply.status };
        count_for_procedure(&call, status, now);
        if call.peer().is_some() {
            self.record(&call, status, now);
        }
        match call.spec().reply_to {
            _ if cause == Cause::Cancelled => {}
            ReplyTo::Peer { ref link, number } => {
                if link.forget(number, attempt.id.call) {
                    self.reply_to_caller(&call, &link.naming(reply, attempt.answerer.as_deref()), now);
                }
            }
            ReplyTo::Gather { parent, index } => self.gathered(parent, index, reply, now),
            ReplyTo::Hedge { parent } => self.hedge_ended(attempt, parent, reply, now),
        }
        if is_too_large_to_cache(&call) {
            self.counts.too_large_to_cache.inc();
        }
        if let Some(route) = call.route() {
            self.share_result(attempt.id, &route.caching, call.has_streamed(), reply, now);
        }
    }

    /// Cancels an attempt that has lost to another one. This does not count against its provider.
    pub(crate) fn abandon(self: &Arc<Self>, procedure: &Procedure, attempt: &AttemptState, now: Instant) {
        self.release(attempt, Cause::Cancelled, Some(TimeSample::Unknown), now);
        if let Some(pick) = &attempt.pick {
            procedure.not_used(pick, now);
        }
    }

    /// Releases the list entry or slot of an attempt, and cancels it at the provider if necessary.
    fn release(self: &Arc<Self>, attempt: &AttemptState, cause: Cause, sample: Option<TimeSample>, now: Instant) {
        if let Some(link) = attempt.stage.link() {
            link.queue.discard((attempt.id.number(), true));
            // A task that is still writing the request sends the cancel itself.
            if !attempt.is_writing && !cause.provider_knows() {
                link.queue.push_always(|out| encode_cancel(attempt.id.number(), out));
            }
            // Only after the cancel, because further parts of an argument pass unconverted from now on.
            if !attempt.is_writing {
                link.conversions.close((attempt.id.number(), true));
            }
            link.done();
        }
        match &attempt.stage {
            Stage::Routing | Stage::Paced | Stage::Parent | Stage::AtNode(_) => {}
            Stage::Resolving(procedure) => procedure.remove_waiting(attempt.id),
            Stage::AwaitingProvider { procedure, ticket, .. } => _ = procedure.waiters.lock().calls.remove(ticket),
            Stage::AwaitingLink { node, .. } => _ = self.nodes.remove_waiting(node, attempt.id),
            Stage::Queued { instance, ticket } => _ = instance.unqueue(*ticket),
            Stage::AtProvider(instance) => {
                self.counts.served.inc();
                match sample {
                    Some(sample) => self.free_slot(instance, sample, now),
                    None => self.fill_slots(instance, now),
                }
            }
        }
    }

    /// Passes a provider's slot to its next queued call, or offers it to calls that wait for other providers.
    pub(crate) fn free_slot(self: &Arc<Self>, instance: &Arc<LocalProvider>, sample: TimeSample, now: Instant) {
        let done = instance.done(sample, now);
        self.reject_queued(instance, done.late, too_late);
        if let Some(next) = done.next {
            self.start(instance, next, now);
        }
        self.send_offers(instance, done.offers, now);
    }

    /// Records a finished call in metrics, traces and the live view.
    fn record(&self, call: &Call, status: Status, now: Instant) {
        let (spec, provider) = (call.spec(), call.provider());
        let took = now.saturating_duration_since(spec.opened);
        if let Some(span) = &spec.span {
            span.end(&self.metrics.spans, provider, status, took);
        }
        // Only the caller's node counts a call.
        let Some(route) = call.route().filter(|_| spec.inquiry.is_none()) else { return };
        self.metrics.calls(status).inc();
        if matches!(status, Status::NoProvider | Status::NoPeers) {
            self.unserved.count(&route.procedure.name, now);
        }
        if status != Status::Cancelled && !call.is_accepted() {
            self.metrics.call_seconds.observe(took, 1);
        }
        // How long an endless stream has lasted is no latency.
        let latency =
            if call.is_accepted() { call.attempt().sent.saturating_duration_since(spec.opened) } else { took };
        self.report(&route.procedure.name, provider, status, latency);
    }

    /// Reports a local client's finished call to the live view.
    pub(crate) fn report(&self, name: &Arc<str>, provider: Option<PeerId>, status: Status, took: Duration) {
        self.metrics.events.emit(|| RoutingEvent {
            kind: live::Kind::Call,
            name: Arc::clone(name),
            provider,
            messages: 1,
            nodes: usize::from(provider.is_some_and(|node| node != self.node)),
            outcome: live::Outcome::of_call(status),
            latency: Some(took),
        });
    }

    /// Handles a cancel frame.
    pub(crate) fn cancel(self: &Arc<Self>, link: &CallLink, number: u64, now: Instant) {
        let id = link.incoming.lock().calls.remove(&number);
        if let Some(id) = id {
            link.queue.discard((number, false));
            self.cancel_call(id, now);
        }

        // A converted answer may outlast its call.
        link.conversions.close((number, false));
    }

    /// Ends a call without sending a reply.
    pub(crate) fn cancel_call(self: &Arc<Self>, id: CallId, now: Instant) {
        if let Some(call) = self.table.take_if(id, |_| true) {
            self.finish(call, Cause::Cancelled, &Reply::failure(0, Status::Cancelled, ""), now);
        }
    }

    /// Cleans up after a connection: cancels the peer's calls, and retries or fails the calls dispatched to it.
    pub(crate) fn link_down(self: &Arc<Self>, link: &Arc<CallLink>, now: Instant) {
        let unsent = link.queue.discard_backlog();
        link.close();
        let incoming = {
            let mut incoming = link.incoming.lock();
            incoming.closed = true;
            std::mem::take(&mut incoming.calls)
        };
        let taken = incoming.into_values().filter_map(|id| self.table.take_if(id, |call| call.came_from(link)));
        // Cancel queued calls first, or they would start as the running ones free their slots.
        let (in_flight, waiting): (Vec<_>, Vec<_>) = taken.partition(|call| call.stage().is_dispatched());
        for call in waiting.into_iter().chain(in_flight) {
            self.finish(call, Cause::Cancelled, &Reply::failure(0, Status::Cancelled, ""), now);
        }
        match link.kind {
            PeerKind::Unary => {}
            PeerKind::Node => self.nodes.link_down(link),
            PeerKind::Client { session } => self.session_ended(session, now),
        }
        if link.in_flight() > 0 {
            for attempt in self.table.find(|call| call.stage().is_at(link)) {
                let (cause, status) = match unsent.binary_search(&attempt.number()) {
                    Ok(_) => (Cause::Unreachable, Status::NotSent),
                    Err(_) => (Cause::Lost, Status::Unknown),
                };
                let reply = Reply::failure(0, status, "the link to the provider was lost");
                self.end_attempt(attempt, Some(link), cause, &reply, now);
            }
        }
        if link.in_flight() > 0 {
            for attempt in self.table.find(|call| call.silent().iter().any(|one| one.stage.is_at(link))) {
                self.cancel_silent(attempt.call, |one| one.stage.is_at(link), now);
            }
        }
    }
}

/// Counts a call, or one part of a call to all, under its procedure and its provider's version.
fn count_for_procedure(call: &Call, status: Status, now: Instant) {
    let (Some(route), spec) = (call.route(), call.spec()) else { return };
    if spec.inquiry.is_some() || call.has_parts() || matches!(spec.reply_to, ReplyTo::Hedge { .. }) {
        return;
    }

    let has_latency = status != Status::Cancelled && !call.is_accepted();
    let latency = has_latency.then(|| now.saturating_duration_since(spec.opened));
    match &call.attempt().series {
        Some(series) => series.record(status, latency),
        None => route.procedure.series_without_choice(None).record(status, latency),
    }
}

/// Whether the cache would have been used, if the argument and the result had each fitted into one frame.
fn is_too_large_to_cache(call: &Call) -> bool {
    let (Some(route), flags) = (call.route(), call.spec().flags) else { return false };
    match route.caching {
        Caching::Leads(..) => call.has_streamed(),
        Caching::Allowed => {
            let is_stream = flags.contains(Flags::ITEMS_IN) || flags.contains(Flags::ITEMS_OUT);
            flags.contains(Flags::MORE) && !is_stream && route.procedure.is_cacheable()
        }
        Caching::Never | Caching::Waits(_) => false,
    }
}
