//! Returns a stream's dead letter to the consumer that has given it up.
//!
//! The message opens again under its old number. The consumer keeps it in an index of its own, so no other consumer or
//! reader sees it, and the stream's retention does not reach it.

use std::ops::Bound;
use std::sync::Arc;

use sinew_wire::stream::{Appended, DEAD_LETTERS, Label, Rejection, StreamKind};

use crate::consumer::Consumer;
use crate::dead::letter_topic;
use crate::incarnation::incarnation;
use crate::index::Index;
use crate::open::{Open, Phase};
use crate::run::Run;
use crate::state::State;
use crate::stream::Stream;
use crate::tables::Tables;

/// Set in the owner of a consumer's index, and in that of no stream.
const OF_CONSUMER: u64 = 1 << 63;

impl State {
    /// The result has no messages if the letter is gone.
    pub(crate) fn requeue(&mut self, letters_id: u64, number: u64) -> Result<Appended, Rejection> {
        let letter = self.with_id_and_name(letters_id, DEAD_LETTERS)?.index.get(number, self.tables());
        let source = letter.as_ref().and_then(|letter| letter.label.source.as_deref().cloned());
        let Some((letter, (topic, seq))) = letter.zip(source) else {
            return Ok(Appended { duplicate: true, ..Appended::default() });
        };

        let (stream, consumer) = self.origin_of(&letter)?;
        let name = consumer.config.name.clone();
        let original = consumer.message(seq, &stream.index, self.tables());
        let is_pending =
            seq >= stream.consumers.progress(consumer).next || consumer.open.get(seq, self.tables()).is_some();
        let is_same = original.as_ref().is_some_and(|original| original.span.block == letter.span.block);

        // A consumer that was created again may have the message ahead of it.
        if !consumer.wants_topic(&topic) || consumer.picking().is_some() || (is_pending && !is_same) {
            return Err(stays(&letter, &format!("the consumer {name} has another filter or position now")));
        }

        if !is_pending {
            let time = original.map_or(letter.time, |original| original.time);
            let label = Arc::new(Label { topic, source: None, ..*letter.label });
            let (stream, common) = self.edit(stream.id);
            let consumer = stream.consumers.get_mut(&name).expect("was looked up above");
            consumer.reopen(
                Run { last: seq, time, span: letter.span, label, cause: None, mark: None },
                &mut *common.tables,
            );
        }
        self.remove_letter(&letter);
        Ok(Appended { first_seq: seq, messages: 1, ..Appended::default() })
    }

    fn origin_of(&self, letter: &Run) -> Result<(&Stream, &Consumer), Rejection> {
        let mut names = letter.label.topic.split('.').skip(1);
        let stream = self.named(names.next().unwrap_or_default())?;
        if stream.config.kind == StreamKind::Queue || stream.is_newer_than(letter) {
            return Err(stays(letter, &format!("it is from an earlier stream named {}", stream.config.name)));
        }

        // The topic may lack the end of a long name.
        let name = names.next().unwrap_or_default().to_owned();
        let found = stream.consumers.range((Bound::Included(name.as_str()), Bound::Unbounded)).next();
        match found.filter(|found| letter_topic(&stream.config.name, &found.config.name) == letter.label.topic) {
            Some(consumer) => Ok((stream, consumer)),
            None => Err(Rejection::NoSuchConsumer(name)),
        }
    }
}

fn stays(letter: &Run, reason: &str) -> Rejection {
    Rejection::Conflict(format!("dead letter {} stays, because {reason}: republish or drop it", letter.last))
}

impl Stream {
    /// Whether it was removed and created again after this letter.
    pub(crate) fn is_newer_than(&self, letter: &Run) -> bool {
        self.lineage.as_ref().is_some_and(|lineage| incarnation(lineage).is_some() && lineage.born > letter.time)
    }
}

impl Consumer {
    /// The run with one of its open messages. `index` is that of its stream.
    pub(crate) fn message(&self, seq: u64, index: &Index, tables: &dyn Tables) -> Option<Run> {
        self.requeued_run(seq, tables).or_else(|| index.get(seq, tables))
    }

    pub(crate) fn requeued_run(&self, seq: u64, tables: &dyn Tables) -> Option<Run> {
        self.requeued.as_ref()?.get(seq, tables)
    }

    pub(crate) fn forget_requeued(&mut self, seq: u64, tables: &mut dyn Tables) {
        if let Some((run, index)) = self.requeued_run(seq, tables).zip(self.requeued.as_mut()) {
            index.remove(&run, 1, tables);
            self.requeued.take_if(|index| index.runs == 0);
        }
    }

    fn reopen(&mut self, run: Run, tables: &mut dyn Tables) {
        if let Some(given_up) = self.given_up() {
            given_up.remove(run.last, run.last, tables);
        }
        self.open.insert(run.last, Open { deliveries: 0, phase: Phase::Ready }, tables);

        let owner = OF_CONSUMER | self.open.owner;
        self.requeued.get_or_insert_with(|| Box::new(Index::new(owner))).insert(run, tables);
    }
}
