//! Processes the runs of one publisher in order.

mod access;
mod admit;
mod lag;
mod mixed;
mod quotas;
mod requests;
mod results;
mod store;
mod waiting;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_observe::DropReason;
use sinew_topic::{NameError, Topic};
use sinew_wire::entry::Summary;
use sinew_wire::{Refusal, RefusedRun};
use tokio::sync::Notify;

use crate::client::ClientState;
use crate::config::RunLimits;
use crate::confirm::{Ack, Outcome, ResultSink, Wants};
use crate::dedup::Dedup;
use crate::delivery::{Delivery, miss_all};
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::route::{Audience, Part, Route};
use crate::run::{Block, Origin, Run, Slice};
use crate::stored::intake::Account;
use crate::stored::wait::Patience;
use crate::trace::TracedRun;
use crate::verdict::LastVerdict;

/// A run with its publish options.
#[derive(Debug)]
pub struct Submission {
    /// The messages. The [`Publisher`] sets their `ack`.
    pub run: Run,
    /// The kind of result wanted, if any.
    pub wants: Option<Wants>,
    /// How long to wait for confirmations.
    pub deadline: Duration,
    /// Keep the last message as the topic's retained value.
    pub retain: bool,
    /// Refuse the run if it has no subscriber.
    pub require_subscribers: bool,
}

/// Where runs come from, and where their results go.
#[derive(Debug)]
pub(crate) enum Sender {
    /// A client of this node.
    Client(Arc<ClientState>),
    /// Another node, which forwards them.
    Node(Arc<Remote>),
}

/// Routes and delivers the runs of one publisher: a client of this node, or one whose runs another node forwards.
///
/// Runs are processed in the order of [`Publisher::submit`]. A run is *blocked* if it meets a full queue with policy
/// `block`, a busy delivery worker, or at level acked any full queue. Later runs wait behind it, bounded by the
/// client's publish window. The owner then waits for [`Publisher::woken`] and calls [`Publisher::advance`].
#[derive(Debug)]
pub struct Publisher {
    pub(crate) hub: Arc<Hub>,
    origin: Arc<Origin>,
    sender: Sender,
    /// Whether it may publish on internal topics.
    pub(crate) is_node_itself: bool,
    /// The only subscribers that it reaches, if it publishes for another realm.
    pub(crate) part: Option<Part>,
    allowed: LastVerdict,
    /// The last reply that only its request has allowed.
    answered: LastVerdict,
    /// The denial that the client was last informed of.
    denied: LastVerdict,
    /// The route used last: most publishers stay on a topic for a while.
    last_route: Option<Arc<Route>>,
    /// See [`Publisher::has_searched`].
    searched: bool,
    delivery: Delivery,
    /// When the blocked run times out.
    block_deadline: Option<Instant>,
    waiting: VecDeque<Waiting>,
    /// Queue memory of the runs in `waiting`.
    waiting_memory: usize,
    /// Results by deadline, including some that are already settled.
    acks: BTreeMap<(Instant, u64), Arc<Ack>>,
    acks_made: u64,
    /// The number of unsettled results.
    acks_open: Arc<AtomicUsize>,
    /// Entry bytes processed and not yet returned as credit.
    processed: u64,
    /// Entry bytes of the run that is blocked.
    blocked_bytes: u64,
    patience: Patience,
    /// From its first message on a stored topic on.
    account: Option<Arc<Account>>,
}

#[derive(Debug)]
enum Waiting {
    Run(PendingRun),
    /// What is left of a mixed run, after a part that was blocked.
    Rest(Slice, Audience),
    /// Entry bytes of dropped runs. Their credit must return in order.
    Credit(u64),
    Barrier(u64),
}

/// The parts of a run that are delivered. The usual case needs no allocation.
enum Parts {
    Whole([Slice; 1]),
    Split(Vec<Slice>),
}

impl Parts {
    fn slices(&mut self) -> &mut [Slice] {
        match self {
            Self::Whole(whole) => whole,
            Self::Split(parts) => parts,
        }
    }
}

/// A submitted run that has not been routed yet.
#[derive(Debug)]
struct PendingRun {
    run: Run,
    wants: Option<Wants>,
    /// The deadline of its result, measured from its arrival.
    deadline: Instant,
    retain: bool,
    require_subscribers: bool,
    audience: Audience,
    /// The forwarding node's token for the result.
    token: u64,
}

