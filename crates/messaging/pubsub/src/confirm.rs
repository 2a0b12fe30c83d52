//! Publish results: counting the outcome of each delivery, and matching confirmations to runs.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_connection::Outgoing;
use sinew_wire::{Control, PublishResult, RefusedRun};

use crate::report::PendingEvent;
use crate::shortfall::{Achievement, Shortfall};
use crate::stored::wait::{Fate, StoreWait};
use crate::wants::Wants;

/// Where an [`Ack`] sends its result.
#[derive(Debug)]
pub(crate) enum Reply {
    /// To the client that published the run.
    Client(Arc<Outgoing>),
    /// To a client with a shared queue.
    Session(Arc<dyn SessionResults>),
    /// To the node that forwarded the run with this token.
    Node { node: Arc<dyn ResultSink>, token: u64, _slot: ResultSlot },
}

/// A node that waits for the results of runs it has forwarded.
pub(crate) trait ResultSink: Debug + Send + Sync {
    fn send_result(self: Arc<Self>, token: u64, outcome: Outcome);
}

/// A client that takes its results as values instead of frames.
pub(crate) trait SessionResults: Debug + Send + Sync {
    fn push_result(&self, result: PublishResult);
}

/// Counts one pending result against a limit, until it is dropped.
#[derive(Debug)]
pub(crate) struct ResultSlot(Arc<AtomicUsize>);

impl ResultSlot {
    /// Returns `None` if `allowed` slots are already taken.
    pub(crate) fn take(taken: &Arc<AtomicUsize>, allowed: usize) -> Option<Self> {
        let admit = |taken| (taken < allowed).then_some(taken + 1);
        taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, admit).ok()?;
        Some(Self(Arc::clone(taken)))
    }
}

impl Drop for ResultSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Another node's delivery counts for a run that was forwarded to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) matched: u64,
    pub(crate) delivered: u64,
    pub(crate) dropped: u64,
    pub(crate) unknown: u64,
}

/// Counts the outcomes of a run's deliveries, and sends the result to the publisher when all are known.
///
/// Each delivery is *settled* exactly once: as delivered, as dropped, or at the latest at the deadline as unknown.
#[derive(Debug)]
pub struct Ack {
    pub(crate) wants: Wants,
    /// When the deliveries that are still open count as unknown.
    pub deadline: Instant,
    tally: Mutex<Tally>,
}

#[derive(Debug)]
struct Tally {
    result: PublishResult,
    /// Deliveries not settled yet. `None` before [`Ack::begin`] and after the result was sent.
    open: Option<u64>,
    /// Cleared when the result is sent, so that the connection's state is not kept alive until the deadline.
    reply: Option<Reply>,
    /// Released when the result is sent.
    slot: Option<ResultSlot>,
    report: Option<Box<PendingEvent>>,
    /// Set if a stream stores the run.
    store: Option<Box<StoreWait>>,
    /// The run's retained value has yet to be written.
    awaits_file: bool,
    shortfall: Shortfall,
    /// Set if the run has new ids.
    achievement: Option<Achievement>,
}

impl Ack {
    pub(crate) fn new(
        wants: Wants,
        reply: Reply,
        slot: Option<ResultSlot>,
        deadline: Instant,
        first_seq: u64,
        messages: u32,
    ) -> Arc<Self> {
        let result = PublishResult {
            first_seq,
            messages,
            matched: 0,
            delivered: 0,
            dropped: 0,
            unknown: 0,
            duplicates: 0,
            refusal: None,
        };
        Arc::new(Self {
            wants,
            deadline,
            tally: Mutex::new(Tally {
                result,
                open: None,
                reply: Some(reply),
                slot,
                report: None,
                store: None,
                awaits_file: false,
                shortfall: Shortfall::default(),
                achievement: None,
            }),
        })
    }

    /// Sets the number of expected deliveries. Call it before the first one, so that the count can't reach zero early.
    pub(crate) fn begin(&self, matched: u64, duplicates: u32, shortfall: Shortfall) {
        let mut tally = self.tally.lock();
        tally.shortfall = shortfall;
        tally.result.matched = matched;
        tally.result.duplicates = duplicates;
        tally.open = Some(matched);
        self.send_if_settled(&mut tally);
    }

