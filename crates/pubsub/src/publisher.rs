use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use sinew_core::Reservation;
use sinew_observe::DropReason;
use sinew_topic::{NameError, Topic};
use sinew_wire::{Control, Limit, Refusal, RefusedRun, live};
use tokio::sync::Notify;

use crate::ack::{Ack, Outcome, Reply, Slot, Wants};
use crate::audience::Audience;
use crate::block::{Block, RunLimits};
use crate::dedup::Dedup;
use crate::delivery::{Delivery, miss_all};
use crate::hub::PubSub;
use crate::outbox::Outbox;
use crate::plan::Plan;
use crate::remote::Remote;
use crate::report::{Published, Report};
use crate::run::{Origin, Run, Slice};
use crate::shard::Found;
use crate::trace::Traced;
use crate::turn::Turn;

/// What has waited is worked off in portions, and the clock looked at in between.
const PORTION: usize = 64;

/// A run as a session hands it over.
#[derive(Debug)]
pub struct Submission {
    /// The messages. Its `ack` is set here, not by the caller.
    pub run: Run,
    /// What the publisher wants to hear.
    pub wants: Option<Wants>,
    /// How long to wait for confirmations.
    pub deadline: Duration,
    /// Keep the last message as the topic's retained value.
    pub retain: bool,
    /// Refuse the run when nobody listens.
    pub require_subscribers: bool,
}

/// Where runs come from, and where their results go.
#[derive(Debug)]
enum Home {
    /// A session on this node.
    Session(Arc<Outbox>),
    /// Another node, which forwards them.
    Node(Arc<Remote>),
}

/// The publishing half of one session: finds plans, delivers in order, holds back what has to wait. Also that of one
/// publisher whose runs another node forwards.
///
/// Runs are processed in the order of [`Publisher::submit`]. One that can't be delivered completely now (a full queue
/// of policy `block`, an acknowledged run for a full queue, a busy delivery worker) is *parked*: everything behind it
/// waits, bounded by the session's publish window, until [`Publisher::woken`] and [`Publisher::advance`].
#[derive(Debug)]
pub struct Publisher {
    hub: PubSub,
    origin: Arc<Origin>,
    home: Home,
    /// The plan used last: most publishers stay on a topic for a while.
    last_plan: Option<Arc<Plan>>,
    /// A topic had to be matched since it was last asked.
    searched: bool,
    delivery: Delivery,
    /// When what is parked is given up.
    patience: Option<Instant>,
    waiting: VecDeque<Waiting>,
    /// Queue memory of all that waits.
    waiting_memory: usize,
    /// Accounts of runs, by deadline. Some of them are settled.
    acks: BTreeMap<(Instant, u64), Arc<Ack>>,
    acks_made: u64,
    /// How many are not.
    acks_open: Arc<AtomicUsize>,
    /// Entry bytes processed since the session asked last: what it returns as credit.
    processed: u64,
    /// Entry bytes of the run that is parked.
    parked_bytes: u64,
}

#[derive(Debug)]
enum Waiting {
    Work(Work),
    /// Entry bytes of runs that are done with, to be returned in their turn.
    Credit(u64),
    Barrier(u64),
}

/// A run, and whom it is for.
#[derive(Debug)]
struct Work {
    run: Run,
    wants: Option<Wants>,
    /// When its publisher stops waiting for the result. It counts from the arrival, however long the run stands in line.
    deadline: Instant,
    retain: bool,
    require_subscribers: bool,
    audience: Audience,
    /// The forwarding node's token for the result.
    token: u64,
}

impl Work {
    /// Entry bytes, which are the credit that it has cost.
    const fn bytes(&self) -> u64 {
        self.run.entries.len() as u64
    }

    /// What it takes of the node's queue memory.
    fn memory(&self) -> usize {
        self.run.memory.as_ref().map_or(0, Reservation::bytes)
    }
}

impl Publisher {
    pub(crate) fn new(hub: PubSub, origin: Arc<Origin>, outbox: Arc<Outbox>) -> Self {
        Self::at(hub, origin, Home::Session(outbox), Arc::default())
    }

