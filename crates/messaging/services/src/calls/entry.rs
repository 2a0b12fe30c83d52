//! One open call.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_observe::CallSeries;
use sinew_wire::call::{Flags, INITIAL_WINDOW, Inquiry, Notice, Reply, Status, Strategy, not_sent};
use sinew_wire::{CachePolicy, MAX_TEXT, PeerId};

use crate::calls::answers::Gather;
use crate::calls::cache::CacheKey;
use crate::calls::config::AttemptsConfig;
use crate::calls::early_data::EarlyData;
use crate::calls::id::CallId;
use crate::calls::link::CallLink;
use crate::calls::procedure::Procedure;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::MERELY_BUSY;
use crate::calls::span::CallSpan;
use crate::calls::sticky::KeyHash;
use crate::calls::tally::Mark;
use crate::calls::waiting::Listed;
use crate::choice::{InstanceId, Pick, Urgency};

/// The state of a call on one node, from its request to its end.
#[derive(Debug)]
pub(crate) struct CallEntry {
    pub(crate) reply_to: ReplyTo,
    pub(crate) caller: PeerId,
    /// The name of the caller's login, or empty.
    pub(crate) login: Bytes,
    /// The provider must keep the text of an unexpected failure from the caller.
    pub(crate) hides_failures: bool,
    /// Set if the call is for the provider's SDK, and not for its handler.
    pub(crate) inquiry: Option<Inquiry>,
    pub(crate) flags: Flags,
    pub(crate) priority: u8,
    pub(crate) key: Option<KeyHash>,
    /// Index of the current attempt. Frames and events of earlier attempts are ignored.
    pub(crate) attempt: u8,
    pub(crate) stage: Stage,
    /// Set only on the caller's node, which chooses the provider and retries.
    pub(crate) route: Option<Box<CallRoute>>,
    /// The body of the request's frame.
    pub(crate) request: Bytes,
    /// Set if the caller is tracing the call.
    pub(crate) span: Option<Box<CallSpan>>,
    /// Charges the request to the memory budget.
    pub(crate) _memory: Option<Reservation>,
    pub(crate) opened: Instant,
    pub(crate) deadline: Instant,
    /// When the timer task next looks at this call, at the deadline or before.
    pub(crate) timer: Instant,
    /// When the current attempt was dispatched.
    pub(crate) sent: Instant,
    /// Whether an earlier attempt or a hedge may have been executed.
    pub(crate) maybe_executed: bool,
    /// Whether it has been in a provider's queue, on any node. If that provider leaves, it waits for another.
    pub(crate) was_queued: bool,
    /// Whether the call came from another node, which would move it to a free provider.
    pub(crate) is_balanced_elsewhere: bool,
    /// Whether the call came from another node, which would choose another provider if this one left.
    pub(crate) is_movable_elsewhere: bool,
    /// Whether that node was told that the call is waiting.
    pub(crate) is_reported: bool,
    /// Whether the request is being queued on a link right now. Data from the caller is buffered until that is done.
    pub(crate) dispatching: bool,
    /// Whether data from the provider has been forwarded to the caller, which rules out a retry.
    pub(crate) has_streamed: bool,
    /// Whether a silent attempt has begun to answer, which also rules out a retry.
    pub(crate) is_final: bool,
    /// Whether the caller has sent its last data frame.
    pub(crate) in_ended: bool,
    /// Bytes of data frames that the caller may send.
    pub(crate) in_credit: u32,
    /// Credit that the caller has not got yet, because of its quota `rate`.
    pub(crate) withheld: u32,
    /// Bytes of data frames that the provider may send.
    pub(crate) out_credit: u32,
    /// Data that the caller sent before the request was dispatched.
    pub(crate) early_data: Option<Box<EarlyData>>,
    /// How many requests to send the argument again the caller has yet to answer. Its data is ignored until then.
    pub(crate) stale_uploads: u16,
    /// The hedge that gets the caller's data frames, because this call already has the whole argument.
    pub(crate) upload_to: Option<CallId>,
    /// Set for a call to all providers.
    pub(crate) gather: Option<Box<Gather>>,
    /// Set if the caller asks for a stream without a deadline.
    pub(crate) endless: Option<Box<Endless>>,
    /// Counts a stream with a deadline for the client that has opened it.
    pub(crate) stream: Option<Mark>,
}

