//! Processes the runs of one publisher in order.

mod access;
mod lag;
mod requests;
mod results;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_observe::DropReason;
use sinew_topic::{NameError, Topic};
use sinew_wire::entry::Summary;
use sinew_wire::{Control, Refusal, RefusedRun};
use tokio::sync::Notify;

use crate::client::ClientState;
use crate::config::RunLimits;
use crate::confirm::{Ack, Outcome, ResultSink, Wants};
use crate::dedup::Dedup;
use crate::delivery::{Delivery, miss_all};
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::route::{Audience, Route};
use crate::run::{Block, Origin, Run, Slice};
use crate::shard::LockedRoute;
use crate::time_slice::TimeSlice;
use crate::trace::TracedRun;
use crate::verdict::LastVerdict;

/// How many waiting items are processed between two readings of the clock.
const CLOCK_CHECK_EVERY: usize = 64;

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
    allowed: LastVerdict,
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
}

#[derive(Debug)]
enum Waiting {
    Run(PendingRun),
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
    fn slices(&self) -> &[Slice] {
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
            allowed: LastVerdict::default(),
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
    pub fn read(&self, topic: Topic, block: Block<'_>, limits: &RunLimits, now: Instant) -> Result<Run, Refusal> {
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
            self.dispatch(work, now);
            match self.waiting.back_mut() {
                Some(Waiting::Credit(before)) => *before += bytes,
                _ => self.waiting.push_back(Waiting::Credit(bytes)),
            }
        }
    }

    /// Answers a ping after everything submitted before it was processed.
    pub fn barrier(&mut self, nonce: u64) {
        if self.is_blocked() || self.barrier_waits() {
            self.waiting.push_back(Waiting::Barrier(nonce));
        } else {
            self.pong(nonce);
        }
    }

    /// In a shared queue, a barrier must follow the client's own messages, which may still be with a delivery worker.
    fn barrier_waits(&self) -> bool {
        matches!(&self.sender, Sender::Client(client) if client.queue.is_some()) && self.delivery.workers_pending()
    }

    fn pong(&mut self, nonce: u64) {
        // Each flush must learn of the denials since the one before.
        self.denied = LastVerdict::default();
        let Sender::Client(client) = &self.sender else { return };
        match &client.queue {
            Some(queue) => queue.barrier(nonce),
            None => client.outgoing.control(&Control::Pong { nonce }),
        }
    }

    /// Runs and barriers that wait behind a blocked run, and the answers in the client's [`crate::SessionQueue`].
    pub fn backlog(&self) -> usize {
        let queue = if let Sender::Client(client) = &self.sender { client.queue.as_ref() } else { None };
        self.waiting.len() + queue.map_or(0, |queue| queue.answers())
    }

    /// Whether a run is blocked or waiting. If so, wait for [`Publisher::woken`].
    pub fn is_blocked(&self) -> bool {
        self.delivery.is_blocked() || !self.waiting.is_empty()
    }

    /// Whether a route had to be built since the last call. That can take milliseconds instead of the usual
    /// microseconds, so the caller should check whether to yield.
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

    /// Retries the blocked run, applies timeouts, and processes the waiting runs.
    ///
    /// After a millisecond it returns and [wakes](Publisher::woken) itself. The caller must yield before the next call.
    pub fn advance(&mut self, now: Instant) {
        // Retry first, so that a run that times out is reported as dropped rather than unknown.
        self.retry(now);
        self.expire_acks(now);
        let turn = TimeSlice::begin();
        let mut done = 0_usize;
        while !self.delivery.is_blocked()
            && let Some(next) = self.waiting.pop_front()
        {
            match next {
                Waiting::Run(work) => {
                    self.waiting_memory -= work.memory();
                    self.process(work, now);
                    // A run that used up its time while waiting must not block those behind it.
                    if self.block_deadline.is_some_and(|at| at <= now) {
                        self.retry(now);
                    }
                }
                Waiting::Credit(bytes) => self.processed += bytes,
                Waiting::Barrier(nonce) if self.barrier_waits() => {
                    return self.waiting.push_front(Waiting::Barrier(nonce));
                }
                Waiting::Barrier(nonce) => self.pong(nonce),
            }
            done += 1;
            if (self.has_searched() || done.is_multiple_of(CLOCK_CHECK_EVERY))
                && !self.waiting.is_empty()
                && turn.is_over()
            {
                return self.delivery.woken.notify_one();
            }
        }
    }

    /// Delivers the blocked runs of a client that has left. Each waits no longer than its own deadline.
    pub async fn drain(mut self) {
        let unblocked = self.woken();
        while self.is_blocked() {
            tokio::select! {
                () = unblocked.notified() => {}
                () = sinew_connection::sleep_until(self.deadline()) => {}
            }
            self.advance(Instant::now());
            tokio::task::yield_now().await;
        }
    }

    /// Dispatches the next run. Its credit returns once no part of it is blocked.
    fn process(&mut self, work: PendingRun, now: Instant) {
        let (bytes, wants, deadline) = (work.bytes(), work.wants, work.deadline);
        self.dispatch(work, now);
        if self.delivery.is_blocked() {
            self.blocked_bytes = bytes;
            self.block_deadline = match wants {
                Some(Wants::Confirmed) => Some(deadline),
                _ => now.checked_add(self.hub.shared.config.block_timeout),
            };
        } else {
            self.processed += bytes;
        }
    }

