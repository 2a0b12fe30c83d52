//! Takes writes to the log in order and once each, through elections and outages.
//!
//! Each write has a number, by which the log knows a repeat, and names the one before it, which it cannot overtake.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::{clock, sleep_until};
use sinew_stream::{ClientId, Item, PlainRun};
use sinew_wire::stream::{Breach, Operation, Rejection, Response, ScheduleOwner, Sequence, Series, StreamLimit};
use tokio::sync::mpsc;

use super::context::Context;
use super::errand::{Answer, Errand, Reply};
use super::fence;

/// The pause between two tries grows with the time for which they have failed.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// The store counts as stalled after failing for the first time, or after a silence that is longer than a slow disk's.
const STALL: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(3);

/// The patience of a write whose client waits for the answer.
const ANSWER_TIME: Duration = Duration::from_secs(15);

/// The log knows a repeated write for an hour. One that may be executed is given up well before that.
const LONGEST_DOUBT: Duration = Duration::from_secs(30 * 60);

/// From its lowest bits up, the id of an errand has the number of its first write, how many follow, and the round.
const NUMBER_BITS: u32 = 44;
const ROUND_SHIFT: u32 = NUMBER_BITS + Series::MAX_WRITES.ilog2();

/// How long a write is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// For 15 s. Its client then learns of the failure, and can try again.
    Limited,
    /// Until the store is back, because nobody else would repeat it.
    Endless,
}

#[derive(Debug)]
pub(super) enum Body {
    Operation(Operation),
    /// Runs and the marks of their sessions. It names no earlier write, so it must be the only open one.
    Plain(Vec<PlainRun>, Vec<u32>),
    /// It is not sent, and is done when the earlier writes have ended.
    Mark,
}

#[derive(Debug)]
pub(super) struct Write<T> {
    pub(super) tag: T,
    pub(super) body: Body,
    pub(super) entries: Bytes,
    /// The client's login, if the write sets a schedule.
    pub(super) owner: Option<Box<ScheduleOwner>>,
    pub(super) created: Instant,
    patience: Patience,
    /// The errand of the copy that is under way.
    errand: Option<u64>,
    /// When a copy was first left without an outcome.
    in_doubt_since: Option<Instant>,
    response: Option<Response>,
}

impl<T> Write<T> {
    pub(super) fn new(body: Body, entries: Bytes, patience: Patience, tag: T) -> Self {
        let response = matches!(body, Body::Mark).then_some(Response::Done);
        Self {
            tag,
            body,
            entries,
            owner: None,
            created: clock::now(),
            patience,
            errand: None,
            in_doubt_since: None,
            response,
        }
    }

    /// Ends it without sending it.
    pub(super) fn refuse(&mut self, cause: Rejection) {
        self.response = Some(Response::NotExecuted(cause));
    }

    fn open_operation(&self) -> Option<(&Operation, &[u8])> {
        match &self.body {
            Body::Operation(operation) if self.response.is_none() => Some((operation, &self.entries)),
            _ => None,
        }
    }

    fn give_up(&mut self) {
        if self.response.is_some() && !matches!(self.body, Body::Mark) {
            return;
        }

        self.response = Some(match self.in_doubt_since.is_some() || self.errand.is_some() {
            true => Response::Interrupted,
            false => Response::unavailable("the log has no leader"),
        });
    }
}

/// Returns its writes in the order in which it got them. [`Response::Interrupted`] means that one may be executed.
///
/// Its owner bounds the writes.
#[derive(Debug)]
pub(super) struct OrderedWriter<T> {
    context: Arc<Context>,
    client: ClientId,
    writes: VecDeque<Write<T>>,
    /// The number of the first of `writes`.
    first: u64,
    /// How many of `writes` have been sent since the last failure.
    sent: usize,
    /// How many of `writes` are older than [`ANSWER_TIME`].
    overdue: usize,
    /// While this is set, no write is sent and no mark is done.
    pub(super) is_paused: bool,
    /// Whether a [`fence`] is sent in place of the plain write with this tag.
    pub(super) is_recalled: fn(&T) -> bool,
    /// After a failure, nothing is sent until this time, and then one write at a time until one succeeds.
    retry_at: Option<Instant>,
    failing_since: Option<Instant>,
    /// When the store will have been silent for too long.
    silent_at: Instant,
    is_stalled: bool,
    /// The log's limit on unanswered writes, as far as it is known.
    max_open: usize,
    /// Until then it sends no series, because a full disk has refused one that held a delete.
    singly_until: Instant,
    /// Counts the failures.
    round: u64,
    answers: mpsc::Sender<(u64, Answer)>,
    answered: mpsc::Receiver<(u64, Answer)>,
}

