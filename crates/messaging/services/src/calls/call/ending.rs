//! The events that end an attempt. They decide whether the call is retried, and what its caller is told.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::call::{Flags, INITIAL_WINDOW, Reply, Status, Strategy, not_sent};
use sinew_wire::{PeerId, ProviderHealth, Refusal};

use crate::calls::call::{AttemptState, Call, Execution, Mobility, Stage, Step};
use crate::calls::config::AttemptsConfig;
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::CallLink;
use crate::calls::procedure::Procedure;
use crate::calls::replies::is_not_sent;
use crate::calls::service_time::TimeSample;
use crate::choice::{Outcome, Pick, Urgency};

/// Why an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The reply gives the reason.
    Replied,
    /// The request could not be dispatched, or the instance no longer exists.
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
    /// Arrays cannot reach the caller or the provider as JSON.
    Unconverted,
}

impl Cause {
    /// The outcome to record for the provider.
    pub(crate) fn outcome(self, reply: &Reply<'_>, took: Duration) -> Outcome {
        match self {
            Self::Unreachable | Self::Lost => Outcome::NetworkFailure,
            Self::TimedOut => Outcome::Timeout,
            Self::Cancelled | Self::TimedOutWaiting | Self::Denied | Self::Unconverted => Outcome::NotCounted,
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
    pub(crate) const fn provider_knows(self) -> bool {
        matches!(self, Self::Replied | Self::Unreachable)
    }
}

/// The effects of a failed attempt that is followed by another.
#[derive(Debug)]
pub(crate) struct Retry {
    pub(crate) failed: AttemptState,
    pub(crate) procedure: Arc<Procedure>,
    /// The hedge to cancel.
    pub(crate) hedge: Option<CallId>,
    pub(crate) next: NextAttempt,
}

/// The condition for the attempt after a failed one.
#[derive(Debug)]
pub(crate) enum NextAttempt {
    /// The retry budget decides.
    Budgeted,
    /// The provider cannot meet the deadline. The call goes on to those that have not just refused such a call, which
    /// keeps these attempts from multiplying an overload.
    InPool(Urgency),
    /// An endless stream tries all providers, because a full provider rejects it at no cost.
    Always,
}

/// How to repeat a running attempt whose provider is silent.
#[derive(Debug)]
pub(crate) enum Silence {
    /// Tell the caller's node, which has this number for the call.
    Tell(Arc<CallLink>, u64),
    /// Fail the attempt, because it cannot stay open.
    Fail,
    /// The attempt stays open. Route the next one, which replaces this hedge.
    Beside(Option<CallId>),
}

/// The effects of a call's end.
#[derive(Debug)]
pub(crate) struct Ending<'a> {
    /// What the caller is told.
    pub(crate) reply: Reply<'a>,
    /// What is recorded for the provider.
    pub(crate) outcome: Outcome,
    /// `None` for an endless stream, whose acceptance has given the sample.
    pub(crate) sample: Option<TimeSample>,
    /// The time since the last attempt was dispatched.
    pub(crate) took: Duration,
}

impl Call {
    /// Whether `reply` ends the current attempt. `from` is the link that it came over, or `None` if this node has made
    /// it. Once the request is dispatched, only its link can know that it was not executed.
    pub(crate) fn is_ended_by(&self, attempt: Attempt, from: Option<&CallLink>, reply: &Reply<'_>) -> bool {
        attempt == self.current.id
            && match from {
                Some(link) => self.stage().is_at(link),
                None => !self.stage().is_dispatched() || !was_not_executed(reply.status),
            }
    }

    /// An attempt has ended with `reply`. Begins the next one if possible.
    pub(crate) fn on_reply(
        &mut self,
        attempt: Attempt,
        from: Option<&CallLink>,
        reply: &Reply<'_>,
        limits: AttemptsConfig,
        now: Instant,
    ) -> Step<Retry> {
        if !self.is_ended_by(attempt, from, reply) {
            return Step::Ignore;
        }
        let searches = self.route().is_some_and(|route| route.searches_after(reply.status, reply.code));
        if !self.may_retry(if searches { Status::NotSent } else { reply.status }, limits, now) {
            return Step::End;
        }

        let next = match reply.status {
            Status::Overloaded if self.endless.is_some() => NextAttempt::Always,
            _ if searches => NextAttempt::InPool(self.urgency()),
            _ => NextAttempt::Budgeted,
        };
        self.begin_next(reply, next).map_or(Step::End, Step::Keep)
    }

