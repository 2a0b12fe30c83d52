//! The events of a call until its request is written to a link.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_wire::call::{CallFrame, ENDLESS, Flags, Reply, Request, Status, Strategy, not_sent};
use sinew_wire::{Features, Headers, PeerId};

use crate::calls::answers::Gather;
use crate::calls::call::early_data::EarlyData;
use crate::calls::call::{Caching, Call, Execution, Mobility, ReplyTo, Stage};
use crate::calls::config::{AttemptsConfig, CallsConfig};
use crate::calls::id::CallId;
use crate::calls::link::CallLink;
use crate::calls::procedure::{Picked, Procedure};
use crate::calls::provider::{Applicant, LocalProvider};
use crate::calls::replies::millis;
use crate::calls::sticky::KeyHash;
use crate::calls::wants::Asker;
use crate::choice::{InstanceId, Urgency};

/// The most time that a call to all keeps for reporting the members that have not listed their providers.
const REPORT_TIME: Duration = Duration::from_millis(500);

/// What the choice of a provider depends on.
#[derive(Debug)]
pub(crate) struct Routing {
    pub(crate) procedure: Arc<Procedure>,
    pub(crate) strategy: Strategy,
    /// Set for a sticky call, whose key is in its request.
    pub(crate) request: Option<Bytes>,
    pub(crate) excluded: Vec<InstanceId>,
    pub(crate) may_use_cache: bool,
    /// The provider that has offered a slot.
    pub(crate) offered: Option<InstanceId>,
    /// Set if the call looks for a provider with enough time, with those that it does not ask.
    pub(crate) search: Option<(Urgency, Vec<InstanceId>)>,
}

/// What a call without an available provider can still try, in this order.
#[derive(Debug)]
pub(crate) struct Stranded {
    /// Look up the providers again, because one of the known ones was missing.
    pub(crate) is_stale: bool,
    /// Ask all nodes for their providers.
    pub(crate) may_ask_all: bool,
    /// Wait for a provider to become reachable.
    pub(crate) waits: bool,
    /// Fail like the previous attempt.
    pub(crate) last: Option<Reply<'static>>,
    pub(crate) declined: Option<Arc<str>>,
}

/// The request for the next hop.
#[derive(Debug)]
pub(crate) struct Dispatch {
    /// Has all fields but the name, the headers and the body, which are in the original `frame`, and the `login`.
    pub(crate) head: Request<'static>,
    pub(crate) frame: Bytes,
    pub(crate) login: Bytes,
    /// The node that thinks that the call is waiting, and its number for the call.
    pub(crate) tell_started: Option<(Arc<CallLink>, u64)>,
}

impl Call {
    /// The attempt waits in `stage`. Returns `false` if it is dispatched: it then stays where it is until it ends.
    pub(crate) fn on_wait(&mut self, stage: Stage) -> bool {
        debug_assert!(!stage.is_dispatched());
        let may_wait = !self.stage().is_dispatched();
        if may_wait {
            self.current.stage = stage;
        }
        may_wait
    }

    /// A task begins to choose a provider.
    pub(crate) fn on_routing(&mut self) -> Option<Routing> {
        let route = self.on_wait(Stage::Routing).then_some(self.route.as_ref())??;
        Some(Routing {
            procedure: Arc::clone(&route.procedure),
            strategy: route.strategy,
            request: (route.strategy == Strategy::Sticky).then(|| self.spec.request.clone()),
            excluded: route.excluded.clone(),
            may_use_cache: matches!(route.caching, Caching::Allowed) && self.is_unary(),
            offered: route.offered,
            search: route.search().map(|asked| (self.urgency(), asked)),
        })
    }

    pub(super) const fn urgency(&self) -> Urgency {
        Urgency { priority: self.spec.priority, deadline: self.deadline }
    }

    /// The search for a provider with enough time goes on at this one.
    pub(crate) fn on_asked(&mut self, instance: InstanceId) {
        self.route.iter_mut().for_each(|route| route.asked.push(instance));
    }

