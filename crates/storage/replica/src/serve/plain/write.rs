//! Takes one round to the leader, and repeats it until its outcome is known.
//!
//! A log before format 6 takes a message's publisher from the client of its write. There each run is a write of its own,
//! and each publisher counts against the log's limit on clients.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::clock;
use sinew_core::Batch;
use sinew_pubsub::Unstored;
use sinew_stream::{ClientId, Item, PlainRun};
use sinew_wire::PeerId;
use sinew_wire::stream::{Breach, Operation, Rejection, Response, Sequence, SkipReason, Skipped, StreamLimit};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::serve::context::Context;
use crate::serve::errand::{Errand, Reply};

/// The pause between two tries grows with the time that a write has taken.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// After failing for this long, the store counts as stalled.
const STALL: Duration = Duration::from_secs(1);

/// A node can hear of the first stream before it hears of the log.
const LOG_WAIT: Duration = Duration::from_secs(5);

/// The log knows a repeated write for an hour. One that may be executed is given up well before that.
const LONGEST_DOUBT: Duration = Duration::from_secs(30 * 60);

/// In an older log: how often the clients are closed, and the format is tried again.
const OLDER_LOG_PERIOD: Duration = Duration::from_secs(10);

const MAX_OPEN: usize = StreamLimit::OpenWrites.allowed() - 1;

#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Stored,
    Skipped(SkipReason, Arc<Rejection>),
    Unknown,
}

impl Outcome {
    pub(super) const fn is_full(&self) -> bool {
        matches!(self, Self::Skipped(SkipReason::Full, _))
    }
}

struct Write {
    item: Item,
    entries: Bytes,
    /// When a copy was first interrupted.
    in_doubt_since: Option<Instant>,
    response: Option<Response>,
}

impl Write {
    const fn new(item: Item, entries: Bytes) -> Self {
        Self { item, entries, in_doubt_since: None, response: None }
    }

    /// Keeps the response if it is final.
    fn answer(&mut self, response: Response, waited: Duration) {
        match &response {
            Response::Interrupted => _ = self.in_doubt_since.get_or_insert_with(clock::now),
            Response::NotExecuted(Rejection::Unavailable(_)) => {}
            Response::NotExecuted(Rejection::NoLog) if waited < LOG_WAIT => {}
            Response::NotExecuted(cause) if self.in_doubt_since.is_some() && !is_older_log(cause) => {}
            _ => self.response = Some(response),
        }

        if self.in_doubt_since.is_some_and(|since| clock::since(since) > LONGEST_DOUBT) {
            self.response.get_or_insert(Response::Interrupted);
        }
    }
}

pub(super) struct PlainWriter<'a> {
    context: &'a Context,
    id: ClientId,
    last_number: u64,
    /// Until this time, the log is taken to be of an older format.
    older_until: Option<Instant>,
    /// The publishers that are clients of an older log.
    clients: HashSet<PeerId>,
}

impl<'a> PlainWriter<'a> {
    pub(super) fn new(context: &'a Context) -> Self {
        let id = ClientId { peer: context.local.log.node(), instance: rand::random() };
        Self { context, id, last_number: 0, older_until: None, clients: HashSet::new() }
    }

    /// Returns the messages in the same order, split where their outcomes differ.
    pub(super) async fn write(&mut self, round: Vec<Unstored>) -> Vec<(Unstored, Outcome)> {
        if self.older_until.is_none() {
            self.last_number += 1;
            let runs = round.iter().map(run_of).collect();
            let blocks: Vec<_> = round.iter().map(|messages| messages.slice().block()).collect();
            let write =
                Write::new(Item::Plain { writer: self.id, number: self.last_number, runs }, blocks.concat().into());

            match self.execute(vec![write]).await.remove(0) {
                Response::NotExecuted(cause) if is_older_log(&cause) => {}
                response => return outcomes_of(round, response),
            }
            self.older_until = Some(clock::now() + OLDER_LOG_PERIOD);
        }
        self.write_each(round).await
    }

    async fn write_each(&mut self, round: Vec<Unstored>) -> Vec<(Unstored, Outcome)> {
        let mut runs = Vec::new();
        for messages in round {
            // The log refuses a whole run for one message, and MQTT 3 would acknowledge the others too.
            let most = if self.context.pubsub.intake().waits_for_room(&messages) { 1 } else { usize::MAX };
            let mut rest = Some(messages);
            while let Some((first, others)) = rest.map(|rest| rest.split(most)) {
                runs.push(first);
                rest = others;
            }
        }

        let mut responses = Vec::new();
        for some in runs.chunks(MAX_OPEN) {
            let oldest = self.last_number + 1;
            let writes = some.iter().map(|messages| self.client_write(messages, oldest)).collect();
            responses.extend(self.execute(writes).await);
        }
        runs.into_iter().zip(responses).flat_map(|(run, response)| outcomes_of([run], response)).collect()
    }

