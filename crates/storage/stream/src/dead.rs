//! What becomes of the messages that a consumer has finished or given up.

use std::sync::Arc;

use sinew_topic::MAX_NAME_BYTES;
use sinew_wire::stream::{
    ConsumerRef, DEAD_LETTERS, DEAD_PREFIX, Label, Purge, Retention, Scope, StreamKind, requeue_id,
};

use crate::cause::Cause;
use crate::common::STEP;
use crate::lease_notes::{DISCONNECTED, TIMED_OUT};
use crate::run::Run;
use crate::state::State;
use crate::tally::{Exhausted, Failure};

/// A late acknowledgement looks at this many of its consumer's newest letters, up to this age. Every repeated
/// acknowledgement pays for that search too.
const MAX_LATE_LETTERS: u64 = 128;
const MAX_LATENESS_MS: u64 = 3_600_000;

pub(crate) fn letter_topic(stream: &str, consumer: &str) -> String {
    let mut topic = format!("{DEAD_PREFIX}{stream}.{consumer}");
    while topic.len() > MAX_NAME_BYTES {
        topic.pop();
    }
    topic
}

impl State {
    /// The purge that removes the dead letters of the former streams of this name. `None` if there can be none.
    pub fn former_letters(&self, name: &str) -> Option<Purge> {
        let letters = self.named(DEAD_LETTERS).ok().filter(|letters| letters.index.messages > 0)?;
        let through = match self.named(name) {
            Err(_) => letters.last_seq,
            Ok(successor) => {
                let born = successor.lineage.as_ref()?.born;
                letters.index.first_since(born, 0, self.tables()).map_or(letters.last_seq, |own| own - 1)
            }
        };

        let topics = vec![format!("{DEAD_PREFIX}{name}.>")];
        let scope = Scope { stream: DEAD_LETTERS.to_owned(), stream_id: letters.id, topics, filtered: true };
        Some(Purge { scope, from: 0, through, limit: u64::MAX })
    }

    /// A dead letter refers to the bytes of the original, so nothing is copied.
    pub(crate) fn move_to_dead_letters(&mut self, stream_id: u64, consumer: &str, failures: &[Failure]) {
        for failure in failures {
            let seq = failure.seq;
            let stream = &self.streams[&stream_id];
            if failure.delivery > 0 {
                let stream = stream.rules().map_or(&stream.config.name, |rules| &rules.alias).clone();
                self.exhausted.push(Exhausted { stream, consumer: consumer.to_owned(), failure: failure.clone() });
            }
            let original = stream.index.get(seq, &*self.common.tables);
            let is_stored = original.is_some();
            // A dead letter that fails again stays where it is. Moving it would deliver it forever.
            let Some(run) = failure.requeued.clone().or(original).filter(|run| run.label.source.is_none()) else {
                continue;
            };
            if self.common.has_jobs
                && is_stored
                && stream.ruled.is_some()
                && !failure.was_refused
                && let Some(given_up) = stream.consumers.get(consumer).and_then(|consumer| consumer.given_up())
            {
                given_up.insert(seq, &mut *self.common.tables);
            }

            let span = run.part(seq, seq).span;
            let topic = letter_topic(&stream.config.name, consumer);
            let source = Some(Box::new((run.label.topic.clone(), seq)));
            let label = Arc::new(Label { topic, source, ttl_ms: 0, delay_ms: 0, ..*run.label });
            let dead_letters = self.dead_letters();
            let (dead_letters, common) = self.edit(dead_letters);
            let cause =
                common.has_jobs.then(|| Arc::new(Cause { attempts: failure.deliveries, error: failure.error.clone() }));
            dead_letters.store_with(cause, common.now, span, &label, common);
        }
        // JetStream's applications fetch a message by its number after its last delivery.
        let is_queue = self.streams[&stream_id].config.kind == StreamKind::Queue;
        let seqs: Vec<_> =
            failures.iter().filter(|failure| is_queue || failure.was_refused).map(|failure| failure.seq).collect();
        self.delete_jobs(stream_id, &seqs);
    }