    /// The node `here` has chosen a provider. Returns the application for a slot.
    pub(crate) fn on_chosen(&mut self, picked: Picked, here: PeerId) -> Option<Applicant> {
        let Picked { pick, idempotent, series, answerer } = picked;
        let route = self.route.as_mut().filter(|_| !self.current.stage.is_dispatched())?;
        // What an earlier provider has declared does not make it safe to repeat this one's work.
        route.is_idempotent = idempotent || self.spec.flags.contains(Flags::IDEMPOTENT);
        route.offered = route.offered.filter(|id| *id == pick.id);
        (self.current.pick, self.current.series, self.current.answerer) = (Some(pick), series, answerer);
        if pick.id.node != here {
            self.current.stage = Stage::AwaitingLink { node: pick.id.node, target: pick.id.id };
        }

        Some(Applicant {
            attempt: self.current.id,
            priority: self.spec.priority,
            key: self.spec.key,
            deadline: self.deadline,
            is_endless: self.endless.is_some(),
            offered_to: route.offered.map(|_| Asker::ThisNode),
        })
    }

    /// A local provider has queued the attempt. Returns whether to report that at once, instead of at the next check.
    pub(crate) fn on_queued(
        &mut self,
        instance: &Arc<LocalProvider>,
        ticket: u64,
        config: &CallsConfig,
        now: Instant,
    ) -> bool {
        // Another task may already have taken it out of the queue.
        if !matches!(self.stage(), Stage::Routing) {
            return false;
        }

        self.current.stage = Stage::Queued { instance: Arc::clone(instance), ticket };
        self.was_queued = true;
        // A call has only one timer, and a hedged call uses it to start the hedge.
        if self.wants_hedge() {
            return true;
        }

        self.schedule_check(config.first_check, now);
        let is_balanced = self.route().is_some_and(|route| route.strategy == Strategy::Balanced);
        if is_balanced || self.spec.mobility == Mobility::Balanced {
            self.wake_by(now + config.move_after);
        }
        false
    }

    /// The attempt waits in a queue. Lists a local client's call for a free slot elsewhere, if the call may move.
    /// Returns the procedure if it needs a task that moves its calls.
    pub(crate) fn on_waiting(&mut self, limits: AttemptsConfig, now: Instant) -> Option<&Arc<Procedure>> {
        let present = self.current.pick.filter(|_| self.may_retry(Status::NotSent, limits, now))?;
        // A hedged call already is at a second provider.
        let route = self.route.as_mut().filter(|route| route.listed.is_none() && route.hedge.is_none())?;
        if route.strategy != Strategy::Balanced {
            return None;
        }

        let avoided = route.excluded.iter().copied().chain([present.id]).collect();
        let (listed, needs_task) =
            route.procedure.waiting.add(self.current.id, self.spec.opened, avoided, present.weight, now);
        route.listed = Some(listed);
        needs_task.then_some(&route.procedure)
    }

    /// The attempt has left its queue, on this node or on another.
    pub(crate) fn on_started(&mut self) {
        self.route.iter_mut().for_each(|route| route.listed = None);
    }

    /// The node to tell that its call is waiting, unless it knows or would not move the call.
    pub(crate) fn poll_report(&self) -> Option<(&Arc<CallLink>, u64)> {
        self.peer().filter(|_| self.spec.mobility == Mobility::Balanced && !self.is_reported)
    }

    pub(crate) const fn on_reported(&mut self) {
        self.is_reported = true;
    }

