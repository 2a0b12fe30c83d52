//! Ends attempts, and then retries or finishes their calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::CallQueueError;
use sinew_observe::RoutingEvent;
use sinew_wire::call::{Flags, Reply, Status, encode_cancel, not_sent};
use sinew_wire::{PeerId, ProviderHealth, live};

use crate::calls::entry::{Caching, CallEntry, FailedAttempt, NextAttempt, ReplyTo, Stage, is_not_sent};
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::procedure::Procedure;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::too_late;
use crate::calls::router::Router;
use crate::calls::service_time::TimeSample;
use crate::calls::table::{Step, Stepped};
use crate::choice::{Outcome, Pick};

/// Replies up to this size are sent even if the call queue and its backlog are full.
const SMALL: usize = 1 << 10;

/// Why an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The reply gives the reason.
    Replied,
    /// The instance no longer exists.
    Gone,
    /// The request could not be dispatched.
    Unreachable,
    /// The link was lost after dispatch.
    Lost,
    /// The deadline passed after dispatch.
    TimedOut,
    /// The deadline passed before dispatch.
    TimedOutWaiting,
    /// The caller cancelled it or disconnected.
    Cancelled,
    /// The hedge answered first.
    HedgeWon,
    /// The access list no longer allows the call.
    Denied,
}

impl Cause {
    /// The outcome to record for the provider.
    fn outcome(self, reply: &Reply<'_>, took: Duration) -> Outcome {
        match self {
            Self::Gone | Self::Unreachable | Self::Lost => Outcome::NetworkFailure,
            Self::TimedOut => Outcome::Timeout,
            Self::Cancelled | Self::TimedOutWaiting | Self::Denied => Outcome::NotCounted,
            // The slow provider has not answered, so the time so far is a lower bound on its latency.
            Self::HedgeWon => Outcome::Success { latency: took, load: 1, health: ProviderHealth::Good },
            Self::Replied => match reply.status {
                Status::Ok => Outcome::Success { latency: took, load: reply.load, health: reply.health },
                Status::Application => Outcome::Error { latency: took, load: reply.load, health: reply.health },
                Status::Panicked => Outcome::Failure,
                Status::NotSent if reply.code == not_sent::RETURNED => Outcome::NotCounted,
                Status::NotSent if reply.code == not_sent::DECLINED => Outcome::Failure,
                Status::Unknown | Status::NotSent => Outcome::NetworkFailure,
                Status::Overloaded => {
                    Outcome::Overloaded { retry_after: Duration::from_millis(reply.retry_after_ms.into()) }
                }
                Status::TimedOut => Outcome::Timeout,
                Status::NoProvider | Status::NoPeers | Status::Cancelled | Status::Refused => Outcome::NotCounted,
            },
        }
    }

    /// The sample for the provider's time per call. An abandoned stream gives none, because its caller decides how long
    /// it lasts.
    fn sample(self, reply: &Reply<'_>, took: Duration, is_unary: bool) -> TimeSample {
        match self {
            Self::Replied if matches!(reply.status, Status::Ok | Status::Application | Status::Panicked) => {
                TimeSample::Answered(took)
            }
            Self::TimedOut | Self::Cancelled | Self::HedgeWon if is_unary => TimeSample::AtLeast(took),
            _ => TimeSample::Unknown,
        }
    }

    /// Whether the provider needs no cancel frame.
    const fn provider_knows(self) -> bool {
        matches!(self, Self::Replied | Self::Gone | Self::Unreachable)
    }
}

/// How an attempt ended.
struct Ending {
    dispatching: bool,
    cause: Cause,
    /// `None` for an endless stream, whose acceptance has given the sample.
    sample: Option<TimeSample>,
}

impl Router {
    /// Handles a reply frame.
    pub(crate) fn reply(self: &Arc<Self>, link: &Arc<CallLink>, reply: &Reply<'_>, now: Instant) {
        let attempt = Attempt::of_number(reply.call);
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
        let stepped = self.table.step(attempt.call, |entry| {
            if entry.attempt != attempt.index || from.is_some_and(|link| !entry.stage.is_at(link)) {
                return Step::Ignore;
            }
            if !entry.may_retry_after(reply, self.config.attempts, now) {
                return Step::Take;
            }
            entry.fail(reply).map_or(Step::Take, Step::Keep)
        });
        match stepped {
            Stepped::Nothing => self.end_earlier_attempt(attempt, from, reply, now),
            Stepped::Taken(entry) => self.finish(attempt.call, entry, cause, reply, now),
            Stepped::Kept(failed) => self.try_again(attempt, failed, cause, reply, now),
        }
    }

