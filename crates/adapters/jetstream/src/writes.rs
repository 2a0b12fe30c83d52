//! A connection's publishes and acknowledgements on their way to the log, and its requests that wait for them.

use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use serde_json::json;
use sinew_connection::sleep_until;
use sinew_replica::serve::{ANY_WORKER, Writer};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, ConsumerRef, Operation, Put, Rejection, Response, Verdict};
use smallvec::SmallVec;

use crate::batches::Batch;
use crate::catalog;
use crate::format::error::ApiError;
use crate::format::publish::Options;
use crate::format::schedule::stored_headers;
use crate::format::subject::ConsumerName;
use crate::port::{Inbox, Port};

/// Consecutive publishes on one topic form a run of up to this size.
const RUN_BYTES: usize = 64 << 10;

/// The most ranges in one acknowledgement.
const MAX_RANGES: usize = 1_024;

/// While pulls need no write, acknowledgements that nobody waits for are gathered this long, and share one.
const GATHER_TIME: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(crate) struct Request {
    /// It follows `$JS.API.`.
    pub(crate) path: String,
    pub(crate) inbox: Inbox,
    pub(crate) payload: Bytes,
}

/// Consecutive acknowledgements of one kind.
#[derive(Debug)]
pub(crate) struct Acks {
    pub(crate) name: ConsumerName,
    verdict: Verdict,
    /// That of all of them, unless the verdict is final.
    attempt: u32,
    ranges: Vec<(u64, u64)>,
    /// An acknowledgement with a reason is alone.
    reason: Option<String>,
    /// Those who wait to know that they are stored.
    pub(crate) inboxes: Vec<Inbox>,
    since: Instant,
}

impl Acks {
    fn may_wait(&self, port: &Port) -> bool {
        self.verdict == Verdict::Done
            && self.inboxes.is_empty()
            && port.is_leased_ahead(&self.name)
            && self.since.elapsed() < GATHER_TIME
    }

    pub(crate) fn operation(&self, consumer: ConsumerRef) -> Operation {
        let verdict = self.verdict;
        match (self.reason.clone(), &self.ranges[..]) {
            (Some(error), &[(seq, _)]) => Operation::Fail { consumer, worker: ANY_WORKER, seq, verdict, error },
            _ => Operation::verdict(consumer, ANY_WORKER, self.attempt, verdict, self.ranges.clone()),
        }
    }
}

/// Consecutive publishes. Either each has an inbox, or none.
#[derive(Debug)]
struct Publishes {
    stream: Arc<catalog::Entry>,
    inboxes: SmallVec<[Inbox; 1]>,
    /// See [`Options::replaces`].
    replaces: Option<String>,
}

/// A stored message that replaces the earlier ones on a pattern.
#[derive(Debug)]
pub(crate) struct Rollup {
    pub(crate) stream: Arc<catalog::Entry>,
    pub(crate) seq: u64,
    pub(crate) is_duplicate: bool,
    pub(crate) pattern: String,
    pub(crate) inbox: Option<Inbox>,
}

#[derive(Debug)]
enum Tag {
    Publishes(Publishes),
    /// The commit of the batch with this id.
    Batch(Publishes, String),
    Acks(Acks),
    Request(Request),
}

/// What is left to do after a write.
#[derive(Debug)]
pub(crate) enum Next {
    /// Answer the request.
    Request(Request),
    /// Look the consumer up, and send these again.
    Acks(Acks),
    /// Purge the pattern, and then acknowledge the message.
    Rollup(Rollup),
}

#[derive(Debug)]
pub(crate) struct Writes {
    writer: Writer<Tag>,
    run: Option<(Append, Publishes)>,
    entries: BytesMut,
    acks: Option<Acks>,
    /// The open writes and requests that a pull may not overtake.
    barriers: usize,
}

impl Tag {
    /// A pull that waits gets the same messages whether or not it overtakes an acknowledgement.
    fn is_barrier(&self) -> bool {
        !matches!(self, Self::Acks(Acks { verdict: Verdict::Done | Verdict::Progress, .. }))
    }
}