    /// For a publisher of another node; `woken` is for all of that node.
    pub(crate) fn of_node(hub: PubSub, origin: Arc<Origin>, remote: Arc<Remote>, woken: Arc<Notify>) -> Self {
        Self::at(hub, origin, Home::Node(remote), woken)
    }

    fn at(hub: PubSub, origin: Arc<Origin>, home: Home, woken: Arc<Notify>) -> Self {
        Self {
            delivery: Delivery::new(hub.clone(), woken),
            hub,
            origin,
            home,
            last_plan: None,
            searched: false,
            patience: None,
            waiting: VecDeque::new(),
            waiting_memory: 0,
            acks: BTreeMap::new(),
            acks_made: 0,
            acks_open: Arc::default(),
            processed: 0,
            parked_bytes: 0,
        }
    }

    pub(crate) const fn hub(&self) -> &PubSub {
        &self.hub
    }

    /// Who publishes.
    pub const fn origin(&self) -> &Arc<Origin> {
        &self.origin
    }

    /// The topic of this name. Costs a comparison when it is the one used last.
    pub fn topic(&self, name: &str) -> Result<Topic, NameError> {
        match &self.last_plan {
            Some(plan) if plan.topic.as_str() == name => Ok(plan.topic.clone()),
            _ => Topic::parse(name),
        }
    }

    /// Makes a run of this publisher from what a frame holds. [`Publisher::submit`] delivers it.
    ///
    /// # Errors
    ///
    /// The sender's fault: a message or frame above its limit, or not what the header says.
    pub fn read(&self, topic: Topic, block: Block<'_>, limits: &RunLimits, now: Instant) -> Result<Run, Refusal> {
        block.into_run(topic, &self.origin, limits, &self.hub.shared().budget, now)
    }

    /// Takes a run, and delivers it unless something is in front of it.
    pub fn submit(&mut self, submission: Submission, now: Instant) {
        self.take(submission, Audience::Realm, 0, now);
    }

    /// Takes a run that another node forwarded, for these local subscriptions.
    pub(crate) fn submit_forwarded(&mut self, submission: Submission, audience: Audience, token: u64, now: Instant) {
        self.take(submission, audience, token, now);
    }

    fn take(&mut self, submission: Submission, audience: Audience, token: u64, now: Instant) {
        let Submission { run, wants, deadline, retain, require_subscribers } = submission;
        let deadline = now.checked_add(deadline).unwrap_or(now);
        let mut work = Work { run, wants, deadline, retain, require_subscribers, audience, token };
        if !self.is_parked() {
            return self.process(work, now);
        }
        if self.waiting_memory > self.hub.shared().budget.free() {
            // A line is a queue, and none may take more than what is left for the others.
            work.run.memory = None;
        }
        if work.run.memory.is_some() {
            self.waiting_memory += work.memory();
            self.waiting.push_back(Waiting::Work(work));
        } else {
            // Nobody will get it: only its credit has to wait.
            let bytes = work.bytes();
            self.carry_out(work, now);
            match self.waiting.back_mut() {
                Some(Waiting::Credit(before)) => *before += bytes,
                _ => self.waiting.push_back(Waiting::Credit(bytes)),
            }
        }
    }

    /// Answers a ping after everything submitted before it was processed.
    pub fn barrier(&mut self, nonce: u64) {
        if self.is_parked() {
            self.waiting.push_back(Waiting::Barrier(nonce));
        } else {
            self.pong(nonce);
        }
    }

    fn pong(&self, nonce: u64) {
        if let Home::Session(outbox) = &self.home {
            outbox.control(&Control::Pong { nonce });
        }
    }

    /// Runs and barriers that wait behind a parked run.
    pub fn backlog(&self) -> usize {
        self.waiting.len()
    }

    /// Whether something waits, and [`Publisher::woken`] is worth waiting for.
    pub fn is_parked(&self) -> bool {
        self.delivery.is_parked() || !self.waiting.is_empty()
    }