/// The state of a stream without a deadline.
#[derive(Debug)]
pub(crate) struct Endless {
    /// Count it for the node, and for the link that it came over.
    pub(crate) _marks: [Mark; 2],
    /// Once the provider has accepted it, counts it for the link to the provider.
    pub(crate) accepted: Option<Mark>,
    /// Once a local provider has accepted it, occupies a slot of that provider.
    pub(crate) slot: Option<Mark>,
    /// Whether a drain waits for it.
    pub(crate) is_draining: bool,
}

/// Where the reply goes.
#[derive(Debug, Clone)]
pub(crate) enum ReplyTo {
    /// To a peer, under that peer's number for the call.
    Peer { link: Arc<CallLink>, number: u64 },
    /// To the parent call that gathers the answers of all providers, as its answer number `index`.
    Gather { parent: CallId, index: usize },
    /// To the slow call that this one hedges.
    Hedge { parent: CallId },
}

/// The stage that the current attempt has reached.
#[derive(Debug, Clone)]
pub(crate) enum Stage {
    /// A task is choosing its next stage right now.
    Routing,
    /// Waiting until the caller is within its quota `rate` again.
    Paced,
    /// Waiting for a lookup of the providers.
    Resolving,
    /// Waiting for a link to `node`, which has the instance `target`.
    AwaitingLink { node: PeerId, target: u64 },
    /// In the queue of a local provider.
    Queued { instance: Arc<LocalProvider>, ticket: u64 },
    /// Dispatched to a local provider.
    AtProvider(Arc<LocalProvider>),
    /// Dispatched to another node. An inquiry takes no slot, so it also has this stage at a local provider.
    AtNode(Arc<CallLink>),
    /// Waiting for its child calls, or for the result of an identical call.
    Parent,
    /// Waiting for a provider to appear or become reachable. Fails with `status` when its timer fires.
    AwaitingProvider { ticket: u64, status: Status },
}

/// The state that the caller's node needs to choose a provider and to retry.
#[derive(Debug)]
pub(crate) struct CallRoute {
    pub(crate) procedure: Arc<Procedure>,
    pub(crate) strategy: Strategy,
    /// The instance of this attempt.
    pub(crate) pick: Option<Pick>,
    /// Counts the calls to the version of the most recent provider.
    pub(crate) series: Option<Arc<CallSeries>>,
    /// Whether the caller or the provider declared the call idempotent.
    pub(crate) idempotent: bool,
    /// How many providers rejected it as overloaded.
    pub(crate) refusals: u8,
    /// How many providers were lost while they had it.
    pub(crate) losses: u8,
    /// Instances that were already tried.
    pub(crate) excluded: Vec<InstanceId>,
    /// Instances that were asked in search of one that can meet the deadline. They may still offer a free slot.
    pub(crate) asked: Vec<InstanceId>,
    /// Earlier attempts that are still open. [`AttemptsConfig::lost`] bounds them.
    pub(crate) silent: Vec<SilentAttempt>,
    /// How the previous attempt failed.
    pub(crate) last: Option<LastFailure>,
    /// Why the last provider that declined the call has done so.
    pub(crate) declined: Option<Box<str>>,
    /// Set while the call waits in a queue and looks for a free slot.
    pub(crate) listed: Option<Listed>,
    /// The provider that has offered a slot for this attempt.
    pub(crate) offered: Option<InstanceId>,
    /// Whether a fresh lookup has already checked for further providers.
    pub(crate) resolved: bool,
    /// Whether all nodes were asked for their providers, because the known providers were overloaded.
    pub(crate) has_asked_all: bool,
    /// The child call to a second provider.
    pub(crate) hedge: Option<CallId>,
    pub(crate) caching: Caching,
}

/// An attempt whose provider has fallen silent, and may still answer.
#[derive(Debug)]
pub(crate) struct SilentAttempt {
    pub(crate) index: u8,
    pub(crate) stage: Stage,
    pub(crate) sent: Instant,
    pub(crate) pick: Pick,
    pub(crate) series: Option<Arc<CallSeries>>,
}