impl PendingRun {
    /// Entry bytes, the unit of credit.
    const fn bytes(&self) -> u64 {
        self.run.entries.len() as u64
    }

    /// Bytes reserved from the node's queue memory.
    fn memory(&self) -> usize {
        self.run.memory.as_ref().map_or(0, Reservation::bytes)
    }
}

impl PubSub {
    /// Creates the publisher of a client. Results and pongs go to the client's outgoing queue.
    pub fn publisher(&self, origin: Arc<Origin>, client: Arc<ClientState>) -> Publisher {
        Publisher::new(Arc::clone(&self.0), origin, Sender::Client(client), Arc::default())
    }
}

impl Publisher {
    pub(crate) fn new(hub: Arc<Hub>, origin: Arc<Origin>, sender: Sender, woken: Arc<Notify>) -> Self {
        Self {
            delivery: Delivery::new(Arc::clone(&hub), woken),
            hub,
            origin,
            sender,
            is_node_itself: false,
            part: None,
            allowed: LastVerdict::default(),
            answered: LastVerdict::default(),
            denied: LastVerdict::default(),
            last_route: None,
            searched: false,
            block_deadline: None,
            waiting: VecDeque::new(),
            waiting_memory: 0,
            acks: BTreeMap::new(),
            acks_made: 0,
            acks_open: Arc::default(),
            processed: 0,
            blocked_bytes: 0,
            patience: Patience::Deadline,
            account: None,
        }
    }

    /// The publisher's identity.
    pub const fn origin(&self) -> &Arc<Origin> {
        &self.origin
    }

    /// Parses a topic. If it is the one used last, this costs only a comparison.
    pub fn topic(&self, name: &str) -> Result<Topic, NameError> {
        match &self.last_route {
            Some(route) if route.topic.as_str() == name => Ok(route.topic.clone()),
            _ => Topic::parse(name),
        }
    }

    /// Validates the body of a frame and makes a run of it, for [`Publisher::submit`].
    ///
    /// # Errors
    ///
    /// A message or the frame exceeds its limit, or the body contradicts the header. Both are the sender's fault.
    pub fn read(&self, topic: Topic, block: Block, limits: &RunLimits, now: Instant) -> Result<Run, Refusal> {
        block.into_run(topic, &self.origin, limits, &self.hub.shared.budget, now)
    }

    /// Makes a run of entries that the node has encoded itself, without copying or validating them. The caller keeps
    /// to the limits of messages and runs. `ttl_ms` is 0 for none.
    pub fn run(
        &self,
        topic: Topic,
        entries: Bytes,
        summary: Summary,
        first_seq: u64,
        ttl_ms: u32,
        now: Instant,
    ) -> Run {
        Run::new(topic, &self.origin, entries, summary, first_seq, now).admitted(ttl_ms, &self.hub.shared.budget)
    }

    /// Delivers a run, or queues it behind a blocked one.
    pub fn submit(&mut self, submission: Submission, now: Instant) {
        self.submit_to(submission, Audience::Realm, 0, now);
    }

    /// As [`Publisher::submit`], for a part of the route. `token` identifies the result to the forwarding node.
    pub(crate) fn submit_to(&mut self, submission: Submission, audience: Audience, token: u64, now: Instant) {
        let Submission { run, wants, deadline, retain, require_subscribers } = submission;
        let deadline = wants.and_then(|_| now.checked_add(deadline)).unwrap_or(now);
        let mut work = PendingRun { run, wants, deadline, retain, require_subscribers, audience, token };
        if !self.is_blocked() {
            return self.process(work, now);
        }
        if self.waiting_memory > self.hub.shared.budget.free() {
            // Like every queue, `waiting` may not use more memory than remains free.
            work.run.memory = None;
        }
        if work.run.memory.is_some() {
            self.waiting_memory += work.memory();
            self.waiting.push_back(Waiting::Run(work));
        } else {
            // The run is dropped now. Only its credit has to wait.
            let bytes = work.bytes();
            self.by_topic(work).into_iter().for_each(|work| self.dispatch(work, now));
            match self.waiting.back_mut() {
                Some(Waiting::Credit(before)) => *before += bytes,
                _ => self.waiting.push_back(Waiting::Credit(bytes)),
            }
        }
    }