    /// Makes the result wait for the store too. Call it before [`Ack::begin`].
    pub(crate) fn await_store(&self, wait: StoreWait) {
        self.tally.lock().store = Some(Box::new(wait));
    }

    pub(crate) fn settle_store(&self, first_seq: u64, messages: u64, fate: Fate) {
        let mut tally = self.tally.lock();
        if let Some(store) = &mut tally.store {
            store.settle(first_seq, messages, fate);
            self.send_if_settled(&mut tally);
        }
    }

    /// Makes the result wait until the run's retained value is written. Call it before [`Ack::begin`].
    pub(crate) fn await_file(&self) {
        self.tally.lock().awaits_file = true;
    }

    pub(crate) fn settle_file(&self, is_written: bool) {
        let mut tally = self.tally.lock();
        if std::mem::take(&mut tally.awaits_file) {
            tally.result.refusal = tally.result.refusal.or_else(|| (!is_written).then_some(RefusedRun::RetainedFull));
            self.send_if_settled(&mut tally);
        }
    }

    /// What the run will have achieved, once its result is known. Call it before [`Ack::begin`].
    pub(crate) fn achievement(&self) -> Achievement {
        self.tally.lock().achievement.get_or_insert_default().clone()
    }

    /// Tells an SDK client that so many nodes with subscribers cannot be reached. Call it before [`Ack::begin`].
    pub(crate) fn report_unreachable(&self, nodes: usize) {
        let tally = self.tally.lock();
        if let Some(Reply::Client(outgoing)) = &tally.reply {
            let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
            outgoing.control(&Control::Unreachable { first_seq: tally.result.first_seq, nodes });
        }
    }

    /// Adds a refusal to the result of a run that is delivered all the same.
    pub(crate) fn note_refusal(&self, refusal: RefusedRun) {
        self.tally.lock().result.refusal = Some(refusal);
    }

    /// Refuses the whole run.
    pub(crate) fn refuse(&self, refusal: RefusedRun) {
        let mut tally = self.tally.lock();
        tally.result.refusal = Some(refusal);
        tally.open = Some(0);
        self.send_if_settled(&mut tally);
    }

    pub(crate) fn delivered(&self, n: u64) {
        self.settle(n, |result| &mut result.delivered);
    }

    pub(crate) fn dropped(&self, n: u64) {
        self.settle(n, |result| &mut result.dropped);
    }

    pub(crate) fn unknown(&self, n: u64) {
        self.settle(n, |result| &mut result.unknown);
    }

    /// Replaces `expected` deliveries with the outcome that another node reports. Its numbers are untrusted: deliveries
    /// that they don't account for count as unknown.
    pub(crate) fn settled_elsewhere(&self, expected: u64, outcome: Outcome) {
        let mut tally = self.tally.lock();
        let Some(open) = tally.open else { return };
        let expected = expected.min(open);
        tally.open = Some(open - expected);
        let delivered = outcome.delivered.min(outcome.matched);
        let dropped = outcome.dropped.min(outcome.matched - delivered);
        let unknown = outcome.matched - delivered - dropped;
        let result = &mut tally.result;
        result.matched = result.matched.saturating_sub(expected).saturating_add(outcome.matched);
        result.delivered = result.delivered.saturating_add(delivered);
        result.dropped = result.dropped.saturating_add(dropped);
        result.unknown = result.unknown.saturating_add(unknown);
        self.send_if_settled(&mut tally);
    }

    /// The deadline has passed: all open deliveries count as unknown.
    pub(crate) fn expire(&self) {
        self.tally.lock().store.iter_mut().for_each(|store| store.expire());
        self.settle_file(false);
        self.unknown(u64::MAX);
    }

    /// Emits the event as soon as the result is known.
    pub(crate) fn report_to(&self, report: PendingEvent) {
        let mut tally = self.tally.lock();
        match tally.reply {
            None => report.emit(&tally.result),
            Some(_) => tally.report = Some(Box::new(report)),
        }
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.tally.lock().reply.is_none()
    }