impl Writes {
    pub(crate) fn new(port: &Port) -> Self {
        Self {
            writer: Writer::new(port.log.store.caller().clone()),
            run: None,
            entries: BytesMut::new(),
            acks: None,
            barriers: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.writer.is_empty() && self.run.is_none() && self.acks.is_none()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.writer.is_full()
    }

    pub(crate) const fn set_paused(&mut self, is_paused: bool) {
        self.writer.set_paused(is_paused);
    }

    /// Waits until [`Writes::pop`] may have work. Cancel safe.
    pub(crate) async fn changed(&mut self, port: &Port) {
        let due = self.acks.as_ref().map(|acks| acks.since + GATHER_TIME);
        tokio::select! {
            biased;
            () = self.writer.changed() => {}
            () = sleep_until(due) => self.send_all(port),
        }
    }

    pub(crate) async fn close(self) {
        self.writer.close().await;
    }

    pub(crate) fn has_barriers(&self) -> bool {
        self.barriers > 0 || self.run.is_some() || self.acks.as_ref().is_some_and(|acks| acks.verdict != Verdict::Done)
    }

    pub(crate) fn publish(
        &mut self,
        port: &Port,
        stream: &Arc<catalog::Entry>,
        topic: &str,
        options: Options<'_>,
        entry: Entry<'_>,
        inbox: Option<Inbox>,
    ) {
        let Options { marks, put, replaces, schedule } = options;
        if let Some(change) = schedule {
            self.queue(port);
            let headers = stored_headers(&change, entry.headers);
            Entry { id: &marks.id, headers: headers.as_deref().unwrap_or(entry.headers), ..entry }
                .encode(&mut self.entries);

            let run = Publishes { stream: Arc::clone(stream), inboxes: inbox.into_iter().collect(), replaces };
            return self.push_run(Operation::PutSchedule(marks.append(topic), change), run);
        }

        let (entry, needs_put) = (Entry { id: &marks.id, ..entry }, marks.need_put() || put != Put::default());
        let is_plain = !needs_put && entry.id.is_empty();
        let continues = self
            .run
            .as_ref()
            .is_some_and(|(append, run)| append.topic == topic && run.inboxes.is_empty() == inbox.is_none());
        if !(is_plain && continues && self.entries.len() + entry.encoded_len() <= RUN_BYTES) {
            self.queue(port);
        }
        entry.encode(&mut self.entries);
        let start = || {
            (
                Append { messages: 0, ..marks.append(topic) },
                Publishes { stream: Arc::clone(stream), inboxes: SmallVec::new(), replaces },
            )
        };
        let (append, run) = self.run.get_or_insert_with(start);
        append.messages += 1;
        run.inboxes.extend(inbox);
        if !is_plain {
            self.seal(needs_put.then_some(put));
        }
    }

    fn seal(&mut self, put: Option<Put>) {
        let Some((append, run)) = self.run.take() else { return };
        let operation = match put {
            Some(put) => Operation::Put(append, Box::new(put)),
            None => Operation::Append(append),
        };
        self.push_run(operation, run);
    }

    fn push_run(&mut self, operation: Operation, run: Publishes) {
        let (entries, is_live) = (Bytes::copy_from_slice(&self.entries), run.inboxes.is_empty());
        self.entries.clear();
        let tag = self.queued(Tag::Publishes(run));
        if !is_live {
            self.writer.push(operation, entries, tag);
        } else if !self.writer.push_published(operation, entries, tag) {
            self.barriers -= 1;
        }
    }

    pub(crate) fn commit(&mut self, port: &Port, stream: Arc<catalog::Entry>, batch: Batch, inbox: Option<Inbox>) {
        self.queue(port);
        let commit = Publishes { stream, inboxes: inbox.into_iter().collect(), replaces: None };
        let tag = self.queued(Tag::Batch(commit, batch.id));
        self.writer.push(Operation::Commit(batch.transaction), batch.entries.freeze(), tag);
    }

    fn queued(&mut self, tag: Tag) -> Tag {
        self.barriers += usize::from(tag.is_barrier());
        tag
    }

    pub(crate) fn acknowledge(
        &mut self,
        port: &Port,
        name: ConsumerName,
        (seq, attempt): (u64, u32),
        verdict: Verdict,
        reason: Option<String>,
        inbox: Option<Inbox>,
    ) {
        if !self.acks.as_ref().is_some_and(|acks| {
            (&acks.name, acks.verdict) == (&name, verdict)
                && (verdict.is_final() || acks.attempt == attempt)
                && reason.is_none()
                && acks.reason.is_none()
                && acks.ranges.len() + acks.inboxes.len() < MAX_RANGES
        }) {
            self.queue(port);
        }
        let acks = self.acks.get_or_insert_with(|| Acks {
            name,
            verdict,
            attempt,
            ranges: Vec::new(),
            reason,
            inboxes: Vec::new(),
            since: Instant::now(),
        });
        match acks.ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(seq) => *last = seq,
            _ => acks.ranges.push((seq, seq)),
        }
        acks.inboxes.extend(inbox);
    }

    /// The request comes back from [`Writes::pop`] after the earlier writes.
    pub(crate) fn defer(&mut self, port: &Port, request: Request) {
        self.send_all(port);
        let (held, tag) = (request.payload.clone(), self.queued(Tag::Request(request)));
        self.writer.mark(tag, held);
    }

    /// Sends what was gathered, except for acknowledgements that may wait for [`Writes::changed`].
    pub(crate) fn flush(&mut self, port: &Port) {
        if !self.acks.as_ref().is_some_and(|acks| acks.may_wait(port)) {
            self.queue(port);
        }
        self.writer.send();
    }

    fn send_all(&mut self, port: &Port) {
        self.queue(port);
        self.writer.send();
    }