    /// Handles the end of an attempt that is not the current one. Only the answer of a silent attempt still counts.
    fn end_earlier_attempt(
        self: &Arc<Self>,
        attempt: Attempt,
        from: Option<&CallLink>,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        if let Some(link) = from {
            let is_answer = matches!(reply.status, Status::Ok | Status::Application | Status::Panicked);
            if is_answer && self.resume_silent(link, attempt, now) {
                return self.end_call(attempt, reply, now);
            }
            self.cancel_silent(attempt.call, |one| one.index == attempt.index && one.stage.is_at(link), now);
        }
        self.counts.late.inc();
    }

    /// Ends a call with `reply`, without a retry.
    pub(crate) fn end_call(self: &Arc<Self>, attempt: Attempt, reply: &Reply<'_>, now: Instant) {
        if let Some(entry) = self.table.take_if(attempt.call, |entry| entry.attempt == attempt.index) {
            self.finish(attempt.call, entry, Cause::Replied, reply, now);
        }
    }

    fn try_again(
        self: &Arc<Self>,
        attempt: Attempt,
        failed: FailedAttempt,
        cause: Cause,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        let FailedAttempt { stage, dispatching, sent, pick, procedure, hedge, next } = failed;
        if let Some(hedge) = hedge {
            self.cancel_call(hedge, now);
        }
        let took = now.saturating_duration_since(sent);
        self.release(attempt, stage, Ending { dispatching, cause, sample: Some(TimeSample::Unknown) }, now);
        let attempt = attempt.call.attempt(attempt.index.wrapping_add(1));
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
    pub(crate) fn finish(
        self: &Arc<Self>,
        id: CallId,
        mut entry: Box<CallEntry>,
        cause: Cause,
        reply: &Reply<'_>,
        now: Instant,
    ) {
        let attempt = id.attempt(entry.attempt);
        let took = now.saturating_duration_since(entry.sent);
        let stage = std::mem::replace(&mut entry.stage, Stage::Routing);
        let explanation = self.name_missing_nodes(&entry, reply);
        let reply = &explanation.as_ref().map_or(*reply, |text| Reply { body: text.as_bytes(), ..*reply });
        let reply = match &stage {
            Stage::AtProvider(instance) => {
                let load = u32::try_from(instance.load().total()).unwrap_or(u32::MAX);
                let health =
                    if reply.health as u8 > instance.health() as u8 { reply.health } else { instance.health() };
                &Reply { load, health, ..*reply }
            }
            _ => reply,
        };
        if let Some(route) = &mut entry.route {
            unlist(&route.procedure, attempt, &stage);
            while let Some(one) = route.silent.pop() {
                self.abandon(&route.procedure, id.attempt(one.index), one.stage, Some(one.pick), false, now);
            }
        }
        if let Some(hedge) = entry.route.as_mut().and_then(|route| route.hedge.take()) {
            entry.maybe_executed = true;
            self.cancel_call(hedge, now);
        }
        let is_counted_by_parts = entry.gather.is_some();
        if let Some(gather) = entry.gather.take() {
            // The parent is never dispatched, but its children may have run.
            entry.maybe_executed = true;
            gather.open_children().for_each(|child| self.cancel_call(child, now));
        }
        let provider = entry.route.as_ref().and_then(|route| route.provider());
        let sample = (!entry.is_accepted()).then(|| cause.sample(reply, took, entry.is_unary()));
        if let Some(endless) = &mut entry.endless {
            endless.slot = None;
        }
        self.release(attempt, stage, Ending { dispatching: entry.dispatching, cause, sample }, now);
        let outcome = match cause.outcome(reply, took) {
            _ if entry.is_accepted() => Outcome::NotCounted,
            // The caller decides how long a stream lasts, unless the provider never answers.
            Outcome::Timeout if entry.has_streamed || !entry.in_ended => Outcome::NotCounted,
            // The call has never left the queue on the provider's node.
            Outcome::Timeout if entry.route.as_ref().is_some_and(|route| route.listed.is_some()) => Outcome::NotCounted,
            outcome => outcome,
        };
        if let Some(route) = &mut entry.route
            && let Some(pick) = route.pick.take()
        {
            route.procedure.finished(&pick, outcome, entry.key, took, now);
        }
        let reply = &entry.end(reply);
        if !is_counted_by_parts {
            count_for_procedure(&entry, if cause == Cause::Cancelled { Status::Cancelled } else { reply.status }, now);
        }
        match &entry.reply_to {
            ReplyTo::Peer { .. } if cause == Cause::Cancelled => self.record(&entry, provider, Status::Cancelled, now),
            _ if cause == Cause::Cancelled => {}
            ReplyTo::Peer { link, number } => {
                self.record(&entry, provider, reply.status, now);
                if link.forget(*number, id) {
                    deliver(link, *number, reply);
                }
            }
            ReplyTo::Gather { parent, index } => self.gathered(*parent, *index, reply, now),
            ReplyTo::Hedge { parent } => {
                let series = entry.route.as_mut().and_then(|route| route.series.take());
                self.hedge_answered(id, *parent, series, reply, now);
            }
        }
        if is_too_large_to_cache(&entry) {
            self.counts.too_large_to_cache.inc();
        }
        let caching = entry.route.map_or(Caching::Never, |route| route.caching);
        self.share_result(attempt, caching, entry.has_streamed, reply, now);
    }

    /// Cancels an attempt that has lost to another one. This does not count against its provider.
    pub(crate) fn abandon(
        self: &Arc<Self>,
        procedure: &Procedure,
        attempt: Attempt,
        stage: Stage,
        pick: Option<Pick>,
        dispatching: bool,
        now: Instant,
    ) {
        unlist(procedure, attempt, &stage);
        self.release(
            attempt,
            stage,
            Ending { dispatching, cause: Cause::Cancelled, sample: Some(TimeSample::Unknown) },
            now,
        );
        if let Some(pick) = pick {
            procedure.not_used(&pick, now);
        }
    }

    /// Releases the queue position or slot of an attempt, and cancels it at the provider if necessary.
    fn release(self: &Arc<Self>, attempt: Attempt, stage: Stage, ending: Ending, now: Instant) {
        if let Some(link) = stage.link() {
            link.queue.discard((attempt.number(), true));
            // A task that is still dispatching the request sends the cancel itself.
            if !ending.dispatching && !ending.cause.provider_knows() {
                link.queue.push_always(|out| encode_cancel(attempt.number(), out));
            }
        }
        match stage {
            Stage::Routing | Stage::Paced | Stage::Resolving | Stage::Parent | Stage::AwaitingProvider { .. } => {}
            Stage::AwaitingLink { node, .. } => {
                self.nodes.remove_waiting(&node, attempt);
            }
            Stage::Queued { instance, ticket } => _ = instance.unqueue(ticket),
            Stage::AtNode(link) => link.done(),
            Stage::AtProvider(instance) => {
                instance.link.done();
                self.counts.served.inc();
                match ending.sample {
                    Some(sample) => self.free_slot(&instance, sample, now),
                    None => self.fill_slots(&instance, now),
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

    /// Records a finished call in metrics, traces and the live view. `provider` is the node of the last attempt.
    fn record(&self, entry: &CallEntry, provider: Option<PeerId>, status: Status, now: Instant) {
        let took = now.saturating_duration_since(entry.opened);
        if let Some(span) = &entry.span {
            span.end(&self.metrics.spans, provider, status, took);
        }
        // Only the caller's node counts a call.
        let Some(route) = entry.route.as_ref().filter(|_| entry.inquiry.is_none()) else { return };
        self.metrics.calls(status).inc();
        if matches!(status, Status::NoProvider | Status::NoPeers) {
            self.unserved.count(&route.procedure.name, now);
        }
        if status != Status::Cancelled && !entry.is_accepted() {
            self.metrics.call_seconds.observe(took, 1);
        }
        // How long an endless stream has lasted is no latency.
        let latency = if entry.is_accepted() { entry.sent.saturating_duration_since(entry.opened) } else { took };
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
        let Some(id) = link.incoming.lock().calls.remove(&number) else { return };
        link.queue.discard((number, false));
        self.cancel_call(id, now);
    }

    /// Ends a call without sending a reply.
    pub(crate) fn cancel_call(self: &Arc<Self>, id: CallId, now: Instant) {
        if let Some(entry) = self.table.take_if(id, |_| true) {
            self.finish(id, entry, Cause::Cancelled, &Reply::failure(0, Status::Cancelled, ""), now);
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
        let taken = incoming.into_values().filter_map(|id| {
            let entry = self.table.take_if(id, |entry| entry.came_from(link))?;
            Some((id, entry))
        });
        // Cancel queued calls first, or they would start as the running ones free their slots.
        let (in_flight, waiting): (Vec<_>, Vec<_>) = taken.partition(|(_, entry)| entry.stage.is_dispatched());
        for (id, entry) in waiting.into_iter().chain(in_flight) {
            self.finish(id, entry, Cause::Cancelled, &Reply::failure(0, Status::Cancelled, ""), now);
        }
        match link.kind {
            PeerKind::Unary => {}
            PeerKind::Node => self.nodes.link_down(link),
            PeerKind::Client { session } => self.session_ended(session, now),
        }
        if link.in_flight() > 0 {
            for attempt in self.table.find(|entry| entry.stage.is_at(link)) {
                let (cause, status) = match unsent.binary_search(&attempt.number()) {
                    Ok(_) => (Cause::Unreachable, Status::NotSent),
                    Err(_) => (Cause::Lost, Status::Unknown),
                };
                let reply = Reply::failure(0, status, "the link to the provider was lost");
                self.end_attempt(attempt, Some(link), cause, &reply, now);
            }
        }
        if link.in_flight() > 0 {
            for attempt in self.table.find(|entry| entry.silent().iter().any(|one| one.stage.is_at(link))) {
                self.cancel_silent(attempt.call, |one| one.stage.is_at(link), now);
            }
        }
    }
}

/// Counts a call, or one part of a call to all, under its procedure and its provider's version.
fn count_for_procedure(entry: &CallEntry, status: Status, now: Instant) {
    let Some(route) = &entry.route else { return };
    if entry.inquiry.is_some() || matches!(entry.reply_to, ReplyTo::Hedge { .. }) {
        return;
    }

    let has_latency = status != Status::Cancelled && !entry.is_accepted();
    let series = route.series.as_deref().unwrap_or_else(|| route.procedure.own_series());
    series.record(status, has_latency.then(|| now.saturating_duration_since(entry.opened)));
}

/// Removes an attempt from the calls that wait for a lookup or for a provider.
fn unlist(procedure: &Procedure, attempt: Attempt, stage: &Stage) {
    match stage {
        Stage::Resolving => procedure.remove_waiting(attempt),
        Stage::AwaitingProvider { ticket, .. } => _ = procedure.waiters.lock().calls.remove(ticket),
        _ => {}
    }
}

/// Whether the cache would have been used, if the argument and the result had each fitted into one frame.
fn is_too_large_to_cache(entry: &CallEntry) -> bool {
    let Some(route) = &entry.route else { return false };
    match route.caching {
        Caching::Leads(..) => entry.has_streamed,
        Caching::Allowed => {
            let is_stream = entry.flags.contains(Flags::ITEMS_IN) || entry.flags.contains(Flags::ITEMS_OUT);
            entry.flags.contains(Flags::MORE) && !is_stream && route.procedure.is_cacheable()
        }
        Caching::Never | Caching::Waits(_) => false,
    }
}

/// Sends a reply to the caller. If the link has no room for it, sends a short failure instead.
fn deliver(link: &Arc<CallLink>, number: u64, reply: &Reply<'_>) {
    let reply = Reply { call: number, ..*reply };
    if link.queue.send_reply(&reply) != Err(CallQueueError::Full) {
        return;
    }
    let was_cut = link.queue.discard((number, false));
    if !was_cut && reply.body.len() <= SMALL {
        return link.queue.push_always(|out| reply.encode(out));
    }
    let (status, code) = if needs_no_body(reply.status) { (reply.status, reply.code) } else { (Status::Unknown, 0) };
    let lost = Reply {
        code,
        ..Reply::failure(number, status, "the reply was dropped because the link to the caller is congested")
    };
    link.queue.push_always(|out| lost.encode(out));
}

/// Whether the status is meaningful without the reply's body.
const fn needs_no_body(status: Status) -> bool {
    matches!(
        status,
        Status::NoProvider
            | Status::NoPeers
            | Status::NotSent
            | Status::Overloaded
            | Status::TimedOut
            | Status::Panicked
    )
}
