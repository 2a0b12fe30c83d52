mod leaving;
mod queueing;
mod sending;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use sinew_core::{self as flow, Limits, Queue, SendWindow};
use sinew_topic::{Pattern, Topic};
use sinew_wire::{Limit, Policy};

use crate::backlog::{Backlog, Load};
use crate::hub::Shared;
use crate::lag::Lag;
use crate::outbox::Outbox;
use crate::run::Slice;
use crate::suspended::Absence;
use crate::untaken::Untaken;
use sinew_connection::{Outgoing, Source, WriteBatch};

pub(crate) use leaving::Leaving;
pub(crate) use queueing::count_unqueued;

/// What a client asks for.
#[derive(Debug, Clone)]
pub struct SubscriptionSpec {
    /// The client's number for it.
    pub number: u32,
    /// What it wants to hear.
    pub pattern: Pattern,
    /// Queue group.
    pub group: Option<Arc<str>>,
    /// What to do when the queue is full.
    pub policy: Policy,
    /// Most messages queued; 0 for the node's limit.
    pub buffer: usize,
    /// Whether to begin with retained values.
    pub last: bool,
    /// Entry bytes that may be sent before credit returns.
    pub window: u64,
}

/// Why a subscription is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    /// The node has no room for another one, or not for such a long queue.
    #[error("limit {limit} reached: at most {allowed}")]
    Limit {
        /// Which limit.
        limit: Limit,
        /// Its value.
        allowed: usize,
    },
}

/// What the queue of policy `latest` keeps one message of.
type LatestKey = (Topic, Box<[u8]>);

/// One subscription: its queue, its credit, its place in the session's outbox.
#[derive(Debug)]
pub struct Subscription {
    key: u64,
    /// The first version of the node's interest that may have it.
    known_by: u64,
    spec: SubscriptionSpec,
    /// Messages it may queue.
    capacity: usize,
    shared: Arc<Shared>,
    outbox: Arc<Outbox>,
    load: Load,
    /// Its queue group counts it among those that do not answer. Changed under the lock of the interest.
    passed_over: AtomicBool,
    /// Its client has fallen silent, and may come back: [`PubSub::suspend`](crate::PubSub::suspend).
    suspended: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queue: Queue<Slice, LatestKey>,
    window: SendWindow,
    missed: Lag,
    backlog: Backlog,
    /// Counted in the outbox as one that has something queued.
    unsent: bool,
    /// For members of queue groups.
    untaken: Option<Box<Untaken>>,
    /// A member of a queue group whose client does not answer: it is sent nothing, so that others can have it.
    silent: bool,
    /// Messages that the client was sent, or told to have missed. It counts them too, over all sessions with this node.
    position: u64,
    /// Once it is suspended.
    absence: Option<Box<Absence>>,
}

/// How far a subscriber is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lagging {
    /// Messages queued.
    pub queued: usize,
    /// Messages that may be queued.
    pub capacity: usize,
    /// Entry bytes queued.
    pub queued_bytes: usize,
    /// Entry bytes that may be queued, unless memory is short.
    pub capacity_bytes: usize,
    /// Messages it did not get, since it subscribed.
    pub missed: u64,
    /// When it missed one last.
    pub last_missed: Option<Instant>,
}