    /// The attempt has a slot or a link, which `to` names. Returns the request to write, at most once for an attempt.
    /// Report the result to [`Self::on_written`] or [`Self::on_unwritten`].
    pub(crate) fn on_dispatch(&mut self, to: Stage, now: Instant) -> Option<Dispatch> {
        let (target, link) = match (self.stage(), &to) {
            // The timer task is about to end it.
            _ if now >= self.deadline => return None,
            (Stage::Routing | Stage::Queued { .. }, Stage::AtProvider(instance)) => {
                (instance.lease.into(), &instance.link)
            }
            (Stage::AwaitingLink { target, .. }, Stage::AtNode(link)) => (*target, link),
            _ => return None,
        };
        let (flags, strategy) = self.onward_options(link);
        let key = self.spec.key.filter(|_| !link.is_client());
        let head = Request {
            call: self.current.id.number(),
            flags,
            strategy,
            hides_failures: self.spec.hides_failures && link.features.contains(Features::RELEASE_0_2_0),
            inquiry: self.spec.inquiry,
            priority: self.spec.priority,
            target,
            caller: self.spec.caller,
            deadline_ms: millis(self.deadline.saturating_duration_since(now)).max(1),
            window: self.window,
            answers: if self.is_endless() { ENDLESS } else { key.map_or(0, KeyHash::get) },
            name: "",
            key: &[],
            headers: Headers::default(),
            body: &[],
        };

        (self.current.stage, self.current.sent, self.current.is_writing) = (to, now, true);
        self.late_credit = 0;
        self.on_started();
        let was_reported = std::mem::take(&mut self.is_reported);
        let tell_started = self.peer().filter(|_| was_reported).map(|(link, number)| (Arc::clone(link), number));
        Some(Dispatch { head, frame: self.spec.request.clone(), login: self.spec.login.clone(), tell_started })
    }

    /// The flags and the strategy of the request for the next hop. Only a peer that can return a call learns of them.
    fn onward_options(&self, link: &CallLink) -> (Flags, Strategy) {
        let plain = self.spec.flags.without(Flags::MOVABLE);
        let movable = plain.with(Flags::MOVABLE);
        match self.route() {
            // The call comes from another node, and that node would have to send it again.
            None if link.returns_calls() => (self.spec.flags, Strategy::Balanced),
            Some(route) if self.is_retried_here() && !self.is_sent_once() => match route.offered {
                _ if link.returns_calls() => (movable, Strategy::Balanced),
                _ if link.is_client() => (plain, Strategy::Balanced),
                Some(_) => (movable.with(Flags::OFFERED), route.strategy),
                None => (movable, route.strategy),
            },
            _ => (plain, Strategy::Balanced),
        }
    }

    /// The request is written. Returns the caller's credit and data that had to wait for that. After data, report
    /// again, because more may have arrived meanwhile.
    pub(crate) fn on_written(&mut self) -> (u32, Option<Box<EarlyData>>) {
        let early = self.upload.take_early();
        self.current.is_writing = early.is_some();
        (std::mem::take(&mut self.late_credit), early)
    }

    /// The link has refused the request.
    pub(crate) fn on_unwritten(&mut self) {
        (self.current.stage, self.current.is_writing) = (Stage::Routing, false);
    }

    /// Whether to ask a second provider if the first is slow.
    pub(crate) fn wants_hedge(&self) -> bool {
        self.has(Flags::HEDGE)
            && self.is_idempotent()
            && self.peer().is_some()
            && !self.has(Flags::ITEMS_OUT)
            && !self.is_sent_once()
    }

    fn may_hedge(&self) -> bool {
        let has_none = self.route().is_some_and(|route| route.hedge.is_none());
        self.wants_hedge() && has_none && !self.is_answering() && self.gather.is_none()
    }

    /// The attempt takes longer than usual. Returns a call for a second provider. Report it to [`Self::on_hedged`].
    pub(crate) fn on_slow(&mut self, pause: Duration, now: Instant) -> Option<Box<Self>> {
        // The caller sends its argument to one provider at a time.
        if self.upload.is_open() {
            self.schedule_check(pause, now);
            return None;
        }

        let route = self.route().filter(|_| self.may_hedge())?;
        let route = route.for_child([&route.excluded[..], &[self.current.pick?.id]].concat());
        let parent = ReplyTo::Hedge { parent: self.current.id.call };
        // The hedge gets no window, so only the first provider can return a result longer than one frame.
        Some(self.child(parent, route, self.spec.flags.without(Flags::HEDGE), 0, now))
    }

    /// The hedge is in the table. Returns whether it may still be sent.
    pub(crate) fn on_hedged(&mut self, hedge: CallId) -> bool {
        let may_hedge = self.may_hedge();
        let Some(route) = self.route.as_mut().filter(|_| may_hedge) else { return false };
        (route.hedge, route.listed) = (Some(hedge), None);
        if self.has(Flags::MORE) {
            self.upload.request_again(Some(hedge));
        }
        true
    }

