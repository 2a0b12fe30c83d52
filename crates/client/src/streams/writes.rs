//! The unanswered writes of a client, and the rules for sending them again.
//!
//! Each write names the unanswered one before it, so the log executes them in order. After a failure the client waits
//! for all outstanding responses, sends the oldest write alone, and sends the rest once that one is answered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures::FutureExt;
use sinew_connection::clock;
use sinew_wire::arrays::{self, ArrayError};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Appended, ConsumerRef, Operation, Rejection, Request, Response, Sequence, Series, Verdict, encode_frame,
};
use tokio::sync::oneshot;

use super::error::{StreamError, Ticket};
use super::receipt::Receipt;
use crate::error::messages::PublishError;

/// Set in the request id of a write. The other bits are its number.
pub(super) const WRITE_ID: u64 = 1 << 63;

/// With this much in unanswered writes, publishing waits.
const MAX_BYTES: usize = 4 << 20;

const RUN_BYTES: usize = 64 << 10;
const MAX_RANGES: usize = 1_000;

/// With this many writes in flight, the last one is held back until the next response, so that it can grow.
const BUSY: usize = 16;

/// Half of the time for which the log remembers a client. A much later copy could be executed again.
const GIVE_UP: Duration = Duration::from_secs(30 * 60);

pub(super) const NO_ANSWER: &str = "no answer in time; a majority of the replicas must be running";
pub(super) const NOT_CONNECTED: &str = "the client is not connected";

/// The pause before a request is sent again.
pub(super) fn backoff(failures: u32) -> Duration {
    sinew_core::backoff(Duration::from_millis(5), failures.saturating_add(1), Duration::from_millis(80))
}

/// When a write that can still grow is sent.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Pace {
    /// At once, unless [`BUSY`] writes are in flight.
    #[default]
    Now,
    /// When no other write is in flight.
    WhenIdle,
}

impl Pace {
    const fn holds(self, in_flight: usize) -> bool {
        match self {
            Self::Now => in_flight >= BUSY,
            Self::WhenIdle => in_flight > 0,
        }
    }
}

#[derive(Debug)]
struct Write {
    operation: Operation,
    entries: BytesMut,
    created: Instant,
    result: oneshot::Sender<Result<Appended, StreamError>>,
    /// Gets a successful response that says more than `result` can.
    response: Option<oneshot::Sender<Response>>,
    in_flight: bool,
    /// The number of writes in the request that has last carried it.
    sent_with: usize,
    /// A copy was sent and never answered.
    uncertain: bool,
    /// The application has already received [`StreamError::Unknown`].
    overdue: bool,
}

