//! The queue of a node's plain publishes that wait for the store.
//!
//! While the store works, a publisher that is far ahead of it is blocked. While it is *stalled*, nobody is, so that live
//! subscribers go on getting their messages. The queue then fills, and beyond its bound messages are lost and counted.
//!
//! A node that is *in doubt* about the stored topics queues all messages as guesses, and writes none until it knows.

mod withdraw;

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Instant;

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_core::{Batch, Budget};
use sinew_wire::entry::exceeds;
use sinew_wire::stream::TOO_LARGE;
use sinew_wire::{MAX_RUN_MESSAGES, MAX_STORED_PAYLOAD};
use tokio::sync::Notify;

pub use self::withdraw::Withdrawal;
use super::losses::{Loss, Losses};
use super::topics::StoredTopics;
use super::wait::{Fate, Patience};
use crate::fence::Span;
use crate::flushes::Unflushed;
use crate::run::{Run, Slice};
use crate::subscriber::{Waiters, wake_all};

/// About half a minute of 10,000 small messages a second.
const MAX_BYTES: usize = 128 << 20;

/// How far one publisher may be ahead of the store. That bounds how long its flood delays the others.
const PUBLISHER_BYTES: usize = 4 << 20;

/// Readers load a stored run as a whole, so a larger one is split.
const RUN_BYTES: usize = 64 << 10;

/// The plain publishes of all clients of a node, until its writer has stored them.
#[derive(Debug)]
pub struct Intake {
    queue: Mutex<VecDeque<Unstored>>,
    filled: Notify,
    blocked: Mutex<Waiters>,
    is_stalled: AtomicBool,
    is_in_doubt: AtomicBool,
    in_doubt_since: Mutex<Option<Instant>>,
    topics: Mutex<Arc<StoredTopics>>,
    totals: Arc<Totals>,
    budget: Arc<Budget>,
}

#[derive(Debug, Default)]
struct Totals {
    /// The weight of all [`Unstored`] messages, wherever they are.
    bytes: AtomicUsize,
    /// The part of it that waits for room in a stream.
    held: AtomicUsize,
    messages: AtomicUsize,
    losses: Arc<Losses>,
    withdrawn: AtomicU64,
}

/// One publisher's part of the intake.
#[derive(Debug)]
pub(crate) struct Account {
    totals: Arc<Totals>,
    /// Without the messages that are held.
    bytes: AtomicUsize,
    /// The sequence number from which a patient client has to send again. Its later messages must not overtake those.
    pub(crate) cut_at: AtomicU64,
    pub(crate) is_closed: AtomicBool,
    /// The messages of QoS 1 before this sequence number are withdrawn.
    withdrawn_before: AtomicU64,
    is_paused: AtomicBool,
    /// Names a persistent MQTT session in the log.
    mark: Option<u32>,
    emptied: Notify,
}

impl Account {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.load(Relaxed) == 0
    }

    pub(crate) async fn emptied(self: Arc<Self>) {
        while self.bytes.load(Relaxed) > 0 {
            self.emptied.notified().await;
        }

        // Another task may wait too.
        self.emptied.notify_one();
    }
}

/// Counts plain publishes that wait in a connection's own writer against the bound of the intake, until it is dropped.
#[derive(Debug)]
pub struct IntakeShare {
    totals: Arc<Totals>,
    bytes: usize,
}