    fn settle(&self, n: u64, field: impl FnOnce(&mut PublishResult) -> &mut u64) {
        let mut tally = self.tally.lock();
        let Some(open) = tally.open else { return };
        let n = n.min(open);
        let count = field(&mut tally.result);
        *count = count.saturating_add(n);
        tally.open = Some(open - n);
        self.send_if_settled(&mut tally);
    }

    fn send_if_settled(&self, tally: &mut Tally) {
        if tally.open != Some(0) {
            return;
        }
        // A later attempt asks the store itself.
        if let Some(achievement) = tally.achievement.take() {
            achievement.record(&tally.result, tally.shortfall, self.wants);
        }
        if tally.awaits_file || tally.store.as_ref().is_some_and(|store| store.is_open()) {
            return;
        }

        if let Some(store) = tally.store.take() {
            store.add_to(&mut tally.result);
        }
        if tally.result.refusal.is_none() {
            tally.shortfall.add_to(&mut tally.result);
        }
        tally.open = None;
        tally.slot = None;
        if let Some(report) = tally.report.take() {
            report.emit(&tally.result);
        }
        match tally.reply.take() {
            Some(Reply::Client(outgoing)) => outgoing.control(&Control::PublishResult(tally.result)),
            Some(Reply::Session(queue)) => queue.push_result(tally.result),
            Some(Reply::Node { node, token, .. }) => {
                let PublishResult { matched, delivered, dropped, unknown, .. } = tally.result;
                node.send_result(token, Outcome { matched, delivered, dropped, unknown });
            }
            None => {}
        }
    }
}

/// [`PendingAcks`] is not pruned while it has fewer entries than this.
const MIN_PRUNE_SIZE: usize = 1024;

/// How long a share is kept after its deadline. This is long enough to detect that the node it was sent to is lost.
const KEEP_SHARE_FOR: Duration = Duration::from_secs(15);

/// Deliveries that a peer has yet to confirm, by token. `S` is the copy kept for failover.
///
/// The peer may never answer, so expired entries are pruned each time the table has doubled.
#[derive(Debug)]
pub(crate) struct PendingAcks<S = ()> {
    last_token: u64,
    open: HashMap<u64, PendingAck<S>>,
    prune_at: usize,
}

#[derive(Debug)]
pub(crate) struct PendingAck<S = ()> {
    pub(crate) ack: Arc<Ack>,
    /// The number of deliveries.
    pub(crate) expected: u64,
    /// Goes to another member of the queue group if the peer is lost.
    pub(crate) share: Option<S>,
}

impl<S> PendingAck<S> {
    fn is_worth_keeping(&self, now: Instant) -> bool {
        let deadline = self.ack.deadline;
        (now < deadline && !self.ack.is_settled()) || (self.share.is_some() && now < deadline + KEEP_SHARE_FOR)
    }
}

impl<S> PendingAcks<S> {
    /// An empty table whose first token is `last_token + 1`.
    pub(crate) fn after(last_token: u64) -> Self {
        Self { last_token, open: HashMap::new(), prune_at: MIN_PRUNE_SIZE }
    }

    /// Adds an entry and returns its token.
    pub(crate) fn open(&mut self, pending: PendingAck<S>, now: Instant) -> u64 {
        if self.open.len() >= self.prune_at {
            self.open.retain(|_, pending| pending.is_worth_keeping(now));
            self.prune_at = self.open.len().saturating_mul(2).max(MIN_PRUNE_SIZE);
        }
        self.last_token += 1;
        self.open.insert(self.last_token, pending);
        self.last_token
    }

    /// Removes an entry. Returns `None` if the token is unknown or was pruned.
    pub(crate) fn close(&mut self, token: u64) -> Option<PendingAck<S>> {
        self.open.remove(&token)
    }

    /// Whether the entry has a copy for failover.
    pub(crate) fn has_share(&self, token: u64) -> bool {
        self.open.get(&token).is_some_and(|pending| pending.share.is_some())
    }

    /// Removes all entries, in token order.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = PendingAck<S>> + use<S> {
        let mut open: Vec<_> = std::mem::take(&mut self.open).into_iter().collect();
        open.sort_unstable_by_key(|(token, _)| *token);
        open.into_iter().map(|(_, pending)| pending)
    }
}