/// How a call uses the result cache.
#[derive(Debug, Clone)]
pub(crate) enum Caching {
    /// It may use the cache, if the procedure has a cache policy.
    Allowed,
    /// It bypasses the cache.
    Never,
    /// It waits for the result of an identical call.
    Waits(Arc<CacheKey>),
    /// It is being executed, and identical calls wait for its result.
    Leads(Arc<CacheKey>, Arc<CachePolicy>),
}

/// How an attempt ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastFailure {
    pub(crate) status: Status,
    pub(crate) code: u16,
    pub(crate) retry_after_ms: u32,
}

/// What remains to be cleaned up after a failed attempt, before the call is retried.
#[derive(Debug)]
pub(crate) struct FailedAttempt {
    pub(crate) stage: Stage,
    pub(crate) dispatching: bool,
    pub(crate) sent: Instant,
    pub(crate) pick: Option<Pick>,
    pub(crate) procedure: Arc<Procedure>,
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

impl CallRoute {
    pub(crate) fn new(procedure: Arc<Procedure>, strategy: Strategy) -> Self {
        Self {
            procedure,
            strategy,
            pick: None,
            series: None,
            idempotent: false,
            refusals: 0,
            losses: 0,
            excluded: Vec::new(),
            asked: Vec::new(),
            silent: Vec::new(),
            last: None,
            declined: None,
            listed: None,
            offered: None,
            resolved: false,
            has_asked_all: false,
            hedge: None,
            caching: Caching::Never,
        }
    }

    /// Whether the call looks for another provider with enough time after such a reply.
    fn searches_after(&self, status: Status, code: u16) -> bool {
        status == Status::Overloaded && code == MERELY_BUSY && self.strategy != Strategy::Sticky
    }

    /// If the call looks for a provider with enough time, those that it does not ask.
    pub(crate) fn search(&self) -> Option<Vec<InstanceId>> {
        self.last.filter(|last| self.searches_after(last.status, last.code))?;

        // A provider that only had no link yet deserves a second try.
        let has_failed = self.losses > 0 || self.refusals > 0 || self.declined.is_some();
        Some([&self.asked[..], if has_failed { &self.excluded } else { &[] }].concat())
    }

    /// The node of the current or most recent provider.
    pub(crate) fn provider(&self) -> Option<PeerId> {
        let earlier = self.excluded.last().or_else(|| self.asked.last());
        self.pick.as_ref().map(|pick| &pick.id).or(earlier).map(|id| id.node)
    }
}

impl CallEntry {
    /// A call that has not been routed yet.
    pub(crate) fn new(
        reply_to: ReplyTo,
        caller: PeerId,
        flags: Flags,
        priority: u8,
        request: Bytes,
        deadline: Instant,
        now: Instant,
    ) -> Self {
        Self {
            reply_to,
            caller,
            login: Bytes::new(),
            hides_failures: false,
            inquiry: None,
            flags,
            priority,
            key: None,
            attempt: 0,
            stage: Stage::Routing,
            route: None,
            request,
            span: None,
            _memory: None,
            opened: now,
            deadline,
            timer: deadline,
            sent: now,
            maybe_executed: false,
            was_queued: false,
            is_balanced_elsewhere: false,
            is_movable_elsewhere: false,
            is_reported: false,
            dispatching: false,
            has_streamed: false,
            is_final: false,
            in_ended: !flags.contains(Flags::MORE),
            in_credit: INITIAL_WINDOW,
            withheld: 0,
            out_credit: 0,
            early_data: None,
            stale_uploads: 0,
            upload_to: None,
            gather: None,
            endless: None,
            stream: None,
        }
    }

    /// A child call with the same request and deadline.
    pub(crate) fn child(
        &self,
        reply_to: ReplyTo,
        route: CallRoute,
        flags: Flags,
        window: u32,
        now: Instant,
    ) -> Box<Self> {
        let child = Self::new(reply_to, self.caller, flags, self.priority, self.request.clone(), self.deadline, now);
        Box::new(Self {
            login: self.login.clone(),
            hides_failures: self.hides_failures,
            route: Some(Box::new(route)),
            out_credit: window,
            ..child
        })
    }