    fn queue(&mut self, port: &Port) {
        self.seal(None);
        let Some(acks) = self.acks.take() else { return };
        let operation = port.recall(&acks.name).flatten().map(|consumer| acks.operation(ConsumerRef::clone(&consumer)));
        let tag = self.queued(Tag::Acks(acks));
        match operation {
            Some(operation) => self.writer.push(operation, Bytes::new(), tag),
            None => self.writer.mark(tag, Bytes::new()),
        }
    }

    /// Answers the writes that have ended, until one needs more. Counts the errors.
    pub(crate) fn pop(&mut self, port: &Port, errors: &sinew_observe::Counter) -> Option<Next> {
        loop {
            let (tag, response) = self.writer.pop()?;
            self.barriers -= usize::from(tag.is_barrier());
            match (tag, response) {
                (Tag::Request(request), None) => return Some(Next::Request(request)),
                (Tag::Request(request), Some(_)) => {
                    errors.inc();
                    port.log
                        .refused(&request.path, &ApiError::new(503, 10_008, "earlier publishes wait for the store"));
                    port.reply_status(&request.inbox, "503");
                }
                // The client repeats what gets no answer, or tells its application that the outcome is unknown.
                (_, Some(Response::Interrupted)) => {}
                (
                    Tag::Publishes(Publishes { stream, mut inboxes, replaces: Some(pattern) }),
                    Some(Response::Appended(stored)),
                ) if stored.messages > 0 => {
                    // Also after a duplicate, whose first try may have ended before its purge.
                    let (seq, is_duplicate, inbox) = (stored.first_seq, stored.duplicate, inboxes.pop());
                    return Some(Next::Rollup(Rollup { stream, seq, is_duplicate, pattern, inbox }));
                }
                (Tag::Batch(commit, id), Some(Response::Committed(committed))) => {
                    let seqs = committed.seqs;
                    let ack =
                        json!({ "stream": commit.stream.alias, "seq": seqs.last(), "batch": id, "count": seqs.len() });
                    commit.inboxes.iter().for_each(|inbox| port.reply(inbox, Bytes::new(), ack.to_string()));
                }
                (Tag::Publishes(run) | Tag::Batch(run, _), response) => {
                    _ = errors.inc_by(run.answer(port, response.unwrap_or(Response::Done)))
                }
                (Tag::Acks(acks), Some(Response::Done)) => {
                    acks.inboxes.iter().for_each(|inbox| port.reply(inbox, Bytes::new(), Bytes::new()))
                }
                (Tag::Acks(acks), _) => return Some(Next::Acks(acks)),
            }
        }
    }

    pub(crate) fn shrink(&mut self) {
        if self.run.is_none() {
            self.entries = BytesMut::new();
        }
    }
}

impl Publishes {
    /// Returns the number of errors.
    fn answer(&self, port: &Port, response: Response) -> u64 {
        let (stored, rejection) = match response {
            Response::Appended(stored) => {
                for (inbox, seq) in self.inboxes.iter().zip(stored.first_seq..).take(stored.messages as usize) {
                    confirm(port, inbox, &self.stream, seq, stored.duplicate);
                }
                (stored.messages as usize, Rejection::Full(String::new()))
            }
            Response::Rejected(rejection) | Response::NotExecuted(rejection) => (0, rejection),
            _ => return 0,
        };
        let refused = self.inboxes.get(stored..).unwrap_or_default();
        for inbox in refused {
            let limit = if self.stream.row.has_max_count { "messages" } else { "bytes" };
            match &rejection {
                // Nothing was stored, so the client may try again.
                Rejection::NoStreamFor(_) | Rejection::NoLog | Rejection::Unavailable(_) => {
                    let error = ApiError::new(503, 10_008, &rejection);
                    port.log.refused(&format!("publish to {}", self.stream.alias), &error);
                    port.reply_status(inbox, "503")
                }
                Rejection::Full(_) => {
                    refuse(port, inbox, &self.stream, &ApiError::new(503, 10_077, format!("maximum {limit} exceeded")))
                }
                other => refuse(port, inbox, &self.stream, &other.clone().into()),
            }
        }
        refused.len() as u64
    }
}

/// Answers a publish that is stored.
pub(crate) fn confirm(port: &Port, inbox: &Inbox, stream: &catalog::Entry, seq: u64, is_duplicate: bool) {
    let end = if is_duplicate { r#","duplicate":true}"# } else { "}" };

    // With its exact size, it takes one allocation.
    let digits = seq.max(1).ilog10() as usize + 1;
    let mut text = String::with_capacity(stream.ack_prefix.len() + digits + end.len());
    let _cannot_fail = write!(text, "{}{seq}{end}", stream.ack_prefix);
    port.reply(inbox, Bytes::new(), text);
}

/// Answers a publish with an error.
pub(crate) fn refuse(port: &Port, inbox: &Inbox, stream: &catalog::Entry, error: &ApiError) {
    port.log.refused(&format!("publish to {}", stream.alias), error);
    port.reply(inbox, Bytes::new(), json!({ "error": error, "stream": stream.alias, "seq": 0 }).to_string());
}