    /// Whether to try another provider after an attempt ended with `status`. Any call may be retried if it was not
    /// executed, but only an idempotent one if it may have been. `NotSent` does not count towards the limits.
    pub(crate) fn may_retry(&self, status: Status, limits: AttemptsConfig, now: Instant) -> bool {
        let Some(route) = self.route() else { return false };
        let fits = match status {
            Status::NotSent => true,
            Status::Overloaded if self.endless.is_some() || !route.silent.is_empty() => true,
            Status::Overloaded => route.refusals.saturating_add(1) < limits.refused,
            Status::Unknown => route.is_idempotent && route.losses + 1 < limits.lost,
            _ => false,
        };

        fits && self.is_retried_here()
            && !self.is_answering()
            && !(self.stage().is_dispatched() && self.is_sent_once())
            && now < self.deadline
            && self.current.id.index < u8::MAX
    }

    /// Inquiries and child calls have only one attempt.
    pub(super) const fn is_retried_here(&self) -> bool {
        self.route.is_some() && self.spec.inquiry.is_none() && self.peer().is_some()
    }

    /// Whether a queued call would find another provider if this one returned it.
    pub(crate) fn may_move(&self, limits: AttemptsConfig, now: Instant) -> bool {
        let Some(route) = self.route() else { return self.spec.mobility != Mobility::Fixed };
        let names_instance = route.strategy == Strategy::Sticky && self.spec.key.is_none();
        !names_instance && self.may_retry(Status::NotSent, limits, now)
    }

    /// Records the failure of the current attempt, and replaces it by the next one.
    fn begin_next(&mut self, reply: &Reply<'_>, next: NextAttempt) -> Option<Retry> {
        let route = self.route.as_mut()?;
        route.record(self.current.pick.map(|pick| pick.id), reply);
        let (procedure, hedge) = (Arc::clone(&route.procedure), route.hedge.take());

        if reply.status == Status::Unknown || hedge.is_some() {
            self.learn(Execution::Maybe);
        }
        if self.stage().is_dispatched() && self.may_upload() {
            self.upload.restart(INITIAL_WINDOW);
        }
        self.was_queued |= is_not_sent(reply, not_sent::RETURNED) || is_not_sent(reply, not_sent::WAS_QUEUED);

        let following = AttemptState::new(self.current.id.next(), self.current.sent);
        let following = AttemptState { series: self.current.series.clone(), ..following };
        Some(Retry { failed: std::mem::replace(&mut self.current, following), procedure, hedge, next })
    }

    /// The peer `at` does not answer. `None` unless the current attempt is there, and the caller's node, which may be
    /// another one, would retry the call after `Unknown`.
    pub(crate) fn on_silence(&mut self, at: &CallLink, limits: AttemptsConfig, now: Instant) -> Option<Silence> {
        if !self.stage().is_at(at) {
            return None;
        }
        if let (None, Stage::AtProvider(provider)) = (&self.route, self.stage()) {
            let is_repeatable = (self.has(Flags::IDEMPOTENT) || provider.is_idempotent())
                && (!self.has(Flags::MORE) || self.has(Flags::MOVABLE));
            let (link, number) = self.peer().filter(|_| is_repeatable && !self.has_streamed())?;
            return Some(Silence::Tell(Arc::clone(link), number));
        }
        if !self.may_retry(Status::Unknown, limits, now) {
            return None;
        }
        // The caller sends its argument to one provider at a time.
        if self.upload.is_open() || self.current.is_writing {
            return Some(Silence::Fail);
        }

        let retry = self.begin_next(&Reply::failure(0, Status::Unknown, ""), NextAttempt::Always)?;
        self.route.as_mut()?.silent.push(retry.failed);
        Some(Silence::Beside(retry.hedge))
    }

    /// A silent attempt answers over `from`, and becomes the current one again. Returns the attempt to cancel.
    pub(crate) fn on_silent_answer(&mut self, attempt: Attempt, from: &CallLink) -> Option<AttemptState> {
        if self.is_answering() {
            return None;
        }

        let mut resumed = self.take_silent(|one| one.id == attempt && one.stage.is_at(from))?;
        // Calls that were turned away during the silence may have opened the breaker. This answer closes it.
        resumed.pick = resumed.pick.map(|pick| Pick { forced: true, ..pick });
        // No attempt may follow, because it would have the number of the cancelled one.
        self.learn(Execution::Answering);
        self.on_started();
        self.timer = self.deadline;
        self.upload.ignore_rest();
        Some(std::mem::replace(&mut self.current, resumed))
    }

    /// Gives up a silent attempt that matches, and returns it to be cancelled.
    pub(crate) fn take_silent(&mut self, matches: impl Fn(&AttemptState) -> bool) -> Option<AttemptState> {
        let silent = &mut self.route.as_mut()?.silent;
        Some(silent.swap_remove(silent.iter().position(matches)?))
    }