impl Write {
    fn convert_arrays(&mut self, limit: usize) -> Result<(), ArrayError> {
        if let Operation::Schedule { schedule: Some(schedule), .. } = &mut self.operation {
            schedule.convert_arrays()?;
        }
        if arrays::any_in(&self.entries) {
            self.entries = arrays::entries_as_json(&self.entries, limit)?;
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(super) struct Writes {
    open: BTreeMap<u64, Box<Write>>,
    last_number: u64,
    /// The ticket of the last write, while more can be added to it.
    growing: Option<Ticket>,
    /// That of the latest addition to the last write.
    pace: Pace,
    bytes: usize,
    /// The first number to send.
    next: u64,
    in_flight: usize,
    /// Failed rounds since the last final response.
    failures: u32,
    paused_until: Option<Instant>,
    /// Why the last round failed.
    problem: Option<String>,
    /// The writes from before this time are in no series.
    singly_until: Option<Instant>,
    /// Set while the node knows no arrays: the largest payload that the client may make of them.
    pub(super) json_limit: Option<usize>,
    /// The writes up to this number have no arrays.
    converted: u64,
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.open.keys().next().copied()
    }

    pub(super) const fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Whether the application has received a result for every write.
    pub(super) fn is_settled(&self) -> bool {
        self.open.values().next_back().is_none_or(|write| write.overdue)
    }

    pub(super) fn has_room(&self) -> bool {
        self.open.len() < Series::OPEN_WRITES && self.bytes < MAX_BYTES
    }

    pub(super) fn push(
        &mut self,
        operation: Operation,
        entry: Option<&Entry<'_>>,
        may_grow: bool,
        now: Instant,
    ) -> Receipt {
        let mut entries = BytesMut::new();
        if let Some(entry) = entry {
            entry.encode(&mut entries);
        }
        let (result, ticket) = oneshot::channel();
        let ticket = ticket.shared();
        self.growing = may_grow.then(|| ticket.clone());
        self.pace = Pace::Now;
        self.bytes += entries.len();
        self.last_number += 1;
        let write = Write {
            operation,
            entries,
            created: now,
            result,
            response: None,
            in_flight: false,
            sent_with: 1,
            uncertain: false,
            overdue: false,
        };
        self.open.insert(self.last_number, Box::new(write));
        Receipt { ticket, position: 0 }
    }

    /// Adds a write without a message. If it succeeds, `response` gets the node's answer.
    pub(super) fn push_asking(
        &mut self,
        operation: Operation,
        response: oneshot::Sender<Response>,
        now: Instant,
    ) -> Receipt {
        let receipt = self.push(operation, None, false, now);
        self.open.entry(self.last_number).and_modify(|write| write.response = Some(response));
        receipt
    }

    /// Gives the write that was just added its encoded entries.
    pub(super) fn attach(&mut self, entries: BytesMut) {
        self.bytes += entries.len();
        self.open.entry(self.last_number).and_modify(|write| write.entries = entries);
    }

    /// Adds a message without options to the last write, if that is an unsent run on the same topic.
    pub(super) fn extend_run(&mut self, topic: &str, entry: &Entry<'_>) -> Option<Receipt> {
        let (ticket, write) = self.growing.as_ref().zip(self.open.get_mut(&self.last_number))?;
        let Operation::Append(append) = &mut write.operation else { return None };
        if append.topic != topic || write.entries.len() + entry.encoded_len() > RUN_BYTES {
            return None;
        }
        entry.encode(&mut write.entries);
        self.bytes += entry.encoded_len();
        append.messages += 1;
        Some(Receipt { ticket: ticket.clone(), position: append.messages - 1 })
    }

    /// Queues an acknowledgement. It needs no room, because the node limits the messages that a worker holds.
    pub(super) fn ack(
        &mut self,
        consumer: &ConsumerRef,
        worker: u64,
        verdict: Verdict,
        (seq, attempt): (u64, u32),
        pace: Pace,
    ) -> Receipt {
        if let Some((ticket, write)) = self.growing.as_ref().zip(self.open.get_mut(&self.last_number))
            && !write.overdue
            && !matches!(write.operation, Operation::Report { attempt: other, .. } if other != attempt)
            && let Operation::Ack { worker: its_worker, verdict: its_verdict, ranges, .. }
            | Operation::Report { worker: its_worker, verdict: its_verdict, ranges, .. } = &mut write.operation
            && (*its_worker, *its_verdict) == (worker, verdict)
            && ranges.len() < MAX_RANGES
        {
            match ranges.last_mut() {
                Some((_, last)) if seq.checked_sub(*last).is_some_and(|step| step <= 1) => *last = seq,
                _ => ranges.push((seq, seq)),
            }
            self.pace = pace;
            return Receipt { ticket: ticket.clone(), position: 0 };
        }

        let ack = Operation::verdict(consumer.clone(), worker, attempt, verdict, vec![(seq, seq)]);
        let receipt = self.push(ack, None, true, clock::now());
        self.pace = pace;
        receipt
    }

    /// Keeps the last write from being held back.
    pub(super) fn seal(&mut self) {
        self.growing = None;
    }

    /// The write to send now, if there is one.
    pub(super) fn sendable(&self) -> Option<Sequence> {
        let (&oldest, _) = self.open.first_key_value()?;
        let (&number, _) = self.open.range(self.next..).next()?;
        let held = self.paused_until.is_some()
            || (self.failures > 0 && self.in_flight > 0)
            || number - oldest >= Series::OPEN_WRITES as u64
            || (number == self.last_number && self.growing.is_some() && self.pace.holds(self.in_flight));
        let previous = || self.open.range(..number).next_back().map_or(0, |(previous, _)| *previous);
        (!held).then(|| Sequence { number, previous: previous(), oldest })
    }

    /// Converts the arrays of the open writes, and fails those that JSON cannot hold.
    fn convert_arrays(&mut self, limit: usize) {
        let first = std::mem::replace(&mut self.converted, self.last_number) + 1;
        let mut failed = Vec::new();
        for (&number, write) in self.open.range_mut(first..) {
            let before = write.entries.len();
            if let Err(error) = write.convert_arrays(limit) {
                failed.push((number, PublishError::Encode(error.to_string())));
            }
            self.bytes = self.bytes + write.entries.len() - before;
        }

        failed.into_iter().for_each(|(number, error)| self.abandon(number, error.into()));
    }

    pub(super) fn send(&mut self, out: &mut BytesMut) {
        if let Some(limit) = self.json_limit {
            self.convert_arrays(limit);
        }

        while let Some(sequence) = self.sendable() {
            let created = self.open[&sequence.number].created;
            let may_join = self.failures == 0 && self.singly_until.is_none_or(|until| created >= until);
            let count = self.encode(sequence, may_join, out);
            self.in_flight += count;
            self.next = sequence.number + count as u64;
            for (_, write) in self.open.range_mut(sequence.number..self.next) {
                write.in_flight = true;
                write.sent_with = count;
            }

            if self.next > self.last_number {
                self.seal();
            }
        }
    }

    /// Encodes a sendable write, and those that can follow it in a series. Returns their number.
    fn encode(&self, first: Sequence, may_join: bool, out: &mut BytesMut) -> usize {
        let end = if may_join { first.oldest + Series::OPEN_WRITES as u64 } else { first.number };
        let numbered = self.open.range(first.number..).zip(first.number..end);
        let joinable = numbered
            .map_while(|((number, write), next)| (*number == next).then_some((&write.operation, &write.entries[..])));

        let count = Series::fitting(joinable.clone().map(|(operation, entries)| (operation, entries.len()))).max(1);
        if count > 1 {
            let (series, entries) = Series::join(first, joinable.take(count));
            encode_frame(WRITE_ID | first.number, &Request::Series(series), &entries, out);
        } else {
            let write = &self.open[&first.number];
            encode_frame(WRITE_ID | first.number, &Request::Write(first, write.operation.clone()), &write.entries, out);
        }
        count
    }

    pub(super) fn on_response(&mut self, first: u64, mut response: Response, now: Instant) {
        let count = self.open.get(&first).map_or(1, |write| write.sent_with);
        if count == 1 {
            return self.on_write_response(first, response, now);
        }

        match &response {
            Response::NotExecuted(Rejection::Unavailable(_)) => {}
            // One of the writes is not allowed. Alone, each gets its own answer.
            Response::NotExecuted(_) => {
                self.singly_until = Some(now + Series::PAUSE);
                response = Response::unavailable(NO_ANSWER);
            }
            _ => {}
        }
        for (number, response) in (first..).zip(response.for_each_of(count)) {
            self.on_write_response(number, response, now);
        }
    }

    fn on_write_response(&mut self, number: u64, response: Response, now: Instant) {
        let Some(write) = self.open.get_mut(&number).filter(|write| write.in_flight) else { return };
        write.in_flight = false;
        self.in_flight -= 1;
        match response {
            Response::Interrupted => {
                write.uncertain = true;
                return self.pause("the leader was lost".to_owned(), now);
            }
            Response::NotExecuted(Rejection::Unavailable(problem)) => return self.pause(problem, now),
            Response::NotExecuted(rejection) => self.abandon(number, rejection.into()),
            Response::Rejected(rejection) => self.finish(number, Err(rejection.into())),
            Response::Appended(appended) => self.finish(number, Ok(appended)),
            other => {
                let first = if let Response::Committed(committed) = &other { committed.each().next() } else { None };
                let _cancelled = write.response.take().map(|asking| asking.send(other));
                self.finish(number, Ok(Appended { messages: 1, ..first.unwrap_or_default() }));
            }
        }
        (self.failures, self.problem) = (0, None);
    }

    pub(super) fn on_disconnect(&mut self, now: Instant) {
        self.open.values_mut().for_each(|write| write.uncertain |= std::mem::take(&mut write.in_flight));
        self.in_flight = 0;
        self.pause(NOT_CONNECTED.to_owned(), now);
    }

    /// Fails the writes that are older than `timeout`, and ends a pause that is over.
    pub(super) fn tick(&mut self, timeout: Duration, now: Instant) {
        let problem = self.problem.clone().unwrap_or_else(|| NO_ANSWER.to_owned());
        let mut failed = Vec::new();
        for (&number, write) in
            self.open.iter_mut().take_while(|(_, write)| now - write.created >= timeout.min(GIVE_UP))
        {
            let goes_on = write.uncertain || write.operation.settles();
            if !write.in_flight && (!goes_on || now - write.created >= GIVE_UP) {
                failed.push(number);
            } else if !std::mem::replace(&mut write.overdue, true) {
                let (result, later) = oneshot::channel();
                let _ = std::mem::replace(&mut write.result, result)
                    .send(Err(StreamError::unknown(&problem, Some(later.shared()))));
            }
        }
        failed.into_iter().for_each(|number| self.abandon(number, Rejection::Unavailable(problem.clone()).into()));
        if self.in_flight == 0 && self.paused_until.take_if(|until| *until <= now).is_some() {
            self.next = 0;
        }
    }

    /// Fails all writes. None may be in flight.
    pub(super) fn close(&mut self) {
        while let Some((&number, _)) = self.open.first_key_value() {
            self.abandon(number, StreamError::Closed);
        }
    }

    fn pause(&mut self, problem: String, now: Instant) {
        if self.paused_until.is_none() {
            self.paused_until = Some(now + backoff(self.failures));
            self.failures = self.failures.saturating_add(1);
            self.problem = Some(problem);
        }
    }

    /// Stops sending a write. Its outcome stays unknown if a copy of it may have been executed.
    fn abandon(&mut self, number: u64, error: StreamError) {
        let uncertain = self.open.get(&number).is_some_and(|write| write.uncertain);
        self.finish(number, Err(if uncertain { StreamError::unknown(error.to_string(), None) } else { error }));
    }

    fn finish(&mut self, number: u64, result: Result<Appended, StreamError>) {
        if let Some(write) = self.open.remove(&number) {
            self.bytes -= write.entries.len();
            let _nobody_waits = write.result.send(result);
        }
    }
}