    /// Whether a topic had to be matched against all patterns since the last call. That may take milliseconds, where all else takes
    /// microseconds.
    pub const fn has_searched(&mut self) -> bool {
        std::mem::replace(&mut self.searched, false)
    }

    /// Notified when what is parked may go on.
    pub fn woken(&self) -> Arc<Notify> {
        Arc::clone(self.delivery.woken())
    }

    /// When to call [`Publisher::advance`] even if nobody woke it.
    pub fn deadline(&self) -> Option<Instant> {
        let ack = self.acks.first_key_value().map(|((at, _), _)| *at);
        [self.patience.filter(|_| self.delivery.is_parked()), ack].into_iter().flatten().min()
    }

    /// Whether nothing is left of what it was given: nothing parked, with the delivery workers, or to be confirmed.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.acks.retain(|_, ack| !ack.is_settled());
        !self.is_parked() && self.acks.is_empty() && !self.delivery.lanes_pending()
    }

    /// Entry bytes processed since the last call.
    pub fn take_processed(&mut self) -> u64 {
        std::mem::take(&mut self.processed)
    }

    /// Goes on with what was parked, gives up what has waited too long, settles acknowledgements past their deadline. What is left
    /// after a millisecond is for the next call, for which it [wakes](Publisher::woken) itself.
    pub fn advance(&mut self, now: Instant) {
        // In this order: what is given up now is known not to be delivered, which says more than a passed deadline.
        self.retry(now);
        self.expire_acks(now);
        let turn = Turn::begin();
        let mut done = 0_usize;
        while !self.delivery.is_parked()
            && let Some(next) = self.waiting.pop_front()
        {
            match next {
                Waiting::Work(work) => {
                    self.waiting_memory -= work.memory();
                    self.process(work, now);
                    // Who stood in line for as long as it may wait holds up nobody else.
                    if self.patience.is_some_and(|at| at <= now) {
                        self.retry(now);
                    }
                }
                Waiting::Credit(bytes) => self.processed += bytes,
                Waiting::Barrier(nonce) => self.pong(nonce),
            }
            done += 1;
            if (self.has_searched() || done.is_multiple_of(PORTION)) && !self.waiting.is_empty() && turn.is_over() {
                return self.delivery.woken().notify_one();
            }
        }
    }

    /// Carries out a run whose turn has come. Its credit returns once nothing of it waits any more.
    fn process(&mut self, work: Work, now: Instant) {
        let (bytes, wants, deadline) = (work.bytes(), work.wants, work.deadline);
        self.carry_out(work, now);
        if self.delivery.is_parked() {
            self.parked_bytes = bytes;
            self.patience = match wants {
                Some(Wants::Confirmed) => Some(deadline),
                _ => now.checked_add(self.hub.config().block_timeout),
            };
        } else {
            self.processed += bytes;
        }
    }

    fn carry_out(&mut self, work: Work, now: Instant) {
        let Work { mut run, wants, deadline, retain, require_subscribers, audience, token } = work;
        let (messages, received) = (run.messages, run.received);
        let has_memory = run.memory.is_some();
        let ack = wants.and_then(|wants| self.open_ack(wants, &run, token, deadline));
        let refused = wants.is_some() && ack.is_none();
        if refused && matches!(self.home, Home::Session(_)) {
            // The publisher was told.
            return;
        }
        run.ack.clone_from(&ack);
        let spans = &self.hub.shared().metrics.spans;
        let traced = if matches!(self.home, Home::Session(_)) { Traced::of(&run, spans) } else { None };
        let (plan, slices, duplicates) = self.admit(run, &audience, retain, require_subscribers, now);
        let due = u64::from(messages - duplicates) * audience.matched(&plan);
        self.hub.shared().metrics.duplicates.inc_by(u64::from(duplicates));
        match &self.home {
            Home::Session(_) => self.count_published(&plan, messages),
            // Too many results are open: it is delivered, and nothing will be known of it.
            Home::Node(remote) if refused => {
                remote.answer(token, Outcome { matched: due, delivered: 0, dropped: 0, unknown: due });
            }
            Home::Node(_) => {}
        }
        if let Some(ack) = &ack {
            if require_subscribers && plan.matched() == 0 {
                ack.refuse(RefusedRun::NoSubscribers);
            } else {
                ack.begin(due, duplicates);
            }
        }
        let reached = if has_memory {
            self.delivery.deliver_all(&plan, slices, &audience)
        } else {
            slices.iter().for_each(|slice| miss_all(&self.hub, &plan, slice, &audience, DropReason::QueueMemory));
            0
        };
        self.report(&plan, messages, reached, received, has_memory, ack.as_ref());
        if let Some(traced) = traced {
            self.trace(traced, &plan, reached, has_memory);
        }
        self.last_plan = Some(plan);
        // Most reports are complete by now.
        if let Some(ack) = ack.filter(|ack| !ack.is_settled()) {
            self.watch(ack);
        }
    }

    /// What the node says of itself is nobody's message.
    fn count_published(&self, plan: &Plan, messages: u32) {
        if !plan.topic.is_reserved() {
            plan.count_published(u64::from(messages));
            self.hub.shared().metrics.published.inc_by(u64::from(messages));
        }
    }

    /// Tells the live view of a run that was published here: now, or when its result is known to whoever waits for it.
    fn report(
        &self,
        plan: &Plan,
        messages: u32,
        nodes: usize,
        received: Instant,
        has_memory: bool,
        ack: Option<&Arc<Ack>>,
    ) {
        let events = &self.hub.shared().metrics.events;
        if !events.wanted() || !matches!(self.home, Home::Session(_)) || plan.topic.is_reserved() {
            return;
        }
        let published = Published { topic: plan.topic.clone(), messages, nodes };
        match ack.filter(|ack| ack.wants() == Wants::Confirmed) {
            Some(ack) => ack.report_to(Report { events: events.clone(), published, received }),
            None if plan.matched() == 0 => published.emit(events, live::Outcome::Unheard, None),
            None if has_memory => published.emit(events, live::Outcome::Ok, None),
            None => published.emit(events, live::Outcome::Dropped, None),
        }
    }

    /// Tells traces of a run that was published here. What becomes of it in queues, its deliveries tell.
    fn trace(&self, traced: Traced, plan: &Plan, nodes: usize, has_memory: bool) {
        let outcome = match plan.matched() {
            0 => ("unheard", false),
            _ if has_memory => ("ok", false),
            _ => ("dropped", true),
        };
        traced.published(&self.hub.shared().metrics.spans, outcome, (plan.matched(), nodes as u64));
    }

    /// The plan of the run's topic, the parts of the run that are to be delivered, and how many messages of it are duplicates.
    /// If it requires subscribers and there are none, nothing of it is delivered, retained, or remembered by its id.
    fn admit(
        &mut self,
        run: Run,
        audience: &Audience,
        retain: bool,
        required: bool,
        now: Instant,
    ) -> (Arc<Plan>, Vec<Slice>, u32) {
        // The ids of a share that is passed on were checked before, and may be known here from a copy for other subscribers.
        let any_id = run.any_id && !audience.is_passed_on();
        let (slice, via) = match &self.home {
            Home::Session(_) => (Slice::whole(Arc::new(run)), Dedup::HERE),
            Home::Node(remote) => (Slice::foreign(Arc::new(run), audience.is_passed_on()), remote.number()),
        };
        if !any_id && !retain {
            return (self.find_plan(&slice.run().topic), vec![slice], 0);
        }
        let topic = slice.run().topic.clone();
        // Under the same lock as the retained value: a new subscription sees it in one of the two ways, not in both.
        let Found { plan, mut state, cached } = self.hub.find(&topic);
        self.searched |= !cached;
        if required && plan.matched() == 0 {
            return (plan, Vec::new(), 0);
        }
        let (slices, duplicates) = match any_id {
            true => self.hub.dedup().lock().without_duplicates(&slice, via, now),
            false => (vec![slice], 0),
        };
        if retain && let Some(last) = slices.last() {
            match retained_copy(last, self.hub.shared()) {
                Some(value) => state.retained.keep(value),
                None => state.retained.clear(&topic),
            }
            drop(state);
            self.hub.bound_retained(now);
        }
        (plan, slices, duplicates)
    }

    fn find_plan(&mut self, topic: &Topic) -> Arc<Plan> {
        match &self.last_plan {
            Some(plan) if plan.topic == *topic && self.hub.is_current(plan) => {
                self.hub.count_plan_hit();
                Arc::clone(plan)
            }
            _ => {
                let (plan, cached) = self.hub.look_up(topic);
                self.searched |= !cached;
                plan
            }
        }
    }

    fn retry(&mut self, now: Instant) {
        if !self.delivery.is_parked() {
            return;
        }
        self.delivery.retry(self.patience.is_some_and(|at| at <= now));
        if !self.delivery.is_parked() {
            self.patience = None;
            self.processed += std::mem::take(&mut self.parked_bytes);
        }
    }

    /// Opens the account of a run that wants a result; refuses the run when too many are open. A session is told so.
    fn open_ack(&self, wants: Wants, run: &Run, token: u64, deadline: Instant) -> Option<Arc<Ack>> {
        let reply = match &self.home {
            Home::Session(outbox) => Reply::Session(Arc::clone(outbox)),
            Home::Node(remote) => Reply::Node(remote.open_result(token)?),
        };
        let slot = Slot::take(&self.acks_open, self.hub.config().max_open_acks);
        let is_full = slot.is_none();
        let ack = Ack::new(wants, reply, slot, deadline, run.first_seq, run.messages);
        let is_session = matches!(self.home, Home::Session(_));
        let (limit, refusal) = if is_session && wants == Wants::Confirmed && run.memory.is_none() {
            (Limit::QueueMemory, RefusedRun::QueueMemory)
        } else if is_full {
            (Limit::OpenAcks, RefusedRun::OpenAcks)
        } else {
            return Some(ack);
        };
        self.hub.shared().metrics.limit_refused(limit).inc();
        if is_session {
            ack.refuse(refusal);
        }
        None
    }

    /// Remembers to settle an account at its deadline.
    fn watch(&mut self, ack: Arc<Ack>) {
        if self.acks.len() / 2 >= self.hub.config().max_open_acks {
            // Half of them at least are settled: no more may be open.
            self.acks.retain(|_, ack| !ack.is_settled());
        }
        self.acks_made += 1;
        self.acks.insert((ack.deadline(), self.acks_made), ack);
    }

    fn expire_acks(&mut self, now: Instant) {
        while let Some(first) = self.acks.first_entry()
            && first.key().0 <= now
        {
            first.remove().expire();
        }
    }
}

impl Drop for Publisher {
    /// A session drains its publisher before it ends; what is held back even so is dropped and counted.
    fn drop(&mut self) {
        let reason = DropReason::Draining;
        self.delivery.miss_parked(reason);
        for waiting in std::mem::take(&mut self.waiting) {
            if let Waiting::Work(Work { run, audience, .. }) = waiting {
                let plan = self.find_plan(&run.topic);
                miss_all(&self.hub, &plan, &Slice::whole(Arc::new(run)), &audience, reason);
            }
        }
    }
}

/// The last message of a slice in memory of its own, so that it does not pin the run; `None` when it clears the topic.
fn retained_copy(slice: &Slice, shared: &crate::hub::Shared) -> Option<Slice> {
    let last = slice.last();
    let (_, entry) = sinew_wire::entry::Entries::new(last.block()).next()?;
    if entry.payload.is_empty() {
        return None;
    }
    let copy = Run { retained: true, ack: None, ..last.to_run(&shared.budget) };
    Some(Slice::whole(Arc::new(copy)))
}
