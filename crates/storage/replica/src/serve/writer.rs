//! Executes the writes of one connection in order and once each, as the SDK does for its own.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::{clock, sleep_until};
use sinew_core::Reservation;
use sinew_stream::{ClientId, Item};
use sinew_wire::entry::Summary;
use sinew_wire::stream::{
    Append, Appended, Breach, Operation, Rejection, Response, STORING_INSTANCE, Sequence, Series, StreamLimit,
};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::caller::Caller;
use super::context::CLEANUP_TIME;
use super::errand::{Answer, Errand, Reply};
use super::republish::Republisher;

/// With this much in writes that have not ended, the writer is full.
const MAX_BYTES: usize = 8 << 20;

/// Bytes charged for each write in addition to its entries.
const OVERHEAD: usize = 512;

/// How long a write is repeated.
const PATIENCE: Duration = Duration::from_secs(15);

const PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug)]
struct Write<T> {
    tag: T,
    /// `None` for a mark.
    operation: Option<Operation>,
    entries: Bytes,
    /// Whether live subscribers have got its messages.
    is_published: bool,
    pushed: Instant,
    /// The errand of the copy that is under way.
    errand: Option<u64>,
    may_be_executed: bool,
    response: Option<Response>,
    _memory: Option<Reservation>,
}

/// Takes writes with a tag each, and returns their responses in the same order.
///
/// It repeats a write for 15 s while the log has no leader. [`Response::Interrupted`] then means that it may be executed.
#[derive(Debug)]
pub struct Writer<T> {
    caller: Caller,
    client: ClientId,
    writes: VecDeque<Write<T>>,
    /// The number of the first of `writes`.
    first: u64,
    /// How many of `writes` have been sent since the last failure.
    sent: usize,
    /// After a failure, nothing is sent until this time, and then one write at a time until one succeeds.
    retry_at: Option<Instant>,
    /// The log's limit on unanswered writes, as far as it is known.
    max_open: usize,
    /// Until then it sends no series, because the log's format has none.
    singly_until: Instant,
    /// Counts the failures.
    round: u64,
    bytes: usize,
    has_written: bool,
    answers: mpsc::Sender<(u64, Answer)>,
    answered: mpsc::Receiver<(u64, Answer)>,
    stored: Republisher,
    /// With the number of its next message.
    storing: (Republisher, u64),
}

/// From its lowest bits up, the id of an errand has the number of its first write, how many follow, and the round.
const NUMBER_BITS: u32 = 44;
const ROUND_SHIFT: u32 = NUMBER_BITS + Series::MAX_WRITES.ilog2();

impl<T> Write<T> {
    fn unanswered(&self) -> Option<(&Operation, &[u8])> {
        self.operation.as_ref().filter(|_| self.response.is_none()).map(|operation| (operation, &self.entries[..]))
    }
}

impl<T> Writer<T> {
    /// A writer in the caller's name.
    pub fn new(caller: Caller) -> Self {
        let (pubsub, peer) = (&caller.context.pubsub, caller.peer);
        let (answers, answered) = mpsc::channel(1 << 20);
        Self {
            client: ClientId { peer, instance: rand::random() },
            writes: VecDeque::new(),
            first: 1,
            sent: 0,
            retry_at: None,
            max_open: StreamLimit::OpenWrites.allowed(),
            singly_until: clock::now(),
            round: 0,
            bytes: 0,
            has_written: false,
            answers,
            answered,
            stored: Republisher::new(pubsub, peer),
            storing: (Republisher::with_instance(pubsub, peer, STORING_INSTANCE), 1),
            caller,
        }
    }

    /// Whether no write is open.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether its owner should stop pushing.
    pub fn is_full(&self) -> bool {
        let is_blocked = self.stored.is_blocked() || self.storing.0.is_blocked();
        is_blocked || self.bytes > MAX_BYTES.min(self.caller.context.budget.free())
    }

    /// Queues an operation. The caller must have validated its entries. Live subscribers get them once they are stored.
    pub fn push(&mut self, operation: Operation, entries: Bytes, tag: T) {
        let response = self.caller.gate().operation(&operation).err().map(Response::NotExecuted);
        self.add(Some(operation), entries, response, tag);
    }

