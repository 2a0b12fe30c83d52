//! The state of one call on one node.
//!
//! A [`Call`] does no I/O and reads no clock. The methods named `on_…` are its events, and they return what the router
//! has to do. `routing` has the events until a request is sent, `frames` has data and credit, and `ending` has retries
//! and the end. An event that no longer applies changes nothing, because the router's tasks race with each other.

mod attempt;
mod early_data;
mod ending;
mod frames;
mod route;
mod routing;
#[cfg(test)]
mod tests;
mod upload;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_wire::PeerId;
use sinew_wire::call::{Flags, INITIAL_WINDOW, Inquiry};

pub(crate) use self::attempt::{AttemptState, Stage};
pub(crate) use self::ending::{Cause, Ending, NextAttempt, Retry, Silence};
pub(crate) use self::frames::Answered;
pub(crate) use self::route::{Caching, Route};
pub(crate) use self::routing::{Dispatch, Routing, Stranded};
use self::upload::Upload;
pub(crate) use self::upload::{Forward, Violation};
use crate::calls::answers::Gather;
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::CallLink;
use crate::calls::span::CallSpan;
use crate::calls::sticky::KeyHash;
use crate::calls::tally::Mark;

/// A call, from its request to its end.
#[derive(Debug)]
pub(crate) struct Call {
    spec: Spec,
    /// Only [`Self::learn`] changes it.
    execution: Execution,
    /// Frames and events of earlier attempts are ignored.
    current: AttemptState,
    /// Set only on the caller's node, which chooses the provider and retries.
    route: Option<Box<Route>>,
    deadline: Instant,
    /// When the timer task next looks at this call, at the deadline or before.
    timer: Instant,
    /// Whether it has been in a provider's queue, on any node. If that provider leaves, it waits for another.
    was_queued: bool,
    /// Whether the caller's node was told that the call is waiting.
    is_reported: bool,
    upload: Upload,
    /// Bytes of data frames that the provider may send.
    window: u32,
    /// The part of `window` that was granted while the request was being written, and must not overtake it.
    late_credit: u32,
    /// Set for a call to all providers.
    gather: Option<Box<Gather>>,
    /// Set if the caller asks for a stream without a deadline.
    endless: Option<Box<Endless>>,
    /// Counts a stream for the link that it came over.
    _stream: Option<Mark>,
}

/// What is fixed when a call is opened.
#[derive(Debug)]
pub(crate) struct Spec {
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
    /// The body of the request's frame.
    pub(crate) request: Bytes,
    pub(crate) opened: Instant,
    pub(crate) mobility: Mobility,
    /// Set if the caller is tracing the call.
    pub(crate) span: Option<Box<CallSpan>>,
    /// Charges the request to the memory budget.
    pub(crate) _memory: Option<Reservation>,
}

/// Where the reply goes.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// To a peer, under that peer's number for the call.
    Peer { link: Arc<CallLink>, number: u64 },
    /// To the parent call that gathers the answers of all providers, as its answer number `index`.
    Gather { parent: CallId, index: usize },
    /// To the slow call that this one hedges.
    Hedge { parent: CallId },
}

/// When the node that a call came from would choose another provider for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mobility {
    /// Never, or the call did not come from another node.
    Fixed,
    /// If this provider leaves.
    Movable,
    /// Also if another provider has a free slot.
    Balanced,
}

/// What is known of a call's execution, apart from a request or a hedge that is still under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Execution {
    No,
    /// An earlier attempt, a hedge or a child call may have run. Only an idempotent call is sent again.
    Maybe,
    /// The current attempt has begun to answer, so no other may follow.
    Answering,
    /// Parts of the answer have gone to the caller.
    Streaming,
}

/// The state of a stream without a deadline.
#[derive(Debug)]
struct Endless {
    /// Counts it for the node.
    _open: Mark,
    /// Once the provider has accepted it, counts it for the link to the provider.
    accepted: Option<Mark>,
    /// Once a local provider has accepted it, occupies a slot of that provider.
    slot: Option<Mark>,
    /// Whether a drain waits for it.
    is_draining: bool,
}

/// The result of an event that may end a call.
#[derive(Debug)]
pub(crate) enum Step<E> {
    /// The event does not apply to this call.
    Ignore,
    /// The call goes on, with this effect.
    Keep(E),
    /// The call leaves the table. The task that receives it must finish it.
    End,
}

impl Call {
    /// A call that has not been routed yet.
    #[inline]
    pub(crate) fn new(spec: Spec, route: Option<Box<Route>>, deadline: Instant, window: u32) -> Box<Self> {
        Box::new(Self {
            execution: Execution::No,
            current: AttemptState::new(Attempt::of_number(0), spec.opened),
            route,
            deadline,
            timer: deadline,
            was_queued: false,
            is_reported: false,
            upload: Upload::new(spec.flags.contains(Flags::MORE), INITIAL_WINDOW),
            window,
            late_credit: 0,
            gather: None,
            endless: None,
            _stream: None,
            spec,
        })
    }

