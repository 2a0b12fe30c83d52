//! Turns a round into writes, and their responses into an outcome for each message.

use std::borrow::Cow;
use std::sync::Arc;

use sinew_core::Batch;
use sinew_pubsub::Unstored;
use sinew_stream::{ClientId, NO_SESSION, PlainRun};
use sinew_wire::stream::{Rejection, Response, SkipReason, Skipped};

use crate::host;
use crate::serve::arrays::parts;
use crate::serve::context::Context;
use crate::serve::expiry::stamped;
use crate::serve::fence;
use crate::serve::ordered::{Body, OrderedWriter, Patience, Write};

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
}

impl<'a> PlainWriter<'a> {
    pub(super) fn new(context: &'a Arc<Context>) -> Self {
        let node = ClientId { peer: context.local.log.node(), instance: host::random() };
        let mut rounds = OrderedWriter::<Vec<Unstored>>::new(context, node);
        rounds.is_recalled = |round| round.iter().any(|messages| messages.is_paused() || messages.has_withdrawn());

        Self { context, rounds }
    }

    /// Returns the messages of each publisher in their order, split where their outcomes differ.
    pub(super) async fn write(&mut self, round: Vec<Unstored>) -> Vec<(Unstored, Outcome)> {
        let (round, response) = self.send(round).await;
        let needs_json = matches!(response, Response::Rejected(Rejection::Invalid(_)))
            && round.iter().any(|messages| messages.slice().has_arrays());
        if !needs_json || round.iter().map(|messages| messages.slice().messages()).sum::<usize>() == 1 {
            return conclude(round, response);
        }

        // One message without a form in JSON must not take the others with it.
        let mut outcomes: Vec<(Unstored, Outcome)> = Vec::new();
        for part in round.into_iter().flat_map(isolate_arrays) {
            // Nothing may overtake a message that will be tried again.
            if outcomes.last().is_some_and(|(_, last)| last.is_full() || matches!(last, Outcome::Recalled)) {
                outcomes.push((part, Outcome::Recalled));
                continue;
            }

            let (part, response) = self.send(vec![part]).await;
            outcomes.extend(conclude(part, response));
        }
        outcomes
    }

    async fn send(&mut self, round: Vec<Unstored>) -> (Vec<Unstored>, Response) {
        let (runs, blocks): (Vec<_>, Vec<_>) = round.iter().map(|messages| run_of(messages, self.context)).unzip();
        let body = Body::Plain(runs, marks_of(&round));
        let entries = blocks.concat();
        self.rounds.push(Write::new(body, entries.into(), Patience::Endless, round));

        self.next_response().await
    }

    /// Waits for the open round. If the store stalls meanwhile, publishers are no longer blocked.
    async fn next_response(&mut self) -> (Vec<Unstored>, Response) {
        loop {
            if let Some((write, response)) = self.rounds.pop() {
                return (write.tag, response);
            }

            self.rounds.changed().await;
            if self.rounds.is_stalled() {
                self.context.pubsub.intake().set_stalled(true);
            }
        }
    }
}

fn conclude(round: Vec<Unstored>, response: Response) -> Vec<(Unstored, Outcome)> {
    if fence::has_held(&response) {
        return round.into_iter().map(|messages| (messages, Outcome::Recalled)).collect();
    }
    outcomes_of(round, response)
}

/// Splits a run so that each message with arrays is alone.
fn isolate_arrays(run: Unstored) -> Vec<Unstored> {
    let lengths = parts(run.slice().block());
    let mut rest = Some(run);
    let split = |(messages, _): (u32, u32)| {
        let (part, others) = rest.take()?.split(messages as usize);
        rest = others;
        Some(part)
    };
    lengths.into_iter().filter_map(split).collect()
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
fn outcomes_of(runs: Vec<Unstored>, response: Response) -> Vec<(Unstored, Outcome)> {
    let (skipped, cause) = match response {
        Response::Done => return runs.into_iter().map(|run| (run, Outcome::Stored)).collect(),
        Response::Skipped(skipped, cause) => (skipped, cause),
        Response::Rejected(cause) | Response::NotExecuted(cause) => {
            (vec![Skipped { first: 0, messages: u32::MAX, reason: (&cause).into() }], cause)
        }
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
