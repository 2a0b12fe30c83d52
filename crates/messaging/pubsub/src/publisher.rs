//! Processes the runs of one publisher in order.

mod access;
mod admit;
mod dispatch;
mod fences;
mod lag;
mod losses;
mod mixed;
mod pauses;
mod quotas;
mod requests;
mod results;
mod store;
mod waiting;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_topic::{NameError, Topic};
use sinew_wire::entry::Summary;
use sinew_wire::{Features, Refusal};
use tokio::sync::Notify;

use crate::client::ClientState;
use crate::config::RunLimits;
use crate::confirm::Ack;
use crate::delivery::Delivery;
use crate::fence::{Fence, Post, Spans};
use crate::flushes::{Flushes, Unflushed};
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::route::{Audience, Part, Route};
use crate::run::{Block, Origin, Run, Slice};
use crate::stored::intake::Account;
use crate::stored::wait::Patience;
use crate::verdict::LastVerdict;
use crate::wants::Wants;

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
///
/// A publisher that [can be paused](Publisher::allow_pauses) is not blocked by a queue with policy `block`.
#[derive(Debug)]
pub struct Publisher {
    pub(crate) hub: Arc<Hub>,
    origin: Arc<Origin>,
    sender: Sender,
    /// Whether it may publish on internal topics.
    pub(crate) is_node_itself: bool,
    /// See [`Publisher::show_reports`].
    shows_reports: bool,
    /// Only for an SDK client that understands them.
    flushes: Option<Arc<Flushes>>,
    /// Shared by its messages that wait until the node knows whether they have a stream, and that no flush waits for yet.
    guesses: Weak<Unflushed>,
    /// The topic of its last retained value, if the next flush has to wait until that is written.
    last_unwritten: Option<Topic>,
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
    mark: Option<u32>,
    /// The pings that wait for parked runs, each with the number of runs that were parked before it.
    late_pongs: VecDeque<(u64, u64)>,
    /// The same for the posts of fences.
    late_posts: VecDeque<(u64, Post)>,
    spans: Spans,
    /// The generation of the permit with which the parked runs were last checked.
    parked_generation: u64,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries are runs")]
enum Waiting {
    Run(PendingRun),
    /// What is left of a mixed run, after a part that was blocked.
    Rest(Slice, Audience),
    /// Entry bytes of dropped runs. Their credit must return in order.
    Credit(u64),
    Barrier(u64),
    Post(Post),
    /// The later runs wait for runs of another publisher.
    Behind(Fence),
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
            flushes: match &sender {
                Sender::Client(client) if client.features.contains(Features::RELEASE_0_2_0) => {
                    Some(Flushes::new(Arc::clone(&client.outgoing)))
                }
                _ => None,
            },
            sender,
            is_node_itself: false,
            shows_reports: false,
            guesses: Weak::new(),
            last_unwritten: None,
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
            mark: None,
            late_pongs: VecDeque::new(),
            late_posts: VecDeque::new(),
            spans: Spans::default(),
            parked_generation: 0,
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
        ttl_ms: u64,
        now: Instant,
    ) -> Run {
        Run::new(topic, &self.origin, entries, summary, first_seq, now).admitted(ttl_ms, &self.hub.shared.budget)
    }

    /// Delivers a run, or queues it behind a blocked one.
    pub fn submit(&mut self, mut submission: Submission, now: Instant) {
        // Of the clients with a shared queue, only those of HTTP see reports.
        let is_native = matches!(&self.sender, Sender::Client(client) if client.queue.is_none() || self.shows_reports);
        submission.run.reaches_offline = is_native && !self.is_node_itself;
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
            self.by_topic(work).into_iter().for_each(|work| self.dispatch(work, &[], now));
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
        let blocked = self.block_deadline.filter(|_| self.delivery.has_blocked_parts());
        [blocked, self.delivery.parked_deadline(), ack].into_iter().flatten().min()
    }

    /// Whether no run is blocked, queued at a worker or waiting for confirmations.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.acks.retain(|_, ack| !ack.is_settled());
        !self.is_waiting() && self.acks.is_empty() && !self.delivery.workers_pending()
    }

    /// Entry bytes processed since the last call.
    pub fn take_processed(&mut self) -> u64 {
        std::mem::take(&mut self.processed)
    }

    /// Dispatches the next run. Its credit returns once no part of it is blocked.
    #[inline]
    fn process(&mut self, work: PendingRun, now: Instant) {
        if work.run.topics.is_some() {
            debug_assert!(work.wants.is_none() && !work.retain && self.part.is_none(), "a mixed run has no options");
            let (slice, _) = self.slice_of(work.run, &work.audience);
            return self.process_mixed(slice, work.audience, now);
        }

        let bytes = work.bytes();
        let deadline = (work.wants == Some(Wants::Confirmed)).then_some(work.deadline);
        self.dispatch(work, &[], now);
        self.note_dispatched(bytes, deadline, now);
    }

    /// A blocked run waits until its `deadline`, or else for the block timeout.
    #[inline]
    fn note_dispatched(&mut self, bytes: u64, deadline: Option<Instant>, now: Instant) {
        if self.delivery.has_blocked_parts() {
            self.park(now);
        }

        if self.delivery.is_blocked() {
            self.blocked_bytes = bytes;
            self.block_deadline = deadline.or_else(|| now.checked_add(self.hub.shared.config.block_timeout));
        } else {
            self.processed += bytes;
        }
    }
}