impl Drop for IntakeShare {
    fn drop(&mut self) {
        self.totals.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Intake {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self {
            queue: Mutex::default(),
            filled: Notify::new(),
            blocked: Mutex::default(),
            is_stalled: AtomicBool::new(false),
            is_in_doubt: AtomicBool::new(false),
            in_doubt_since: Mutex::new(None),
            topics: Mutex::default(),
            totals: Arc::default(),
            budget,
        }
    }

    pub(crate) fn account(&self, mark: Option<u32>) -> Arc<Account> {
        Arc::new(Account {
            totals: Arc::clone(&self.totals),
            bytes: AtomicUsize::new(0),
            cut_at: AtomicU64::new(u64::MAX),
            is_closed: AtomicBool::new(false),
            withdrawn_before: AtomicU64::new(0),
            is_paused: AtomicBool::new(false),
            mark,
            emptied: Notify::new(),
        })
    }

    /// Queues messages, and returns how many it could not take. With `patience`, their run's result waits for them, and
    /// with `flush` their client's next flush does.
    pub(crate) fn push(
        &self,
        slice: Slice,
        (account, span): (&Arc<Account>, &Arc<Span>),
        (patience, flush): (Option<Patience>, Option<Arc<Unflushed>>),
        is_guess: bool,
    ) -> u64 {
        // Live traffic must leave room for those who wait for an acknowledgement.
        let limit = if is_guess && patience.is_none() { self.limit() / 2 } else { self.limit() };
        let has_room = slice.run().memory.is_some() && self.bytes() < limit;

        let mut rest = Some(Unstored::new(slice, (account, span), (patience, flush), false));
        let mut lost = 0;
        while let Some(all) = rest {
            let count = match all.slice.bytes() {
                ..=RUN_BYTES => all.slice.messages(),
                _ => all.slice.messages_within(RUN_BYTES),
            };
            let (mut part, others) = all.split(count.clamp(1, MAX_RUN_MESSAGES));
            part.is_guess = is_guess;
            rest = others;

            if !is_guess && part.is_too_large() {
                lost += part.lose(Loss::Refused, TOO_LARGE);
            } else if !has_room || part.is_cut() {
                lost += part.lose(Loss::QueueFull, "too many messages wait for the store");
            } else {
                self.queue.lock().push_back(part);
                self.filled.notify_one();
            }
        }
        lost
    }

    /// `None` at the bound. That applies only to a writer that is stalled: any other blocks its publisher instead.
    pub fn share(&self, bytes: usize, is_stalled: bool) -> Option<IntakeShare> {
        if is_stalled && self.bytes() >= self.limit() {
            return None;
        }

        self.totals.bytes.fetch_add(bytes, Relaxed);
        Some(IntakeShare { totals: Arc::clone(&self.totals), bytes })
    }

    /// Whether a publisher must wait before its next run. If so, `waiter` is notified when that may have changed.
    pub(crate) fn blocks(&self, account: &Account, waiter: &Arc<Notify>) -> bool {
        let is_ahead = || {
            let share = if self.unheld_bytes() > self.limit() / 4 { 0 } else { PUBLISHER_BYTES };
            account.bytes.load(Relaxed) > share && !self.is_stalled()
        };
        is_ahead() && {
            self.blocked.lock().add(waiter);
            is_ahead()
        }
    }

    /// Waits until there may be something to take. Only one task may wait. Cancel safe.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Takes all queued messages, in the order of their arrival. They count against the bound until they are dropped.
    pub fn take(&self) -> VecDeque<Unstored> {
        let topics = self.topics();
        if topics.is_in_doubt {
            return VecDeque::new();
        }

        let queued = std::mem::take(&mut *self.queue.lock());
        if queued.iter().all(|messages| !messages.is_guess) {
            return queued;
        }
        queued.into_iter().filter_map(|messages| messages.check_guess(&topics)).collect()
    }

    /// Lets the blocked publishers try again. Call it after each write, and when one does not end.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Relaxed);
        wake_all(self.blocked.lock().take());
    }

    /// Whether the store takes no messages for now.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed) || self.is_in_doubt()
    }

    /// Whether there may be streams that the node does not know.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Relaxed)
    }

    /// When the present doubt began.
    pub fn in_doubt_since(&self) -> Option<Instant> {
        *self.in_doubt_since.lock()
    }

    /// The memory of all messages that wait.
    pub fn bytes(&self) -> usize {
        self.totals.bytes.load(Relaxed)
    }

    /// The number of messages that wait.
    pub fn messages(&self) -> u64 {
        self.totals.messages.load(Relaxed) as u64
    }

    /// As [`Intake::bytes`], without the messages that wait for room in a stream.
    pub fn unheld_bytes(&self) -> usize {
        self.bytes().saturating_sub(self.totals.held.load(Relaxed))
    }

    pub(crate) fn set_topics(&self, topics: Arc<StoredTopics>) {
        let since = topics.is_in_doubt.then(|| self.in_doubt_since().unwrap_or_else(clock::now));
        *self.in_doubt_since.lock() = since;
        self.is_in_doubt.store(topics.is_in_doubt, Relaxed);
        *self.topics.lock() = topics;

        self.filled.notify_one();
        wake_all(self.blocked.lock().take());
    }

    pub(crate) fn topics(&self) -> Arc<StoredTopics> {
        Arc::clone(&self.topics.lock())
    }

    /// Whether the publisher is still there, and waits even while the stream is full.
    pub fn waits_for_room(&self, messages: &Unstored) -> bool {
        messages.patience == Some(Patience::Room)
            && !messages.account.is_closed.load(Relaxed)
            && self.topics.lock().waits(messages.slice.run().topic.as_str()) != Some(false)
    }

    /// Whether a stream stores the topic or may do so, and has not opted out of acknowledging.
    pub fn acknowledges(&self, topic: &str) -> bool {
        let topics = self.topics.lock();
        topics.waits(topic).unwrap_or_else(|| topics.may_store(topic))
    }

    /// Whether a stream stores the topic through the intake, or may do so.
    pub fn may_store(&self, topic: &str) -> bool {
        let topics = self.topics.lock();
        !sinew_topic::is_inbox(topic) && (topics.waits(topic).is_some() || topics.may_store(topic))
    }

    /// Whether more messages may wait for room. They get half of the queue, so that a full stream stops no other.
    pub fn may_hold(&self) -> bool {
        self.totals.held.load(Relaxed) < self.limit() / 2
    }

    /// Like every queue, it may not use more memory than remains free.
    fn limit(&self) -> usize {
        MAX_BYTES.min(self.budget.free())
    }

    /// What this node could not store.
    pub fn losses(&self) -> &Arc<Losses> {
        &self.totals.losses
    }
}

