//! What the clients were told, and the rules for it. Each is checked as soon as its facts are in.
//!
//! All nodes run on one thread, so the order of these calls is the order in real time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use super::trace;

/// What a publisher knows of its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Unknown,
    /// A plain publish without an acknowledgement. It is stored unless its node dies or the disks are full.
    Taken,
    /// With its sequence number, if the protocol tells that.
    Acknowledged(Option<u64>),
    Refused,
}

/// One kind of client on one machine.
pub(super) type Seat = (&'static str, usize);

#[derive(Debug)]
struct Message {
    seat: Seat,
    publisher: u64,
    outcome: Outcome,
    /// Where a reader or a worker has found it.
    seq: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The first broken rule.
    pub(super) violation: Option<String>,
    /// No fault has happened yet, so no request may fail and no job may repeat.
    pub(super) is_ordinary: bool,
    /// For each stream, the number of the message at each sequence number, as far as any reader has got.
    pub(super) streams: Vec<BTreeMap<u64, usize>>,
    /// The clients that have got something done since this was cleared.
    pub(super) served: BTreeSet<Seat>,
    messages: Vec<Message>,
    /// The last message that was found, by stream and publisher.
    last_found: BTreeMap<(usize, u64), usize>,
    /// For each key, its revisions with the one that each has replaced.
    keys: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// The jobs whose acknowledgement was confirmed, in that order.
    finished: Vec<usize>,
}

impl History {
    pub(super) fn violate(&mut self, text: String) {
        tracing::error!("{text}");
        self.violation.get_or_insert(text);
    }

    pub(super) fn fail(&mut self, seat: Seat, cause: impl Debug) {
        tracing::debug!(client = seat.0, ?cause, "a request has failed");
        if self.is_ordinary {
            self.violate(format!("undisturbed: a request of {seat:?} has failed on an ordinary day: {cause:?}"));
        }
    }

    pub(super) const fn sent(&self) -> usize {
        self.messages.len()
    }

    /// Returns the number of the new message.
    pub(super) fn send(&mut self, seat: Seat, publisher: u64) -> usize {
        tracing::trace!(client = seat.0, number = self.sent(), "sent");
        self.messages.push(Message { seat, publisher, outcome: Outcome::Unknown, seq: None });
        self.sent() - 1
    }

    pub(super) fn conclude(&mut self, number: usize, outcome: Outcome) {
        tracing::trace!(number, ?outcome, "concluded");
        trace::record((number, outcome));
        self.messages[number].outcome = outcome;
        self.compare(number);
    }

    /// The messages that a machine has only taken so far may be lost.
    pub(super) fn excuse_taken(&mut self, machine: usize) {
        let taken = self.messages.iter_mut().filter(|it| it.seat.1 == machine && it.outcome == Outcome::Taken);
        taken.for_each(|message| message.outcome = Outcome::Unknown);
    }

    /// Whether all that is owed of the first `count` messages has been read or worked on.
    pub(super) fn check_stored(&self, count: usize) -> Result<(), String> {
        let is_missing =
            |it: &Message| it.seq.is_none() && matches!(it.outcome, Outcome::Taken | Outcome::Acknowledged(_));
        match self.messages[..count].iter().position(is_missing) {
            Some(number) => Err(format!("stored: message {number} is lost: {:?}", self.messages[number])),
            None => Ok(()),
        }
    }

    /// A reader has got a message, and all before it.
    pub(super) fn read(&mut self, stream: usize, seq: u64, number: usize) {
        if let Some(&known) = self.streams[stream].get(&seq) {
            if known != number {
                self.violate(format!("readers: {seq} of stream {stream} was message {known}, and is {number} now"));
            }
            return;
        }

        self.streams[stream].insert(seq, number);
        self.find(number, seq);

        let message = &self.messages[number];
        if let Some(later) = self.last_found.insert((stream, message.publisher), number).filter(|last| *last > number) {
            self.violate(format!("order: message {number} is stored after {later}: {message:?}"));
        }
    }

    fn find(&mut self, number: usize, seq: u64) {
        trace::record((number, seq));
        if let Some(other) = self.messages[number].seq.replace(seq).filter(|other| *other != seq) {
            self.violate(format!("once: message {number} is also at {other}: {:?}", self.messages[number]));
        }
        self.compare(number);
    }

    fn compare(&mut self, number: usize) {
        let message = &self.messages[number];
        let contradicts = |seq| match message.outcome {
            Outcome::Acknowledged(Some(told)) => told != seq,
            outcome => outcome == Outcome::Refused,
        };
        if message.seq.is_some_and(contradicts) {
            self.violate(format!("answers: message {number} is not where its publisher was told: {message:?}"));
        }
    }

    /// The newest revision of a key that any client has seen.
    pub(super) fn revision(&self, key: u64) -> u64 {
        self.keys.get(&key).and_then(|revisions| revisions.keys().next_back().copied()).unwrap_or(0)
    }

    /// Each write is a compare-and-set on a value that was read, so the revisions of a key must form one chain.
    pub(super) fn note_revision(&mut self, key: u64, revision: u64, replaced: u64) {
        trace::record((key, revision));
        let newest = self.revision(key);
        let expected = self.keys.entry(key).or_default().insert(revision, replaced).unwrap_or(newest);
        if replaced != expected || revision <= replaced {
            self.violate(format!("keys: revision {revision} of key {key} has replaced {replaced}, not {expected}"));
        }
    }

    pub(super) const fn finished_jobs(&self) -> usize {
        self.finished.len()
    }

    /// `finished` jobs were finished when the worker asked for this one.
    pub(super) fn begin_job(&mut self, number: usize, seq: u64, finished: usize) {
        tracing::trace!(number, seq, "a job begins");
        if self.finished[..finished].contains(&number) {
            self.violate(format!("jobs: job {number} is delivered after it was finished"));
        } else if self.is_ordinary && self.messages[number].seq.is_some() {
            self.violate(format!("undisturbed: job {number} repeats on an ordinary day"));
        }
        self.find(number, seq);
    }

    pub(super) fn finish_job(&mut self, number: usize) {
        self.finished.push(number);
    }
}