    /// Like [`Writer::push`], but live subscribers get the messages now. A loss counts in `sinew_not_stored_total`.
    pub fn push_published(&mut self, operation: Operation, entries: Bytes, tag: T) {
        self.push(operation, entries, tag);
        let Some(write) = self.writes.back_mut().filter(|write| write.response.is_none()) else { return };
        if let Some(append) = write.operation.as_ref().and_then(Operation::append) {
            let (live, next_seq) = &mut self.storing;
            let numbers = Appended { first_seq: *next_seq, messages: append.messages, ..Appended::default() };
            live.publish(append, numbers, write.entries.clone(), summary_of(append), write.pushed);
            (write.is_published, *next_seq) = (true, *next_seq + u64::from(append.messages));
        }
    }

    /// Queues a tag that is returned without a response after the earlier writes. `held` is the memory that it holds.
    pub fn mark(&mut self, tag: T, held: Bytes) {
        self.add(None, held, Some(Response::Done), tag);
    }

    fn add(&mut self, operation: Option<Operation>, entries: Bytes, response: Option<Response>, tag: T) {
        self.has_written |= response.is_none();
        self.bytes += entries.len() + OVERHEAD;
        let (_memory, pushed) = (self.caller.context.budget.try_reserve(entries.len() + OVERHEAD), clock::now());
        let (is_published, errand, may_be_executed) = (false, None, false);
        self.writes.push_back(Write {
            tag,
            operation,
            entries,
            is_published,
            pushed,
            errand,
            may_be_executed,
            response,
            _memory,
        });
    }

    /// Sends what was queued. The more that is, the less each write costs.
    pub fn send(&mut self) {
        if self.retry_at.is_some_and(|at| clock::now() < at) {
            return;
        }

        let end = self.writes.len().min(self.max_open - 1);
        while self.sent < end {
            let next = &self.writes[self.sent];
            let Some((operation, _)) = next.unanswered() else {
                self.sent += 1;
                continue;
            };

            let earlier = self.writes.range(..self.sent).rposition(|write| write.response.is_none());
            if earlier.is_some() && self.retry_at.is_some() {
                return;
            }

            let client = self.client;
            let number = self.first + self.sent as u64;
            let previous = earlier.map_or(0, |position| self.first + position as u64);
            let sequence = Sequence { number, previous, oldest: self.first };

            let may_join = self.retry_at.is_none() && next.pushed >= self.singly_until;
            let joinable = self.writes.range(self.sent..end).map_while(|write| write.unanswered().filter(|_| may_join));
            let count = Series::fitting(joinable.clone().map(|(operation, entries)| (operation, entries.len()))).max(1);
            let (item, entries) = if count > 1 {
                let (series, entries) = Series::join(sequence, joinable.take(count));
                (Item::Series { client, session: 0, series }, entries.into())
            } else {
                (Item::Write { client, session: 0, sequence, operation: operation.clone() }, next.entries.clone())
            };

            let errand = self.round << ROUND_SHIFT | (count as u64 - 1) << NUMBER_BITS | number;
            self.writes.range_mut(self.sent..self.sent + count).for_each(|write| write.errand = Some(errand));
            self.sent += count;
            self.caller.context.router.send(Errand::Propose(item), entries, Reply::new(errand, &self.answers));
        }
    }

    /// Waits until [`Writer::pop`] may return something, or the writer may have room. Cancel safe.
    pub async fn changed(&mut self) {
        self.send();
        let deadline = match self.writes.front() {
            Some(Write { response: Some(_), .. }) => return,
            Some(Write { errand: None, .. }) => self.retry_at,
            front => front.map(|write| write.pushed + PATIENCE),
        };
        tokio::select! {
            Some((errand, answer)) = self.answered.recv() => self.answer(errand, answer.response),
            () = self.stored.advance(), if self.stored.is_blocked() => {}
            () = self.storing.0.advance(), if self.storing.0.is_blocked() => {}
            () = sleep_until(deadline) => self.give_up(clock::now()),
        }
        while let Ok((errand, answer)) = self.answered.try_recv() {
            self.answer(errand, answer.response);
        }
        self.send();
    }