/// Messages on their way to the store. If they are dropped without an outcome, they count as unknown.
#[derive(Debug)]
pub struct Unstored {
    slice: Slice,
    account: Arc<Account>,
    span: Arc<Span>,
    patience: Option<Patience>,
    flush: Option<Arc<Unflushed>>,
    weight: usize,
    /// Its part of [`Totals::messages`].
    messages: usize,
    is_held: bool,
    is_guess: bool,
    is_settled: bool,
}

impl Unstored {
    fn new(
        slice: Slice,
        (account, span): (&Arc<Account>, &Arc<Span>),
        (patience, flush): (Option<Patience>, Option<Arc<Unflushed>>),
        is_held: bool,
    ) -> Self {
        let weight = slice.bytes() + slice.run().topic.as_str().len() + Run::OVERHEAD;
        let messages = slice.messages();
        account.totals.messages.fetch_add(messages, Relaxed);
        let new = Self {
            slice,
            account: Arc::clone(account),
            span: Arc::clone(span),
            patience,
            flush,
            weight,
            messages,
            is_held,
            is_guess: false,
            is_settled: false,
        };
        account.totals.bytes.fetch_add(weight, Relaxed);
        new.share().fetch_add(weight, Relaxed);
        new
    }

    fn share(&self) -> &AtomicUsize {
        if self.is_held { &self.account.totals.held } else { &self.account.bytes }
    }

    fn release_share(&self) {
        if self.share().fetch_sub(self.weight, Relaxed) == self.weight {
            self.account.emptied.notify_one();
        }
    }

    fn is_too_large(&self) -> bool {
        exceeds(self.slice.block(), MAX_STORED_PAYLOAD)
    }

    /// Settles a guess that is not to be written.
    fn check_guess(mut self, topics: &StoredTopics) -> Option<Self> {
        let was_guess = std::mem::take(&mut self.is_guess);
        if was_guess && topics.waits(self.slice.run().topic.as_str()).is_none() {
            self.without_stream();
            None
        } else if was_guess && self.is_too_large() {
            self.lose(Loss::Refused, TOO_LARGE);
            None
        } else {
            Some(self)
        }
    }

    /// The messages.
    pub const fn slice(&self) -> &Slice {
        &self.slice
    }

    /// The [mark](crate::Publisher::set_mark) of its publisher.
    pub fn mark(&self) -> Option<u32> {
        self.account.mark
    }

    /// Whether its publisher waits without a deadline, and learns the outcome of each message.
    pub fn is_patient(&self) -> bool {
        self.patience.is_some_and(|patience| patience != Patience::Deadline)
    }

    /// Whether its publisher will send it again, after an earlier message that was lost.
    pub fn is_cut(&self) -> bool {
        self.is_patient() && self.slice.first_seq() >= self.account.cut_at.load(Relaxed)
    }

    /// Notes that it waits for room in its stream, which does not block its publisher.
    pub fn hold(&mut self) {
        self.release_share();
        self.is_held = true;
        self.share().fetch_add(self.weight, Relaxed);
    }

    /// The first `messages`, which must not be 0, and the others if there are any.
    pub fn split(mut self, messages: usize) -> (Self, Option<Self>) {
        if messages >= self.slice.messages() {
            return (self, None);
        }

        self.is_settled = true;
        let front = self.slice.split_front(messages);
        let part =
            |slice| Self::new(slice, (&self.account, &self.span), (self.patience, self.flush.clone()), self.is_held);
        (part(front), Some(part(self.slice.clone())))
    }

    /// The messages are on disk.
    pub fn stored(mut self) {
        self.settle(Fate::Stored);
    }

    /// No stream stores the topic any more.
    pub fn without_stream(mut self) {
        self.settle(Fate::NoStream);
    }

    /// Counts the messages as lost, and returns their number.
    pub fn lose(mut self, loss: Loss, cause: impl Display) -> u64 {
        self.count(loss, cause);
        self.slice.messages() as u64
    }

    fn count(&mut self, loss: Loss, cause: impl Display) {
        if self.is_patient() && !matches!(loss, Loss::StreamFull | Loss::Refused) {
            self.account.cut_at.fetch_min(self.slice.first_seq(), Relaxed);
        }

        let topic = self.slice.run().topic.as_str();
        self.account.totals.losses.count(loss, self.slice.messages() as u64, topic, cause);
        // A guess may have no stream, and then nothing is lost.
        if !self.is_guess {
            self.flush.iter().for_each(|flush| flush.refuse(topic, loss.refusal()));
        }
        self.settle(Fate::Lost(loss));
    }

    fn settle(&mut self, fate: Fate) {
        self.is_settled = true;
        if let Some(ack) = &self.slice.run().ack {
            ack.settle_store(self.slice.first_seq(), self.slice.messages() as u64, fate);
        }
    }
}

impl Drop for Unstored {
    fn drop(&mut self) {
        if !self.is_settled && self.is_wholly_withdrawn() {
            self.count_withdrawn();
        } else if !self.is_settled {
            self.count(Loss::Unknown, "the node has stopped before the store answered");
        }
        self.account.totals.bytes.fetch_sub(self.weight, Relaxed);
        self.account.totals.messages.fetch_sub(self.messages, Relaxed);
        self.release_share();
    }
}