    /// The call goes to all providers. Returns until when it waits for members to list theirs.
    pub(crate) fn on_gathering(&mut self, memory: Reservation) -> Instant {
        let enough = match CallFrame::decode(&self.spec.request) {
            Ok(CallFrame::Request(request)) => request.answers.into(),
            _ => 0,
        };
        self.on_wait(Stage::Parent);
        self.learn(Execution::Maybe);
        let reads_arrays = self.peer().is_some_and(|(caller, _)| caller.reads_arrays());
        self.gather = Some(Box::new(Gather::new(enough, reads_arrays, memory)));
        self.last_moment_for_listings()
    }

    /// The child call for the answer number `index` of a call to all.
    pub(crate) fn part(&self, index: usize, window: u32, now: Instant) -> Option<Box<Self>> {
        let parent = ReplyTo::Gather { parent: self.current.id.call, index };
        let flags = self.spec.flags.without(Flags::ITEMS_OUT).without(Flags::HEDGE);
        Some(self.child(parent, self.route()?.for_child(Vec::new()), flags, window, now))
    }

    /// The caller of a call to all must still get the result after this.
    fn last_moment_for_listings(&self) -> Instant {
        let length = self.deadline.saturating_duration_since(self.spec.opened);
        self.spec.opened + length.saturating_sub(REPORT_TIME.min(length / 4))
    }

    /// Changes how the call uses the result cache, and returns how it did before.
    pub(crate) fn set_caching(&mut self, caching: Caching) -> Option<Caching> {
        Some(std::mem::replace(&mut self.route.as_mut()?.caching, caching))
    }

    /// Every known provider is unavailable or was already tried. `unreachable` says that some cannot be reached, and
    /// `needs_others` that only those of other nodes could help.
    pub(crate) fn on_stranded(&mut self, unreachable: bool, needs_others: bool) -> Option<Stranded> {
        let is_child = self.peer().is_none();
        let route = self.route.as_mut()?;
        let status = route.last.map(|last| last.status);
        let was_missing = status == Some(Status::NotSent) && route.last?.code != not_sent::DECLINED;
        let was_lost = status.map_or(unreachable, |status| was_missing || status == Status::Unknown);
        let needs_others = needs_others || status == Some(Status::Overloaded);

        // Each kind of lookup happens only once.
        Some(Stranded {
            is_stale: !std::mem::replace(&mut route.resolved, true) && was_missing,
            may_ask_all: needs_others && !std::mem::replace(&mut route.has_asked_all, true),
            waits: was_lost && !is_child,
            last: route.last,
            declined: route.declined.clone(),
        })
    }

    /// Decides whether a call waits after a lookup found no provider and failed with `status`. `returns` is the time
    /// until which a restart is expected. Returns the status to fail with, and when.
    pub(crate) fn wait_after_lookup(
        &self,
        status: Status,
        returns: Option<Instant>,
        now: Instant,
    ) -> Option<(Status, Instant)> {
        let route = self.route().filter(|_| self.peer().is_some())?;
        if self.was_queued || route.losses > 0 {
            return Some((Status::NotSent, self.deadline));
        }
        if route.strategy == Strategy::All && status == Status::NotSent && now < self.last_moment_for_listings() {
            return Some((status, self.last_moment_for_listings()));
        }
        // Fail early enough for the caller to learn the reason before its own timeout.
        let max_wait = self.deadline.saturating_duration_since(self.spec.opened) / 4 * 3;
        let until = returns?.min(self.spec.opened + max_wait);
        (until > now).then_some((status, until))
    }

    /// A provider is available. Returns whether the call has waited for one, and must be routed again. Providers that
    /// it already tried are included, since they may have recovered.
    pub(crate) fn on_available(&mut self) -> bool {
        let (Stage::AwaitingProvider { .. }, Some(route)) = (&self.current.stage, &mut self.route) else {
            return false;
        };
        route.excluded = route.silent.iter().filter_map(|one| Some(one.pick?.id)).collect();
        // Repeated searches would use up the attempts of a call whose first provider may still answer.
        if route.silent.is_empty() {
            route.asked.clear();
        }
        true
    }
}