impl Subscription {
    pub(crate) fn new(
        (key, known_by): (u64, u64),
        spec: SubscriptionSpec,
        shared: Arc<Shared>,
        outbox: Arc<Outbox>,
    ) -> Self {
        let config = &shared.config;
        let buffer = match spec.buffer {
            0 => config.max_queue_messages,
            asked => asked,
        };
        let limits = Limits { messages: buffer, bytes: config.max_queue_bytes };
        let policy = match spec.policy {
            // `block` is a matter between publisher and queue; once it lags, it drops the oldest.
            Policy::DropOldest | Policy::Block => flow::Policy::DropOldest,
            Policy::DropNewest => flow::Policy::DropNewest,
            Policy::Latest => flow::Policy::Latest,
        };
        let window = SendWindow::new(spec.window.clamp(1, config.max_window));
        let queue = Queue::new(limits, policy);
        let untaken = spec.group.is_some().then(Box::default);
        let (missed, backlog) = (Lag::default(), Backlog::default());
        let state =
            State { queue, window, missed, backlog, unsent: false, untaken, silent: false, position: 0, absence: None };
        Self {
            key,
            known_by,
            spec,
            capacity: buffer,
            shared,
            outbox,
            load: Load::default(),
            passed_over: AtomicBool::new(false),
            suspended: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    pub(crate) const fn key(&self) -> u64 {
        self.key
    }

    /// The first version of the interest here that may have it.
    pub(crate) const fn known_by(&self) -> u64 {
        self.known_by
    }

    /// The client's number for it.
    pub const fn number(&self) -> u32 {
        self.spec.number
    }

    /// Its pattern.
    pub const fn pattern(&self) -> &Pattern {
        &self.spec.pattern
    }

    pub(crate) const fn policy(&self) -> Policy {
        self.spec.policy
    }

    /// The queue group that it is a member of.
    pub const fn group(&self) -> Option<&Arc<str>> {
        self.spec.group.as_ref()
    }

    pub(crate) const fn wants_last(&self) -> bool {
        self.spec.last
    }

    pub(crate) const fn lane(&self, lanes: usize) -> usize {
        (self.key % lanes as u64) as usize
    }

    pub(crate) const fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    pub(crate) const fn passed_over(&self) -> &AtomicBool {
        &self.passed_over
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Acquire)
    }

    /// Of a member of a queue group: by it the group chooses.
    pub(crate) fn load(&self) -> u64 {
        self.load.get()
    }

    /// Messages queued now.
    pub fn queued(&self) -> usize {
        self.state.lock().queue.messages()
    }

    /// Messages that it has matched: sent, reported as missed, or still queued.
    pub fn matched(&self) -> u64 {
        let state = self.state.lock();
        state.position.saturating_add(state.queue.messages() as u64)
    }

    /// How far it is behind now.
    pub fn lagging(&self) -> Lagging {
        let state = self.state.lock();
        Lagging {
            queued: state.queue.messages(),
            capacity: self.capacity,
            queued_bytes: state.queue.bytes(),
            capacity_bytes: self.shared.config.max_queue_bytes,
            missed: state.missed.total(),
            last_missed: state.missed.last(),
        }
    }

    /// Lists it in the outbox when there is something to send, and credit to send it.
    fn after_push(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.backlog.closed {
            return self.hand_on(state);
        }
        self.note(&mut state);
        let list = state.has_work() && !state.backlog.listed;
        state.backlog.listed |= list;
        drop(state);
        if list {
            self.outbox.schedule(Arc::<Self>::clone(self));
        }
    }

    /// After a change of the queue: keeps what others see of it up to date.
    fn note(&self, state: &mut State) {
        let untaken = state.untaken.as_ref().map_or(0, |untaken| untaken.memory());
        state.backlog.charge(state.queue.memory() + untaken, &self.shared.budget);
        if state.unsent == state.queue.is_empty() {
            state.unsent = !state.unsent;
            self.outbox.count_unsent(state.unsent);
        }
        // Only groups ask for it.
        if self.spec.group.is_some() {
            self.load.set(match state.backlog.closed || !state.queue.has_room() {
                _ if state.silent => Load::SILENT,
                true => Load::FULL,
                false => state.queue.bytes() as u64 + state.window.outstanding(),
            });
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().backlog.closed
    }
}

impl State {
    fn has_work(&self) -> bool {
        !self.backlog.closed
            && (self.missed.is_untold() || (!self.queue.is_empty() && self.window.available() > 0 && !self.silent))
    }
}

impl Source for Subscription {
    fn write(&self, _: &Outgoing, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        self.take(now, max_bytes, batch)
    }
}