    /// Schedules the next check for when the call is twice as old. A check scans a whole queue or all providers, so
    /// checks must become rarer.
    pub(crate) fn schedule_check(&mut self, soonest: Duration, now: Instant) {
        let age = now.saturating_duration_since(self.opened);
        self.timer = self.timer.min(now + age.max(soonest));
    }

    /// Whether to try another provider after an attempt ended with `status`. Any call may be retried if it was not
    /// executed, but only an idempotent one if it may have been. `NotSent` does not count towards the limits.
    pub(crate) fn may_retry(&self, status: Status, attempts: AttemptsConfig, now: Instant) -> bool {
        let Some(route) = self.route.as_ref().filter(|_| self.inquiry.is_none()) else { return false };
        let fits = match status {
            Status::NotSent => true,
            Status::Overloaded if self.endless.is_some() || !route.silent.is_empty() => true,
            Status::Overloaded => route.refusals.saturating_add(1) < attempts.refused,
            Status::Unknown => route.idempotent && route.losses + 1 < attempts.lost,
            _ => false,
        };

        let is_bound = self.has_streamed || self.is_final || (self.has_uploaded() && self.is_sent_once());
        fits && !is_bound
            && now < self.deadline
            && self.attempt < u8::MAX
            && matches!(self.reply_to, ReplyTo::Peer { .. })
    }

    /// Like [`Self::may_retry`], after a reply. A few busy providers are no sign of overload in a pool of slow workers,
    /// so a call may go on to look for one that has time.
    pub(crate) fn may_retry_after(&self, reply: &Reply<'_>, attempts: AttemptsConfig, now: Instant) -> bool {
        let searches = |route: &CallRoute| route.searches_after(reply.status, reply.code);
        let status = if self.route.as_deref().is_some_and(searches) { Status::NotSent } else { reply.status };
        self.may_retry(status, attempts, now)
    }

    pub(crate) const fn urgency(&self) -> Urgency {
        Urgency { priority: self.priority, deadline: self.deadline }
    }

    /// The earlier attempts that are still open.
    pub(crate) fn silent(&self) -> &[SilentAttempt] {
        self.route.as_ref().map_or(&[], |route| &route.silent)
    }

    /// Records a failure and starts the next attempt.
    pub(crate) fn fail(&mut self, reply: &Reply<'_>) -> Option<FailedAttempt> {
        if self.has_uploaded() {
            self.restart_upload();
        }

        let urgency = self.urgency();
        let route = self.route.as_mut()?;
        let pick = route.pick.take();
        let searches = route.searches_after(reply.status, reply.code);
        let is_returned = is_not_sent(reply, not_sent::RETURNED);
        // A provider that has returned a call is as good as before, and may be the only one.
        let tried = if searches { &mut route.asked } else { &mut route.excluded };
        tried.extend(pick.map(|pick| pick.id).filter(|id| !is_returned && !tried.contains(id)));
        if is_returned {
            route.asked.clear();
        }

        route.offered = route.listed.take().and_then(Listed::into_offered);
        if is_not_sent(reply, not_sent::DECLINED) {
            let reason = &reply.body[..reply.body.len().min(MAX_TEXT)];
            route.declined = Some(String::from_utf8_lossy(reason).into());
        }

        route.last = Some(LastFailure { status: reply.status, code: reply.code, retry_after_ms: reply.retry_after_ms });
        route.refusals = route.refusals.saturating_add((reply.status == Status::Overloaded && !searches).into());
        route.losses += u8::from(reply.status == Status::Unknown);
        self.was_queued |= is_returned || is_not_sent(reply, not_sent::WAS_QUEUED);

        let next = match reply.status {
            Status::Overloaded if self.endless.is_some() => NextAttempt::Always,
            Status::Overloaded if searches => NextAttempt::InPool(urgency),
            _ => NextAttempt::Budgeted,
        };

        let hedge = route.hedge.take();
        self.maybe_executed |= reply.status == Status::Unknown || hedge.is_some();
        let stage = std::mem::replace(&mut self.stage, Stage::Routing);
        let dispatching = std::mem::take(&mut self.dispatching);
        self.attempt = self.attempt.wrapping_add(1);
        Some(FailedAttempt {
            stage,
            dispatching,
            sent: self.sent,
            pick,
            procedure: Arc::clone(&route.procedure),
            hedge,
            next,
        })
    }