    /// Removes the letters of last attempts that have ended without an answer, and are now acknowledged after all.
    /// `done` has those messages in the ranges that were still open, ascending.
    pub(crate) fn withdraw_letters(&mut self, named: &ConsumerRef, ranges: &[(u64, u64)], done: &[u64]) {
        let lengths = ranges.iter().map(|(first, last)| last.saturating_sub(*first).saturating_add(1));
        if !self.has_leases() || lengths.fold(0, u64::saturating_add) == done.len() as u64 {
            return;
        }

        let Ok(letters) = self.named(DEAD_LETTERS) else { return };
        let stream = &self.streams[&named.stream_id];
        let topic = letter_topic(&named.stream, &named.name);
        let last_through = |seq| letters.index.last_on(&topic, seq, self.tables());
        let is_late = |seq: &u64| {
            done.binary_search(seq).is_err() && ranges.iter().any(|(first, last)| (first..=last).contains(&seq))
        };

        let finished: Vec<_> = std::iter::successors(last_through(letters.last_seq), |later| last_through(later - 1))
            .take(stream.consumers[&named.name].progress.dead.min(MAX_LATE_LETTERS) as usize)
            .filter_map(|number| letters.index.get(number, self.tables()))
            .take_while(|letter| self.common.now.saturating_sub(letter.time) <= MAX_LATENESS_MS)
            .filter(|letter| letter.cause.as_ref().is_some_and(|it| [TIMED_OUT, DISCONNECTED].contains(&&*it.error)))
            .filter(|letter| !stream.is_newer_than(letter))
            .filter(|letter| letter.label.source.as_deref().is_some_and(|(_, seq)| is_late(seq)))
            .collect();
        finished.iter().for_each(|letter| self.remove_letter(letter));
    }

    pub(crate) fn remove_letter(&mut self, letter: &Run) {
        let id = self.dead_letters();
        let (letters, common) = self.edit(id);
        letters.remove(letter, 1, common);
    }

    pub(crate) fn delete_jobs(&mut self, stream_id: u64, seqs: &[u64]) {
        let (stream, common) = self.edit(stream_id);
        if stream.config.kind == StreamKind::Queue {
            // In a queue, each message is a run of its own.
            seqs.iter().for_each(|seq| _ = stream.retire(*seq, 1, common));
        } else if stream.retention() != Retention::Limits {
            seqs.iter().for_each(|seq| stream.remove_if_unneeded(*seq, common));
        }
    }

    /// Removes the messages that have stayed in their stream after their last delivery, and whose worker finishes late.
    pub(crate) fn finish_exhausted(&mut self, named: &ConsumerRef, ranges: &[(u64, u64)]) {
        let stream = &self.streams[&named.stream_id];
        let consumer = &stream.consumers[&named.name];
        let Some(given_up) = consumer.given_up().filter(|_| self.has_jobs() && stream.ruled.is_some()) else { return };

        let start = consumer.tally.as_ref().map_or(0, |tally| tally.before_start) + 1;
        let next = stream.consumers.progress(consumer).next;
        let passed = |&(first, last): &(u64, u64)| first.max(start)..last.saturating_add(1).min(next);
        let late: Vec<_> = (ranges.iter().flat_map(passed).take(8 * STEP))
            .filter(|seq| !consumer.open.leased.contains_key(seq))
            .filter(|seq| stream.index.get(*seq, self.tables()).is_some_and(|run| consumer.wants(&run)))
            .collect();
        late.iter().for_each(|seq| given_up.remove(*seq, *seq, &mut *self.common.tables));
        self.delete_jobs(named.stream_id, &late);
    }

    /// Removes such a message when its dead letter was stored again, which the `id` of the new message tells.
    pub(crate) fn finish_requeued(&mut self, stream_id: u64, topic: &str, id: &[u8]) -> Option<()> {
        let stream = &self.streams[&stream_id];
        if !self.has_jobs() || stream.retention() == Retention::Limits {
            return None;
        }

        let id = str::from_utf8(id).ok()?;
        let number = id.rsplit_once('.')?.1.parse().ok()?;
        let letters = self.named(DEAD_LETTERS).ok().filter(|letters| id == requeue_id(letters.id, number))?;
        let letter = letters.index.get(number, self.tables())?;
        let &(_, seq) = letter.label.source.as_deref()?;

        // A stream that was created again has another message under this number.
        let original = stream.index.get(seq, self.tables())?;
        (original.span.block == letter.span.block && original.label.topic == topic).then(|| {
            // Every consumer gets the new message.
            let (stream, common) = self.edit(stream_id);
            stream.forget_given_up(seq, seq, common);
            self.delete_jobs(stream_id, &[seq]);
        })
    }
}