    fn client_write(&mut self, messages: &Unstored, oldest: u64) -> Write {
        let run = run_of(messages);
        self.clients.insert(run.publisher);
        self.last_number += 1;

        let item = Item::Write {
            client: ClientId { peer: run.publisher, ..self.id },
            session: 0,
            sequence: Sequence { number: self.last_number, previous: 0, oldest },
            operation: Operation::Append(run.append()),
        };
        Write::new(item, messages.slice().run().entries.slice_ref(messages.slice().block()))
    }

    /// When to call [`Self::close_idle_clients`] at the latest.
    pub(super) const fn close_at(&self) -> Option<Instant> {
        self.older_until
    }

    /// Lets an older log forget its clients after a minute instead of an hour.
    pub(super) async fn close_idle_clients(&mut self) {
        if self.older_until.take_if(|until| *until <= clock::now()).is_none() {
            return;
        }

        let close = |peer| Write::new(Item::Closed(ClientId { peer, ..self.id }), Bytes::new());
        let mut writes: Vec<_> = self.clients.drain().map(close).collect();
        let _they_expire_anyway = timeout(STALL, self.try_once(&mut writes, Duration::ZERO)).await;
    }

    async fn execute(&self, mut writes: Vec<Write>) -> Vec<Response> {
        let begun = clock::now();
        loop {
            self.try_once(&mut writes, clock::since(begun)).await;
            if writes.iter().all(|write| write.response.is_some()) {
                return writes.into_iter().filter_map(|write| write.response).collect();
            }

            self.context.local.metrics.failures.note(clock::now());
            if clock::since(begun) >= STALL {
                self.context.pubsub.intake().set_stalled(true);
            }
            sleep((clock::since(begun) / 16).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        }
    }

    /// Sends the writes that have no response, and waits for all answers.
    async fn try_once(&self, writes: &mut [Write], waited: Duration) {
        let (answers, mut answered) = mpsc::channel(writes.len().max(1));
        let mut last_of_client = HashMap::new();
        for (position, write) in writes.iter_mut().enumerate().filter(|(_, write)| write.response.is_none()) {
            if let Item::Write { client, sequence, .. } = &mut write.item {
                sequence.previous = last_of_client.insert(client.peer, sequence.number).unwrap_or(0);
            }
            let reply = Reply::new(position as u64, &answers);
            self.context.router.send(Errand::Propose(write.item.clone()), write.entries.clone(), reply);
        }
        drop(answers);

        let mut refusal = None;
        while let Some((position, answer)) = answered.recv().await {
            if let Response::NotExecuted(Rejection::DiskFull | Rejection::Limit { .. }) = answer.response {
                refusal = Some(answer.response.clone());
            }
            writes[position as usize].answer(answer.response, waited);
        }

        // The writes behind one that found no room must not overtake it in the next try.
        if let Some(refusal) = refusal {
            let open = writes.iter_mut().filter(|write| write.response.is_none());
            open.for_each(|write| write.answer(refusal.clone(), waited));
        }
    }
}

fn is_older_log(cause: &Rejection) -> bool {
    *cause == Breach::Format.into()
}

fn run_of(messages: &Unstored) -> PlainRun {
    let slice = messages.slice();
    PlainRun {
        publisher: slice.run().origin.peer,
        topic: slice.run().topic.as_str().to_owned(),
        messages: slice.messages() as u32,
        bytes: slice.bytes() as u32,
        any_id: slice.run().any_id,
    }
}

/// Pairs the messages of a write with what its response says of them.
fn outcomes_of(runs: impl IntoIterator<Item = Unstored>, response: Response) -> Vec<(Unstored, Outcome)> {
    let all_from =
        |first, cause: Rejection| (vec![Skipped { first, messages: u32::MAX, reason: (&cause).into() }], cause);
    let (skipped, cause) = match response {
        Response::Done => return runs.into_iter().map(|run| (run, Outcome::Stored)).collect(),
        Response::Skipped(skipped, cause) => (skipped, cause),
        Response::Appended(stored) => all_from(stored.messages, Rejection::Full("the stream".to_owned())),
        Response::Rejected(cause) | Response::NotExecuted(cause) => all_from(0, cause),
        _ => return runs.into_iter().map(|run| (run, Outcome::Unknown)).collect(),
    };

    let cause = Arc::new(cause);
    let end_of = |range: &Skipped| range.first.saturating_add(range.messages);
    let mut skipped = skipped.into_iter().peekable();
    let mut outcomes = Vec::new();
    let mut position = 0;
    for run in runs {
        let mut rest = Some(run);
        while let Some(messages) = rest {
            while skipped.next_if(|range| end_of(range) <= position).is_some() {}
            let (end, outcome) = match skipped.peek() {
                Some(range) if range.first <= position => {
                    (end_of(range), Outcome::Skipped(range.reason, Arc::clone(&cause)))
                }
                next => (next.map_or(u32::MAX, |range| range.first), Outcome::Stored),
            };

            let (part, others) = messages.split((end - position) as usize);
            position += part.slice().messages() as u32;
            outcomes.push((part, outcome));
            rest = others;
        }
    }
    outcomes
}