    /// The last attempt of a hedge has ended with `status`. A result ends this call. After a failure it keeps waiting.
    pub(crate) fn on_hedge_ended(&mut self, hedge: &AttemptState, status: Status) -> Step<()> {
        if self.route.as_mut().and_then(|route| route.hedge.take_if(|id| *id == hedge.id.call)).is_none() {
            return Step::Ignore;
        }
        if !was_not_executed(status) {
            self.learn(Execution::Maybe);
        }
        if !matches!(status, Status::Ok | Status::Application) {
            return Step::Keep(());
        }
        self.current.series.clone_from(&hedge.series);
        self.current.answerer.clone_from(&hedge.answerer);
        Step::End
    }

    /// The timer may have fired. Returns the attempt to check, and its stage. If the call ends, [`Self::timeout`] says how.
    pub(crate) fn on_timer(&mut self, now: Instant) -> Step<(Attempt, Stage)> {
        if now < self.timer {
            return Step::Ignore;
        }
        if now >= self.deadline || matches!(self.stage(), Stage::AwaitingProvider { .. }) {
            return Step::End;
        }
        self.timer = self.deadline;
        Step::Keep((self.current.id, self.stage().clone()))
    }

    pub(crate) fn timeout(&self) -> (Cause, Reply<'static>) {
        let (status, text) = match *self.stage() {
            Stage::AwaitingProvider { status, .. } if self.silent().is_empty() => match status {
                Status::NotSent => (status, "no provider could be reached before the deadline"),
                _ => (status, "nobody provides it any more"),
            },
            _ if self.is_accepted() => (Status::Unknown, "a node on its way is shutting down"),
            _ => (Status::TimedOut, "the deadline has passed"),
        };
        // A call that never left the queue does not count against the provider, whose own node reports overload.
        let cause = if self.stage().is_dispatched() { Cause::TimedOut } else { Cause::TimedOutWaiting };
        (cause, Reply::failure(0, status, text))
    }

    /// The call has left the table, and its last attempt has ended with `reply`.
    pub(crate) fn on_end<'a>(&mut self, cause: Cause, reply: &Reply<'a>, now: Instant) -> Ending<'a> {
        let lacks_argument = cause == Cause::Unconverted && reply.status == Status::Refused;
        let is_running = self.stage().is_dispatched() && !cause.provider_knows() && !lacks_argument;
        if is_running || self.route().is_some_and(|route| route.hedge.is_some()) {
            self.learn(Execution::Maybe);
        }
        self.endless.iter_mut().for_each(|endless| endless.slot = None);

        let took = now.saturating_duration_since(self.current.sent);
        let outcome = match cause.outcome(reply, took) {
            _ if self.is_accepted() => Outcome::NotCounted,
            // The caller decides how long a stream lasts, unless the provider never answers.
            Outcome::Timeout if self.has_streamed() || self.upload.is_open() => Outcome::NotCounted,
            // The call has never left the queue on the provider's node.
            Outcome::Timeout if self.route().is_some_and(|route| route.listed.is_some()) => Outcome::NotCounted,
            outcome => outcome,
        };
        let sample = (!self.is_accepted()).then(|| cause.sample(reply, took, self.is_unary()));
        Ending { reply: self.final_reply(reply), outcome, sample, took }
    }

    /// Turns the last attempt's reply into the call's. It denies an execution only if there was none.
    fn final_reply<'a>(&self, reply: &Reply<'a>) -> Reply<'a> {
        match (self.execution, reply.status) {
            (Execution::No, Status::NotSent) if self.was_queued && reply.code == 0 => {
                Reply { code: not_sent::WAS_QUEUED, ..*reply }
            }
            (Execution::No, _) => *reply,
            (_, Status::TimedOut) => Reply { code: 1, ..*reply },
            // The SDK then tries another node, which is safe for this call.
            (Execution::Maybe, Status::Refused) if self.is_idempotent() && is_draining(reply) => *reply,
            (_, status) if was_not_executed(status) => {
                Reply { body: reply.body, ..Reply::failure(0, Status::Unknown, "") }
            }
            _ => *reply,
        }
    }

    /// The hedge and the parts of a call to all that are still open.
    pub(crate) fn children(&self) -> impl Iterator<Item = CallId> {
        let parts = self.gather.iter().flat_map(|gather| gather.open_children());
        self.route().and_then(|route| route.hedge).into_iter().chain(parts)
    }

    /// The node of the current or most recent provider.
    pub(crate) fn provider(&self) -> Option<PeerId> {
        let route = self.route()?;
        let earlier = route.excluded.last().or_else(|| route.asked.last());
        self.current.pick.as_ref().map(|pick| &pick.id).or(earlier).map(|id| id.node)
    }
}

/// Whether the status says that the request has reached no handler.
const fn was_not_executed(status: Status) -> bool {
    matches!(status, Status::NotSent | Status::Overloaded | Status::NoProvider | Status::NoPeers | Status::Refused)
}

fn is_draining(reply: &Reply<'_>) -> bool {
    matches!(reply.refusal(), Ok(Refusal::Draining))
}