impl<T> OrderedWriter<T> {
    pub(super) fn new(context: &Arc<Context>, client: ClientId) -> Self {
        let (answers, answered) = mpsc::channel(1 << 20);
        let now = clock::now();
        Self {
            context: Arc::clone(context),
            client,
            writes: VecDeque::new(),
            first: 1,
            sent: 0,
            overdue: 0,
            is_paused: false,
            is_recalled: |_| false,
            retry_at: None,
            failing_since: None,
            silent_at: now,
            is_stalled: false,
            max_open: StreamLimit::OpenWrites.allowed(),
            singly_until: now,
            round: 0,
            answers,
            answered,
        }
    }

    pub(super) const fn client(&self) -> ClientId {
        self.client
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether writes wait for a store that seems to be away, and not just busy.
    pub(super) const fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    pub(super) fn push(&mut self, write: Write<T>) {
        if self.writes.is_empty() {
            self.note_progress(write.created);
        }
        self.writes.push_back(write);
    }

    /// Sends what was pushed. The more that is, the less each write costs.
    pub(super) fn send(&mut self) {
        if self.is_paused || self.retry_at.is_some_and(|at| clock::now() < at) {
            return;
        }

        let end = self.writes.len().min(self.max_open - 1);
        while self.sent < end {
            if self.writes[self.sent].response.is_some() {
                self.sent += 1;
                continue;
            }

            let earlier = self.writes.range(..self.sent).rposition(|write| write.response.is_none());
            if earlier.is_some() && self.retry_at.is_some() {
                return;
            }

            let number = self.first + self.sent as u64;
            let previous = earlier.map_or(0, |position| self.first + position as u64);
            let (item, entries, count) = self.next_item(Sequence { number, previous, oldest: self.first }, end);

            let errand = self.round << ROUND_SHIFT | (count as u64 - 1) << NUMBER_BITS | number;
            self.writes.range_mut(self.sent..self.sent + count).for_each(|write| write.errand = Some(errand));
            self.sent += count;
            self.context.router.send(Errand::Propose(item), entries, Reply::new(errand, &self.answers));
        }
    }

    /// The first unsent write, joined with as many before `end` as fit, and their number.
    fn next_item(&self, sequence: Sequence, end: usize) -> (Item, Bytes, usize) {
        let client = self.client;
        let next = &self.writes[self.sent];

        let may_join = self.retry_at.is_none() && next.created >= self.singly_until;
        let joinable = self.writes.range(self.sent..end).map_while(|write| write.open_operation().filter(|_| may_join));
        let count = Series::fitting(joinable.clone().map(|(operation, entries)| (operation, entries.len())));
        if count > 1 {
            let (series, entries) = Series::join(sequence, joinable.take(count));
            return (Item::Series { client, session: 0, series }, entries.into(), count);
        }

        let item = match &next.body {
            Body::Operation(operation) => Item::Write { client, session: 0, sequence, operation: operation.clone() },
            Body::Plain(..) if (self.is_recalled)(&next.tag) => {
                return (fence::item(client, sequence.number), Bytes::new(), 1);
            }
            Body::Plain(runs, marks) => {
                Item::MarkedPlain { writer: client, number: sequence.number, runs: runs.clone(), marks: marks.clone() }
            }
            Body::Mark => unreachable!("a mark has its response from the start"),
        };
        (item.with_owner(|| next.owner.as_deref().cloned()), next.entries.clone(), 1)
    }

    /// Waits until [`Self::pop`] may return something, or the store has stalled. Cancel safe.
    pub(super) async fn changed(&mut self) {
        self.send();
        if self.can_pop() {
            return;
        }

        let deadline = self.deadline();
        tokio::select! {
            biased;
            Some((errand, answer)) = self.answered.recv() => self.answer(errand, answer.response),
            () = sleep_until(deadline) => {}
        }
        while let Ok((errand, answer)) = self.answered.try_recv() {
            self.answer(errand, answer.response);
        }

        self.apply_timeouts(clock::now());
        self.send();
    }

    fn deadline(&self) -> Option<Instant> {
        let is_unsent = self.writes.front()?.errand.is_none() && !self.is_paused;
        let retry = self.retry_at.filter(|_| is_unsent);
        let overdue = self.writes.get(self.overdue).map(|write| write.created + ANSWER_TIME);
        [retry, overdue, Some(self.silent_at)].into_iter().flatten().min()
    }

    fn apply_timeouts(&mut self, now: Instant) {
        while let Some(write) = self.writes.get_mut(self.overdue).filter(|write| write.created + ANSWER_TIME <= now) {
            if write.patience == Patience::Limited {
                write.give_up();
            }
            self.overdue += 1;
        }

        let Some(oldest) = self.writes.front_mut() else { return };
        if oldest.in_doubt_since.is_some_and(|since| since + LONGEST_DOUBT <= now) {
            oldest.give_up();
        }

        if self.silent_at <= now {
            self.silent_at = now + SILENCE;
            self.is_stalled = true;
            self.context.local.metrics.failures.note(now);
        }
    }

    fn note_progress(&mut self, now: Instant) {
        self.failing_since = None;
        self.silent_at = now + SILENCE;
        self.is_stalled = false;
    }

    fn answer(&mut self, errand: u64, response: Response) {
        let now = clock::now();
        let first = errand & ((1 << NUMBER_BITS) - 1);
        let count = (errand >> NUMBER_BITS) as usize % Series::MAX_WRITES + 1;
        if count == 1 {
            return self.answer_write(first, errand, response, now);
        }

        match &response {
            Response::Series(_) => self.max_open = Series::OPEN_WRITES,
            Response::NotExecuted(cause) if *cause == Breach::Format.into() => return self.repeat_singly(errand, now),
            _ => {}
        }
        for (number, response) in (first..).zip(response.for_each_of(count)) {
            self.answer_write(number, errand, response, now);
        }
    }

    fn repeat_singly(&mut self, errand: u64, now: Instant) {
        self.singly_until = now + Series::PAUSE;

        let mut is_latest = false;
        for write in &mut self.writes {
            is_latest |= write.errand.take_if(|latest| *latest == errand).is_some();
        }
        if is_latest {
            self.start_again(now);
            self.retry_at = Some(now);
        }
    }

    fn answer_write(&mut self, number: u64, errand: u64, response: Response, now: Instant) {
        let position = number.wrapping_sub(self.first) as usize;
        let Some(write) = self.writes.get_mut(position).filter(|write| write.response.is_none()) else { return };
        self.context.local.metrics.failures.note_response(&response);

        let is_endless = write.patience == Patience::Endless;
        let repeats = match &response {
            Response::Interrupted | Response::NotExecuted(_) if write.errand != Some(errand) => return,
            Response::Interrupted => {
                write.in_doubt_since.get_or_insert(now);
                true
            }
            Response::NotExecuted(Rejection::Unavailable(_)) => true,
            // That is only this node's guess, which may know streams and not their log.
            Response::NotExecuted(Rejection::NoLog) => is_endless && self.context.router.executor.catalog.has_store(),
            // Only the log can tell what has become of the earlier copy.
            Response::NotExecuted(_) if write.in_doubt_since.is_some() => {
                if !is_endless {
                    return write.give_up();
                }
                true
            }
            _ => false,
        };
        if repeats {
            write.errand = None;
            return self.start_again(now);
        }

        if is_endless && let Response::NotExecuted(cause @ (Rejection::DiskFull | Rejection::Limit { .. })) = &response
        {
            // It may be pushed again when there is room, and those behind it must not overtake it.
            let behind = self.writes.range_mut(position + 1..).filter(|write| write.response.is_none());
            behind
                .take_while(|write| write.patience == Patience::Endless && write.in_doubt_since.is_none())
                .for_each(|write| write.refuse(cause.clone()));
        }

        self.writes[position].response = Some(response);
        self.retry_at = None;
        self.note_progress(now);
    }

    /// The later writes wait for the failed one, and so are sent again too.
    fn start_again(&mut self, now: Instant) {
        for write in self.writes.range_mut(..self.sent) {
            if write.errand.take().is_some() {
                write.in_doubt_since.get_or_insert(now);
            }
        }
        self.max_open = StreamLimit::OpenWrites.allowed();
        self.sent = 0;
        self.round += 1;

        let failed_for = now - *self.failing_since.get_or_insert(now);
        self.is_stalled |= failed_for >= STALL;
        self.retry_at = Some(now + (failed_for / 16).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    }

    fn can_pop(&self) -> bool {
        let has_ended = self.writes.front().is_some_and(|write| write.response.is_some());
        has_ended && (!self.is_paused || self.overdue > 0)
    }

    /// The oldest write, if it has ended.
    pub(super) fn pop(&mut self) -> Option<(Write<T>, Response)> {
        if !self.can_pop() {
            return None;
        }

        let mut write = self.writes.pop_front()?;
        let response = write.response.take()?;
        self.first += 1;
        self.sent = self.sent.saturating_sub(1);
        self.overdue = self.overdue.saturating_sub(1);

        // The room that a series leaves is filled with another one.
        if self.writes.front().is_some_and(|next| next.response.is_none()) {
            self.send();
        }
        Some((write, response))
    }

    /// Ends all writes, with their outcome as far as it is known.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = (Write<T>, Response)> {
        self.writes.iter_mut().for_each(Write::give_up);
        self.is_paused = false;
        std::iter::from_fn(|| self.pop())
    }
}
