//! Turns a round into writes, and their responses into an outcome for each message.
//!
//! A log before format 6 takes a message's publisher from the client of its write. There each run is a write of its own,
//! and each publisher counts against the log's limit on clients.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use sinew_connection::clock;
use sinew_core::Batch;
use sinew_pubsub::Unstored;
use sinew_stream::{ClientId, Item, NO_SESSION, PlainRun};
use sinew_wire::PeerId;
use sinew_wire::stream::{Operation, Rejection, Response, SkipReason, Skipped};
use tokio::time::timeout;

use crate::host;
use crate::serve::context::Context;
use crate::serve::expiry::stamped;
use crate::serve::fence;
use crate::serve::ordered::{Body, OrderedWriter, Patience, Write, is_older_log};

/// In an older log: how often the clients are closed, and the format is tried again.
const OLDER_LOG_PERIOD: Duration = Duration::from_secs(10);

/// How long closing them may delay the next round.
const CLOSE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Stored,
    Skipped(SkipReason, Arc<Rejection>),
    Unknown,
    /// The log has not executed the round and never will, so its messages are chosen anew.
    Recalled,
}

impl Outcome {
    pub(super) const fn is_full(&self) -> bool {
        matches!(self, Self::Skipped(SkipReason::Full, _))
    }
}

pub(super) struct PlainWriter<'a> {
    context: &'a Arc<Context>,
    rounds: OrderedWriter<Vec<Unstored>>,
    /// Until this time, the log is taken to be of an older format.
    older_until: Option<Instant>,
    /// The publishers that are clients of an older log, their instance, and the number of their last write.
    clients: BTreeSet<PeerId>,
    instance: u64,
    last_number: u64,
}

impl<'a> PlainWriter<'a> {
    pub(super) fn new(context: &'a Arc<Context>) -> Self {
        let node = ClientId { peer: context.local.log.node(), instance: host::random() };
        let mut rounds = OrderedWriter::<Vec<Unstored>>::new(context, node);
        rounds.is_recalled = |round| round.iter().any(|messages| messages.is_paused() || messages.has_withdrawn());

        Self { context, rounds, older_until: None, clients: BTreeSet::new(), instance: host::random(), last_number: 0 }
    }

    /// Returns the messages of each publisher in their order, split where their outcomes differ.
    pub(super) async fn write(&mut self, round: Vec<Unstored>) -> Vec<(Unstored, Outcome)> {
        if self.older_until.is_some() {
            return self.write_each(round).await;
        }

        let (runs, blocks): (Vec<_>, Vec<_>) = round.iter().map(|messages| run_of(messages, self.context)).unzip();
        let body = Body::Plain(runs, marks_of(&round));
        let entries = blocks.concat();
        self.rounds.push(Write::new(body, entries.into(), Patience::Endless, round));

        match next_response(self.context, &mut self.rounds).await {
            (round, Response::NotExecuted(cause)) if is_older_log(&cause) => {
                self.older_until = Some(clock::now() + OLDER_LOG_PERIOD);
                round.into_iter().map(|messages| (messages, Outcome::Recalled)).collect()
            }
            (round, response) if fence::has_held(&response) => {
                round.into_iter().map(|messages| (messages, Outcome::Recalled)).collect()
            }
            (round, response) => outcomes_of(round, response),
        }
    }

    async fn write_each(&mut self, round: Vec<Unstored>) -> Vec<(Unstored, Outcome)> {
        let context = self.context;
        let first = self.last_number + 1;
        let mut writers = BTreeMap::new();
        for messages in round {
            let client = ClientId { peer: messages.slice().run().origin.peer, instance: self.instance };
            let writer = writers.entry(client).or_insert_with(|| OrderedWriter::in_older_log(context, client, first));
            self.clients.insert(client.peer);

            // The log refuses a whole run for one message, and MQTT 3 would acknowledge the others too.
            let most = if context.pubsub.intake().waits_for_room(&messages) { 1 } else { usize::MAX };
            let mut rest = Some(messages);
            while let Some((run, others)) = rest.map(|rest| rest.split(most)) {
                let (described, entries) = run_of(&run, context);
                let body = Body::Operation(Operation::Append(described.append()));
                let entries = entries.into_owned().into();
                writer.push(Write::new(body, entries, Patience::Endless, run));
                self.last_number += 1;
                rest = others;
            }
            writer.send();
        }

        let finish = |mut writer: OrderedWriter<Unstored>| async move {
            let mut outcomes = Vec::new();
            while !writer.is_empty() {
                let (run, response) = next_response(context, &mut writer).await;
                outcomes.extend(outcomes_of([run], response));
            }
            outcomes
        };
        join_all(writers.into_values().map(finish)).await.into_iter().flatten().collect()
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

        let clients = std::mem::take(&mut self.clients).into_iter();
        let close =
            |peer| self.context.router.propose_until_applied(Item::Closed(ClientId { peer, instance: self.instance }));
        let _they_expire_anyway = timeout(CLOSE_TIME, join_all(clients.map(close))).await;
    }
}

/// Waits for the oldest write. If the store stalls meanwhile, publishers are no longer blocked.
async fn next_response<T>(context: &Context, writer: &mut OrderedWriter<T>) -> (T, Response) {
    loop {
        if let Some((write, response)) = writer.pop() {
            return (write.tag, response);
        }

        writer.changed().await;
        if writer.is_stalled() {
            context.pubsub.intake().set_stalled(true);
        }
    }
}

fn run_of<'a>(messages: &'a Unstored, context: &Context) -> (PlainRun, Cow<'a, [u8]>) {
    let slice = messages.slice();
    let entries = stamped(slice.block(), slice.run().expires, &context.local.log);
    let run = PlainRun {
        publisher: slice.run().origin.peer,
        topic: slice.run().topic.as_str().to_owned(),
        messages: slice.messages() as u32,
        bytes: entries.len() as u32,
        any_id: slice.run().any_id,
    };
    (run, entries)
}

/// The marks up to the last run that a persistent MQTT session has published.
fn marks_of(round: &[Unstored]) -> Vec<u32> {
    let end = round.iter().rposition(|messages| messages.mark().is_some()).map_or(0, |last| last + 1);
    round[..end].iter().map(|messages| messages.mark().unwrap_or(NO_SESSION)).collect()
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