    /// A child call with the same request and deadline.
    fn child(&self, reply_to: ReplyTo, route: Route, flags: Flags, window: u32, opened: Instant) -> Box<Self> {
        let (login, request) = (self.spec.login.clone(), self.spec.request.clone());
        let spec = Spec { reply_to, login, flags, key: None, request, opened, span: None, _memory: None, ..self.spec };
        Self::new(spec, Some(Box::new(route)), self.deadline, window)
    }

    /// Counts a new call as a stream of its link.
    pub(crate) fn count_as_stream(&mut self, stream: Mark) {
        self._stream = Some(stream);
    }

    /// Makes a new call an endless stream, whose caller may send `credit` bytes once it is accepted.
    pub(crate) fn make_endless(&mut self, open: Mark, credit: u32) {
        self.endless = Some(Box::new(Endless { _open: open, accepted: None, slot: None, is_draining: false }));
        self.upload = Upload::new(self.spec.flags.contains(Flags::MORE), credit);
    }

    /// The table has given the call its place.
    pub(crate) const fn on_inserted(&mut self, id: CallId) {
        self.current.id = id.attempt(0);
    }

    fn learn(&mut self, execution: Execution) {
        self.execution = self.execution.max(execution);
    }

    /// Makes the timer fire at `at`, unless it fires earlier.
    pub(crate) fn wake_by(&mut self, at: Instant) {
        self.timer = self.timer.min(at);
    }

    /// Replaces the timer.
    pub(crate) fn wake_at(&mut self, at: Instant) {
        self.timer = self.deadline.min(at);
    }

    /// Schedules the next check for when the call is twice as old. A check scans a whole queue or all providers, so
    /// checks must become rarer.
    pub(crate) fn schedule_check(&mut self, soonest: Duration, now: Instant) {
        self.wake_by(now + now.saturating_duration_since(self.spec.opened).max(soonest));
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(crate) const fn timer(&self) -> Instant {
        self.timer
    }

    pub(crate) const fn spec(&self) -> &Spec {
        &self.spec
    }

    /// The current attempt.
    pub(crate) const fn attempt(&self) -> &AttemptState {
        &self.current
    }

    pub(crate) const fn stage(&self) -> &Stage {
        &self.current.stage
    }

    /// `None` unless this is the caller's node.
    pub(crate) fn route(&self) -> Option<&Route> {
        self.route.as_deref()
    }

    /// The earlier attempts that are still open.
    pub(crate) fn silent(&self) -> &[AttemptState] {
        self.route().map_or(&[], |route| &route.silent)
    }

    /// The link that the request came over, and the peer's number for the call. `None` for a child call.
    pub(crate) const fn peer(&self) -> Option<(&Arc<CallLink>, u64)> {
        match &self.spec.reply_to {
            ReplyTo::Peer { link, number } => Some((link, *number)),
            _ => None,
        }
    }

    /// Whether the request came over this link.
    pub(crate) fn came_from(&self, asking: &CallLink) -> bool {
        self.peer().is_some_and(|(link, _)| link.id == asking.id)
    }

    pub(crate) fn has_streamed(&self) -> bool {
        self.execution == Execution::Streaming || self.is_accepted()
    }

    /// Whether the current attempt must stay the last one.
    fn is_answering(&self) -> bool {
        self.execution >= Execution::Answering || self.is_accepted()
    }

    pub(crate) const fn is_endless(&self) -> bool {
        self.endless.is_some()
    }

    /// Whether it is an endless stream that its provider has accepted.
    pub(crate) fn is_accepted(&self) -> bool {
        self.endless.as_ref().is_some_and(|endless| endless.accepted.is_some())
    }

    /// Whether the caller's data can reach only one provider, because nobody can send it again.
    pub(crate) fn is_sent_once(&self) -> bool {
        self.may_upload() && (!self.has(Flags::MOVABLE) || self.has(Flags::ITEMS_IN))
    }

    /// Whether data frames may follow the request. An endless stream sends none until a provider has accepted it.
    fn may_upload(&self) -> bool {
        self.has(Flags::MORE) && (self.endless.is_none() || self.is_accepted())
    }

    /// Whether the request fits one frame and expects a single result.
    const fn is_unary(&self) -> bool {
        !self.has(Flags::MORE) && !self.has(Flags::ITEMS_OUT)
    }

    /// Whether the caller or the provider of the latest attempt has declared the call idempotent.
    fn is_idempotent(&self) -> bool {
        self.route().is_some_and(|route| route.is_idempotent)
    }

    const fn has(&self, flag: Flags) -> bool {
        self.spec.flags.contains(flag)
    }
}