    fn dispatch(&mut self, mut work: PendingRun, now: Instant) {
        let mut reply_route = None;
        if !self.is_cleared(&work.run.topic) {
            match self.authorize(&work.run.topic, work.retain) {
                Ok(Some((node, address))) => {
                    (reply_route, work.run.topic) = (self.reply_route(node, &address), address)
                }
                Ok(None) => {}
                Err(reason) => return self.deny(&work, reason),
            }
        }
        let PendingRun { mut run, wants, deadline, retain, require_subscribers, audience, token } = work;
        let (messages, received, any_headers) = (run.messages, run.received, run.any_headers);
        let has_memory = run.memory.is_some();
        let ack = wants.and_then(|wants| self.open_ack(wants, &run, token, deadline));
        let refused = wants.is_some() && ack.is_none();
        if refused && matches!(self.sender, Sender::Client(_)) {
            // `open_ack` has sent the refusal.
            return;
        }
        run.ack.clone_from(&ack);
        let is_traced =
            run.any_headers && matches!(self.sender, Sender::Client(_)) && self.hub.shared.metrics.spans.wanted();
        let traced = is_traced.then(|| TracedRun::new(&run));
        let (route, mut parts, duplicates) = if (run.any_id || retain) && reply_route.is_none() {
            let (route, slices, duplicates) = self.admit(run, &audience, retain, require_subscribers, now);
            self.hub.shared.metrics.duplicates.inc_by(u64::from(duplicates));
            (route, Parts::Split(slices), duplicates)
        } else {
            let route = reply_route.unwrap_or_else(|| self.find_route(&run.topic));
            (route, Parts::Whole([self.slice_of(run, &audience).0]), 0)
        };
        let route = self.without_echo(route);
        if any_headers
            && !route.remotes.is_empty()
            && let Some(marked) = self.mark_requests(parts.slices())
        {
            parts = Parts::Split(marked);
        }
        let slices = parts.slices();
        let due = u64::from(messages - duplicates) * audience.matched(&route);
        match &self.sender {
            // The node's own messages are not counted.
            Sender::Client(_) if !self.is_node_itself => {
                route.count_published(u64::from(messages));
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

    /// Looks up the route, removes duplicates and stores a retained value. Returns the route, the parts to deliver and
    /// the number of duplicates. If subscribers are `required` and there are none, no value or id is stored.
    fn admit(
        &mut self,
        run: Run,
        audience: &Audience,
        retain: bool,
        required: bool,
        now: Instant,
    ) -> (Arc<Route>, Vec<Slice>, u32) {
        // A share that a second node has passed on was already de-duplicated. Checking again could drop it, because a
        // copy for other subscribers may have brought the same ids here.
        let any_id = run.any_id && !audience.is_passed_on();
        let (slice, via) = self.slice_of(run, audience);
        if !any_id && !retain {
            return (self.find_route(&slice.run().topic), vec![slice], 0);
        }
        let topic = slice.run().topic.clone();
        // One lock covers route and retained value, so a new subscription gets the message exactly once.
        let LockedRoute { route, mut state, cached } = self.hub.find(&topic);
        self.searched |= !cached;
        if required && route.matched() == 0 {
            return (route, Vec::new(), 0);
        }
        let (slices, duplicates) = match any_id {
            true => self.hub.dedup.lock().without_duplicates(&slice, via, now),
            false => (vec![slice], 0),
        };
        if retain && let Some(last) = slices.last() {
            let from_sdk = matches!(&self.sender, Sender::Client(client) if client.queue.is_none());
            self.hub.retain(last, from_sdk, &route, &mut state, now);
            drop(state);
            self.hub.bound_retained(now);
        }
        (route, slices, duplicates)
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
        route.without_echo(client).unwrap_or(route)
    }

    /// The caller puts the route back into `last_route`.
    #[inline]
    fn find_route(&mut self, topic: &Topic) -> Arc<Route> {
        match self.last_route.take() {
            Some(route) if route.topic.is(topic) && route.is_current() => {
                self.hub.route_cache.hits.inc();
                route
            }
            _ => {
                let (route, cached) = self.hub.look_up(topic);
                self.searched |= !cached;
                route
            }
        }
    }

    fn retry(&mut self, now: Instant) {
        if !self.delivery.is_blocked() {
            return;
        }
        self.recheck_blocked();
        self.delivery.retry(self.block_deadline.is_some_and(|at| at <= now));
        if !self.delivery.is_blocked() {
            self.block_deadline = None;
            self.processed += std::mem::take(&mut self.blocked_bytes);
        }
    }
}

impl Drop for Publisher {
    /// Counts the remaining runs as dropped. A connection normally drains its publisher first.
    fn drop(&mut self) {
        let reason = DropReason::Draining;
        self.delivery.miss_blocked(reason);
        for waiting in std::mem::take(&mut self.waiting) {
            if let Waiting::Run(PendingRun { run, audience, .. }) = waiting
                && self.check(&run.topic).is_ok()
            {
                let route = self.find_route(&run.topic);
                miss_all(&self.hub, &route, &Slice::whole(Arc::new(run)), &audience, reason);
            }
        }
    }
}