    /// Whether a run is blocked or waiting. If so, wait for [`Publisher::woken`].
    pub fn is_blocked(&self) -> bool {
        self.delivery.is_blocked() || !self.waiting.is_empty()
    }

    /// Whether a plan was built, or many patterns were searched, since the last call.
    /// That can take milliseconds instead of the usual microseconds, so the caller should check whether to yield.
    pub const fn has_searched(&mut self) -> bool {
        std::mem::replace(&mut self.searched, false)
    }

    /// Notified when it is time to call [`Publisher::advance`].
    pub fn woken(&self) -> Arc<Notify> {
        Arc::clone(&self.delivery.woken)
    }

    /// When to call [`Publisher::advance`] at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        let ack = self.acks.first_key_value().map(|((at, _), _)| *at);
        [self.block_deadline.filter(|_| self.delivery.is_blocked()), ack].into_iter().flatten().min()
    }

    /// Whether no run is blocked, queued at a worker or waiting for confirmations.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.acks.retain(|_, ack| !ack.is_settled());
        !self.is_blocked() && self.acks.is_empty() && !self.delivery.workers_pending()
    }

    /// Entry bytes processed since the last call.
    pub fn take_processed(&mut self) -> u64 {
        std::mem::take(&mut self.processed)
    }

    /// Dispatches the next run. Its credit returns once no part of it is blocked.
    #[inline]
    fn process(&mut self, work: PendingRun, now: Instant) {
        if work.run.topics.is_some() {
            debug_assert!(work.wants.is_none() && !work.retain, "a mixed run has no options");
            let (slice, _) = self.slice_of(work.run, &work.audience);
            return self.process_mixed(slice, work.audience, now);
        }

        let bytes = work.bytes();
        let deadline = (work.wants == Some(Wants::Confirmed)).then_some(work.deadline);
        self.dispatch(work, now);
        self.note_dispatched(bytes, deadline, now);
    }

    /// A blocked run waits until its `deadline`, or else for the block timeout.
    #[inline]
    fn note_dispatched(&mut self, bytes: u64, deadline: Option<Instant>, now: Instant) {
        if self.delivery.is_blocked() {
            self.blocked_bytes = bytes;
            self.block_deadline = deadline.or_else(|| now.checked_add(self.hub.shared.config.block_timeout));
        } else {
            self.processed += bytes;
        }
    }

    /// Checks, routes and delivers a run with one topic.
    fn dispatch(&mut self, mut work: PendingRun, now: Instant) {
        let mut reply_route = None;
        if !self.is_cleared(&work.run.topic) {
            match self.authorize(&work.run.topic, work.retain, work.run.messages.into()) {
                Ok(Some((node, address))) => {
                    (reply_route, work.run.topic) = (self.reply_route(node, &address), address)
                }
                Ok(None) => {}
                Err(reason) => return self.deny(&work, reason),
            }
        }
        let not_retained = match self.check_quotas(&mut work) {
            Ok(not_retained) => not_retained,
            Err(over) => return self.deny(&work, over.into()),
        };
        let PendingRun { mut run, wants, deadline, retain, require_subscribers, audience, token } = work;
        let (messages, received, any_headers) = (run.messages, run.received, run.any_headers);
        let has_memory = run.memory.is_some();
        let ack = wants.and_then(|wants| self.open_ack(wants, &run, token, deadline));
        let refused = wants.is_some() && ack.is_none();
        if refused && matches!(self.sender, Sender::Client(_)) {
            // `open_ack` has sent the refusal.
            return self.cut(run.first_seq);
        }
        if let Some((ack, refusal)) = ack.as_ref().zip(not_retained) {
            ack.note_refusal(refusal);
        }
        run.ack.clone_from(&ack);
        let is_traced =
            run.any_headers && matches!(self.sender, Sender::Client(_)) && self.hub.shared.metrics.spans.wanted();
        let traced = is_traced.then(|| TracedRun::new(&run));
        let mut whole = None;
        let (route, mut parts, duplicates) = if (run.any_id || retain) && reply_route.is_none() {
            let (slice, via) = self.slice_of(run, &audience);
            whole = Some(slice.clone());
            let (route, slices, duplicates) = self.admit(slice, via, retain, require_subscribers, now);
            self.hub.shared.metrics.duplicates.inc_by(u64::from(duplicates));
            (route, Parts::Split(slices), duplicates)
        } else {
            let route = reply_route.unwrap_or_else(|| self.find_route(&run.topic, Some(now)));
            (route, Parts::Whole([self.slice_of(run, &audience).0]), 0)
        };
        if matches!(audience, Audience::Realm) && !sinew_topic::is_internal(route.topic.as_str()) {
            self.hub.note_published(&route, now);
        }
        let route = self.without_echo(route);
        if let Some(stored) = &route.stored
            && !(require_subscribers && route.matched() == 0)
        {
            let whole = whole.unwrap_or_else(|| parts.slices()[0].clone());
            self.store(stored, whole, parts.slices());
        }
        if any_headers
            && !route.remotes.is_empty()
            && let Some(marked) = self.mark_requests(parts.slices())
        {
            parts = Parts::Split(marked);
        }
        let slices = &*parts.slices();
        let due = u64::from(messages - duplicates) * audience.matched(&route);
        match &self.sender {
            // The node's own messages are not counted.
            Sender::Client(_) if !self.is_node_itself => {
                route.count_published(u64::from(messages));
                self.hub.sightings.note(slices, now);
                self.hub.shared.metrics.published.inc_by(u64::from(messages));
            }
            // Too many results are pending: deliver the run, but report its outcome as unknown.
            Sender::Node(remote) if refused => {
                Arc::clone(remote).send_result(token, Outcome { matched: due, delivered: 0, dropped: 0, unknown: due });
            }
            _ => {}
        }
        if let Some(ack) = &ack {
            if require_subscribers && route.matched() == 0 {
                ack.refuse(RefusedRun::NoSubscribers);
            } else {
                ack.begin(due, duplicates);
            }
        }
        let reached = if has_memory {
            self.delivery.deliver_all(&route, slices, &audience)
        } else {
            slices.iter().for_each(|slice| miss_all(&self.hub, &route, slice, &audience, DropReason::QueueMemory));
            0
        };
        self.report(&route, messages, reached, received, has_memory, ack.as_ref());
        if let Some(traced) = traced {
            traced.published(&self.hub.shared.metrics.spans, route.matched(), reached, has_memory);
        }
        if let Sender::Node(remote) = &self.sender
            && route.should_ask(remote)
        {
            self.hub.ask_to_thin(&route, remote);
        }
        self.last_route = Some(route);
        // Most reports are complete by now.
        if let Some(ack) = ack.filter(|ack| !ack.is_settled()) {
            self.watch(ack);
        }
    }

    /// The whole run, and the number of the node that it came from.
    #[inline]
    fn slice_of(&self, run: Run, audience: &Audience) -> (Slice, u64) {
        match &self.sender {
            Sender::Client(_) => (Slice::whole(Arc::new(run)), Dedup::HERE),
            Sender::Node(remote) => (Slice::foreign(Arc::new(run), audience.is_passed_on()), remote.number),
        }
    }

    #[inline]
    fn without_echo(&self, route: Arc<Route>) -> Arc<Route> {
        let Sender::Client(client) = &self.sender else { return route };
        match &self.part {
            None => route.without_echo(client).unwrap_or(route),
            Some(part) => self.narrowed(route, part, client),
        }
    }

    #[cold]
    #[inline(never)]
    fn narrowed(&self, route: Arc<Route>, part: &Part, client: &Arc<ClientState>) -> Arc<Route> {
        let only = route.only(part, client, || self.matching(&route.topic));
        only.or_else(|| route.without_echo(client)).unwrap_or(route)
    }

    /// The caller puts the route back into `last_route`.
    #[inline]
    fn find_route(&mut self, topic: &Topic, now: Option<Instant>) -> Arc<Route> {
        match self.last_route.take() {
            Some(route) if route.topic.is(topic) && route.is_current() => {
                self.hub.route_cache.hits.inc();
                route
            }
            _ => {
                let (route, was_slow) = self.hub.look_up(topic, now);
                self.searched |= was_slow;
                route
            }
        }
    }
}