    fn answer(&mut self, errand: u64, response: Response) {
        let first = errand & ((1 << NUMBER_BITS) - 1);
        let count = (errand >> NUMBER_BITS) as usize % Series::MAX_WRITES + 1;
        if count == 1 {
            return self.answer_write(first, errand, response);
        }

        match &response {
            Response::Series(_) => self.max_open = Series::OPEN_WRITES,
            Response::NotExecuted(reason) if *reason == Breach::Format.into() => return self.repeat_singly(errand),
            _ => {}
        }
        for (number, response) in (first..).zip(response.for_each_of(count)) {
            self.answer_write(number, errand, response);
        }
    }

    fn repeat_singly(&mut self, errand: u64) {
        self.singly_until = clock::now() + Series::PAUSE;

        let mut is_latest = false;
        for write in &mut self.writes {
            is_latest |= write.errand.take_if(|latest| *latest == errand).is_some();
        }
        if is_latest {
            self.start_again();
            self.retry_at = Some(clock::now());
        }
    }

    fn answer_write(&mut self, number: u64, errand: u64, response: Response) {
        let position = number.wrapping_sub(self.first) as usize;
        let Some(write) = self.writes.get_mut(position).filter(|write| write.response.is_none()) else { return };
        let is_latest = write.errand == Some(errand);
        self.caller.context.local.metrics.failures.note_response(&response);
        match response {
            Response::Interrupted | Response::NotExecuted(_) if !is_latest => {}
            Response::Interrupted | Response::NotExecuted(Rejection::Unavailable(_)) => {
                write.may_be_executed |= response == Response::Interrupted;
                write.errand = None;
                self.start_again();
            }
            Response::NotExecuted(_) if write.may_be_executed => write.response = Some(Response::Interrupted),
            response => (write.response, self.retry_at) = (Some(response), None),
        }
    }

    /// The later writes wait for the failed one, and so are sent again too.
    fn start_again(&mut self) {
        for write in self.writes.range_mut(..self.sent) {
            write.may_be_executed |= write.errand.take().is_some();
        }
        self.max_open = StreamLimit::OpenWrites.allowed();
        (self.sent, self.round, self.retry_at) = (0, self.round + 1, Some(clock::now() + PAUSE));
    }

    fn give_up(&mut self, now: Instant) {
        for write in self.writes.iter_mut().take_while(|write| write.pushed + PATIENCE <= now) {
            let is_unknown = write.may_be_executed || write.errand.is_some();
            write.response.get_or_insert_with(|| {
                if is_unknown { Response::Interrupted } else { Response::unavailable("the log has no leader") }
            });
        }
    }

    /// The oldest write, if it has ended.
    pub fn pop(&mut self) -> Option<(T, Option<Response>)> {
        let response = self.writes.front_mut()?.response.take()?;
        let write = self.writes.pop_front()?;
        (self.first, self.sent) = (self.first + 1, self.sent.saturating_sub(1));
        self.bytes -= write.entries.len() + OVERHEAD;
        let metrics = &self.caller.context.local.metrics;
        match (write.operation.as_ref().and_then(Operation::append), &response) {
            (Some(append), _) if write.is_published => {
                _ = metrics.count_lost(&append.topic, append.messages, &response)
            }
            (Some(append), Response::Appended(stored)) => {
                let now = clock::now();
                metrics.durable.observe(now - write.pushed, stored.messages.into());
                if !stored.duplicate {
                    self.stored.publish(append, *stored, write.entries, summary_of(append), now);
                }
            }
            _ => {}
        }

        // The room that a series leaves is filled with another one.
        if self.writes.front().is_some_and(|next| next.response.is_none()) {
            self.send();
        }
        Some((write.tag, write.operation.is_some().then_some(response)))
    }

    /// Finishes the open writes, and lets the log forget this writer.
    pub async fn close(mut self) {
        while !self.is_empty() || self.stored.is_blocked() || self.storing.0.is_blocked() {
            self.changed().await;
            while self.pop().is_some() {}
        }
        if self.has_written {
            let context = self.caller.context;
            tokio::spawn(async move {
                timeout(CLEANUP_TIME, context.router.propose_until_applied(Item::Closed(self.client))).await
            });
        }
    }
}

const fn summary_of(append: &Append) -> Summary {
    Summary { messages: append.messages as usize, any_id: append.any_id, any_headers: true }
}