    /// Turns the last attempt's reply into the call's reply, allowing for other attempts that may have been executed.
    pub(crate) fn end<'a>(&self, reply: &Reply<'a>) -> Reply<'a> {
        match reply.status {
            status if self.maybe_executed && was_not_executed(status) => {
                Reply { body: reply.body, ..Reply::failure(0, Status::Unknown, "") }
            }
            Status::TimedOut if self.maybe_executed => Reply { code: 1, ..*reply },
            Status::NotSent if self.was_queued && reply.code == 0 => Reply { code: not_sent::WAS_QUEUED, ..*reply },
            _ => *reply,
        }
    }

    /// Whether to ask a second provider if the first is slow.
    pub(crate) fn wants_hedge(&self) -> bool {
        let is_idempotent = self.route.as_ref().is_some_and(|route| route.idempotent);
        is_idempotent
            && self.flags.contains(Flags::HEDGE)
            && matches!(self.reply_to, ReplyTo::Peer { .. })
            && !self.flags.contains(Flags::ITEMS_OUT)
            && !self.is_sent_once()
    }

    /// Whether another attempt could follow this one, once the request has gone to another node.
    pub(crate) fn is_movable(&self) -> bool {
        self.route.is_some()
            && self.inquiry.is_none()
            && matches!(self.reply_to, ReplyTo::Peer { .. })
            && !self.is_sent_once()
    }

    /// Records that a queued call has started, and tells the node that thinks it is waiting.
    pub(crate) fn stop_waiting(&mut self) {
        if let Some(route) = &mut self.route {
            route.listed = None;
        }

        if std::mem::take(&mut self.is_reported)
            && let ReplyTo::Peer { link, number } = &self.reply_to
        {
            link.queue.push_always(|out| Notice::Started { call: *number }.encode(out));
        }
    }

    /// The provider to credit with a data frame, if that is the first of a stream. The call is then no probe any more.
    pub(crate) fn first_answer(&mut self) -> Option<(Arc<Procedure>, Pick)> {
        if self.has_streamed || self.is_unary() {
            return None;
        }

        let route = self.route.as_mut()?;
        let pick = route.pick?;
        route.pick = Some(Pick { probe: false, ..pick });
        Some((Arc::clone(&route.procedure), pick))
    }

    /// Whether the request fits one frame and expects a single result.
    pub(crate) const fn is_unary(&self) -> bool {
        !self.flags.contains(Flags::MORE) && !self.flags.contains(Flags::ITEMS_OUT)
    }

    /// Whether it is an endless stream that its provider has yet to accept.
    pub(crate) fn awaits_acceptance(&self) -> bool {
        self.endless.is_some() && !self.is_accepted()
    }

    /// Whether it is an endless stream that its provider has accepted.
    pub(crate) fn is_accepted(&self) -> bool {
        self.endless.as_ref().is_some_and(|endless| endless.accepted.is_some())
    }

    /// Whether the request came over this link.
    pub(crate) fn came_from(&self, asking: &CallLink) -> bool {
        matches!(&self.reply_to, ReplyTo::Peer { link, .. } if link.id == asking.id)
    }
}

/// Whether this is a [`Status::NotSent`] reply with this code of [`not_sent`].
pub(crate) fn is_not_sent(reply: &Reply<'_>, code: u16) -> bool {
    reply.status == Status::NotSent && reply.code == code
}

/// Whether the status guarantees that the call was not executed.
pub(crate) const fn was_not_executed(status: Status) -> bool {
    matches!(status, Status::NotSent | Status::Overloaded | Status::NoProvider | Status::NoPeers)
}

impl Stage {
    /// The link that the attempt was dispatched on.
    pub(crate) fn link(&self) -> Option<&Arc<CallLink>> {
        match self {
            Self::AtProvider(instance) => Some(&instance.link),
            Self::AtNode(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn is_at(&self, link: &CallLink) -> bool {
        self.link().is_some_and(|at| at.id == link.id)
    }

    pub(crate) const fn is_dispatched(&self) -> bool {
        matches!(self, Self::AtProvider(_) | Self::AtNode(_))
    }
}
