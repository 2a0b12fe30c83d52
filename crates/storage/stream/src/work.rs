//! The operations of workers: joining a consumer, pulling and acknowledging.

use std::time::Duration;

use sinew_topic::{Pattern, covers, overlaps};
use sinew_wire::stream::{
    Acks, ConsumerRef, Counts, Page, Pull, Rejection, Start, StreamKind, StreamLimit, Verdict, bounded_error,
    check_name,
};

use crate::common::{Common, STEP};
use crate::consumer::{Consumer, Progress, millis};
use crate::full_disk::is_excused;
use crate::lease_notes::{DISCONNECTED, Holder, TIMED_OUT};
use crate::open::{Open, Phase};
use crate::read::Selection;
use crate::state::State;
use crate::stream::parse_patterns;

const NO_REASON: &str = "the worker gave no reason";

/// Whether the store has written the reason of a failure, and not a worker.
pub fn is_own_reason(reason: &str) -> bool {
    [NO_REASON, TIMED_OUT, DISCONNECTED].contains(&reason)
}

/// What a pull would get now. The leader adds a pull to the log only if it would get something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supply {
    /// The pull was executed before, and gets the same messages again.
    Repeat,
    /// The worker holds as many messages as it may.
    WorkerFull,
    /// The consumer has at most this many messages for all of its workers.
    Messages(u64),
}

impl State {
    /// What `pull` would get now.
    pub fn supply(&self, pull: &Pull) -> Result<Supply, Rejection> {
        self.check_workers(&pull.consumer.stream)?;
        let consumer = self.consumer(&pull.consumer)?;
        Ok(if consumer.open.held_by(pull.worker).any(|(_, number)| number == pull.number) {
            Supply::Repeat
        } else if consumer.room_of(pull.worker) == 0 {
            Supply::WorkerFull
        } else {
            Supply::Messages(consumer.available(&self.common))
        })
    }

    /// Fails for a queue that has no workers in this realm.
    pub(crate) fn check_workers(&self, stream: &str) -> Result<(), Rejection> {
        match self.named(stream).is_ok_and(|stream| stream.sends_jobs_away()) {
            true => Err(Rejection::Invalid(format!("the jobs of {stream} go to the hub: work on them there"))),
            false => Ok(()),
        }
    }

    /// Creates a consumer unless it exists.
    pub(crate) fn add_consumer(&mut self, named: &ConsumerRef, filtered: bool, start: Start) -> Result<(), Rejection> {
        check_name(&named.name)?;
        let stream = self.with_id(named.stream_id, &named.stream)?;
        if stream.consumers.contains_key(&named.name) {
            return Ok(());
        }
        let filter = self.admit_consumer(named)?;
        let held = parse_patterns(&stream.config.topics)?;
        if let Some(stray) = filter.iter().find(|wanted| !held.iter().any(|stored| overlaps(stored, wanted))) {
            return Err(Rejection::Invalid(format!("{} stores nothing that matches {stray}", named.stream)));
        }
        self.insert_consumer(named, filtered.then_some(filter), start)
    }

    /// Checks that the stream can have one more consumer, and returns its patterns.
    pub(crate) fn admit_consumer(&self, named: &ConsumerRef) -> Result<Vec<Pattern>, Rejection> {
        let stream = self.with_id(named.stream_id, &named.stream)?;
        if stream.config.kind == StreamKind::Queue {
            return Err(Rejection::Invalid(format!("{} is a queue, which has only one consumer", named.stream)));
        }

        let limit = StreamLimit::Consumers;
        let allowed = if self.common.has_fast_filters { limit.allowed() } else { StreamLimit::FORMER_CONSUMERS };
        if stream.consumers.len() >= allowed {
            return Err(Rejection::Limit { limit, allowed: allowed as u64 });
        }

        let patterns = parse_patterns(&named.topics)?;
        stream.check_consumer(&named.name, &patterns).map(|()| patterns)
    }

    pub(crate) fn insert_consumer(
        &mut self,
        named: &ConsumerRef,
        filter: Option<Vec<Pattern>>,
        start: Start,
    ) -> Result<(), Rejection> {
        let (stream, filtered) = (self.with_id(named.stream_id, &named.stream)?, filter.is_some());
        if !filtered && named.topics != stream.config.topics {
            return Err(Rejection::Conflict(format!("the topics of {} have changed", named.stream)));
        }
        let (next, index) = (stream.seq_of(start, &self.common), &stream.index);
        let filter = filter.unwrap_or_default();
        let mut consumer = Consumer::new(
            named.config(filtered),
            filter,
            Progress { next, ..Progress::default() },
            self.last_consumer + 1,
        );
        if !filtered && index.oldest().is_some_and(|oldest| next <= oldest.first()) {
            consumer.progress.backlog = index.messages;
        } else {
            consumer.uncounted = Some((next, stream.last_seq));
            consumer.count_backlog(index, self.common.steps(STEP), &self.common);
        }
        self.last_consumer += 1;
        self.edit(named.stream_id).0.consumers.insert(consumer);
        self.dead_letters();
        Ok(())
    }

    pub(crate) fn tune_consumer(
        &mut self,
        named: &ConsumerRef,
        ack_wait: Option<Duration>,
        max_deliveries: Option<u32>,
    ) -> Result<(), Rejection> {
        let (consumer, common) = self.consumer_mut(named)?;
        let timeouts = consumer.timeouts();

        let config = &mut consumer.config;
        config.ack_wait = ack_wait.unwrap_or(config.ack_wait);
        config.max_deliveries = max_deliveries.unwrap_or(config.max_deliveries);
        consumer.retime(&timeouts, common);
        Ok(())
    }

    pub(crate) fn remove_consumer(&mut self, stream: &str, name: &str) -> Result<(), Rejection> {
        let (stream, _) = self.edit(self.named(stream)?.id);
        if stream.config.kind == StreamKind::Queue {
            return Err(Rejection::Invalid("the consumer of a queue can only be removed with the queue".to_owned()));
        }
        let id =
            stream.consumers.get(name).map(|_| stream.id).ok_or_else(|| Rejection::NoSuchConsumer(name.to_owned()))?;
        self.drop_consumers(id, &[name]);
        Ok(())
    }

    pub(crate) fn drop_consumers(&mut self, stream_id: u64, names: &[impl AsRef<str>]) {
        for name in names {
            let Some(consumer) = self.edit(stream_id).0.consumers.remove(name.as_ref()) else { continue };
            self.topics_changed |= consumer.pushes();
            self.discard_tables(&consumer);
        }

        let (stream, common) = self.edit(stream_id);
        stream.drop_unneeded(common);
    }

    pub(crate) fn pull(&mut self, pull: &Pull) -> Result<Selection, Rejection> {
        let mut page = Page { ack_wait_ms: millis(self.consumer(&pull.consumer)?.config.ack_wait), ..Page::default() };
        let (stream, common) = self.edit(pull.consumer.stream_id);
        let consumer = stream.consumers.get_mut(&pull.consumer.name).expect("was looked up above");
        let pieces = consumer.pull(pull, &stream.index, common);
        page.at_end = pieces.first().is_some_and(|piece| consumer.is_suspect(piece, &*common.tables));
        if !pieces.is_empty() {
            consumer.activity.delivered_ms = common.date();
        }

        let mut counts = Counts { messages: consumer.undelivered(), last_seq: stream.last_seq, ..Counts::default() };
        let Some(tally) = &mut consumer.tally else { return Ok(Selection { pieces, page, counts }) };
        tally.active = common.now;
        let first = pieces.first().and_then(|piece| tally.unacknowledged.get(&piece.run.first()));
        counts.first_delivery = first.map_or(0, |(_, last)| *last);
        // In later formats the worker's node acknowledges what it has sent, and gives back the rest.
        if tally.rules.acks == Acks::None && !common.has_jobs {
            let ranges = pieces.iter().map(|piece| (piece.run.first(), piece.run.last)).collect();
            self.ack(&pull.consumer, pull.worker, Verdict::Done, ranges, "")?;
        }
        Ok(Selection { pieces, page, counts })
    }

    /// Like [`Self::report`], for the worker's latest attempts.
    pub(crate) fn ack(
        &mut self,
        named: &ConsumerRef,
        worker: u64,
        verdict: Verdict,
        ranges: Vec<(u64, u64)>,
        error: &str,
    ) -> Result<(), Rejection> {
        self.report(named, Holder { worker, attempt: 0 }, verdict, ranges, error)
    }

    pub(crate) fn report(
        &mut self,
        named: &ConsumerRef,
        from: Holder,
        verdict: Verdict,
        mut ranges: Vec<(u64, u64)>,
        error: &str,
    ) -> Result<(), Rejection> {
        self.consumer(named)?;
        if verdict.is_final() {
            self.finish_exhausted(named, &ranges);
        }

        let error = Some(bounded_error(error)).filter(|error| !error.is_empty()).unwrap_or(NO_REASON);
        let (consumer, common) = self.consumer_mut(named)?;
        let mut done = Vec::new();
        let mut dead = Vec::new();
        if let Some(tally) = &mut consumer.tally {
            tally.active = common.now;
            if (tally.rules.acks, verdict) == (Acks::All, Verdict::Done) {
                ranges = tally.ranges_through(ranges.iter().map(|(_, last)| *last).max().unwrap_or(0));
            }
        }
        if verdict == Verdict::Done {
            consumer.activity.acknowledged_ms = common.date();
        }

        // Overlaps are skipped, so that one request cannot visit the same messages thousands of times.
        ranges.sort_unstable();
        let mut unvisited = 0;
        for &(first, last) in &ranges {
            let first = first.max(unvisited);
            unvisited = unvisited.max(last.saturating_add(1));
            for (seq, open) in consumer.open.between(first, last, &*common.tables) {
                // `Done` and `Dead` are final, and count even after the lease has ended. `Retry` and `Progress` count
                // only for the latest delivery, so that they cannot disturb the next worker.
                match verdict {
                    _ if open.deliveries == 0 => {}
                    Verdict::Done => {
                        consumer.close(seq, open, &mut *common.tables);
                        done.push(seq);
                    }
                    Verdict::Dead => dead.push(consumer.give_up(seq, open, true, error, &mut *common.tables)),
                    Verdict::Retry(delay) | Verdict::Postpone(delay) => {
                        match consumer.accept_retry(seq, open, from, common) {
                            true if is_excused(verdict, error, common) => {
                                consumer.postpone(seq, open, delay, error, common)
                            }
                            true => consumer.fail(seq, open, delay, error, common, &mut dead),
                            false => {}
                        }
                    }
                    Verdict::Progress => _ = consumer.renew(seq, open, from, common),
                }
            }
        }

        if verdict == Verdict::Done && consumer.progress.dead > 0 {
            self.withdraw_letters(named, &ranges, &done);
        }
        self.delete_jobs(named.stream_id, &done);
        self.move_to_dead_letters(named.stream_id, &named.name, &dead);
        Ok(())
    }

    pub(crate) fn release(&mut self, named: &ConsumerRef, worker: u64, failed: bool) -> Result<(), Rejection> {
        let (consumer, common) = self.consumer_mut(named)?;
        let (held, mut dead): (Vec<_>, _) = (consumer.open.held_by(worker).map(|(seq, _)| seq).collect(), Vec::new());
        if !failed {
            return self.take_back(named, worker, &held);
        }
        held.into_iter().for_each(|seq| consumer.lapse(seq, DISCONNECTED, common, &mut dead));
        self.move_to_dead_letters(named.stream_id, &named.name, &dead);
        Ok(())
    }

    /// Like [`Self::take_back`], unless the message has been delivered again since.
    pub(crate) fn undo(&mut self, named: &ConsumerRef, from: Holder, seq: u64) -> Result<(), Rejection> {
        let lease = self.consumer(named)?.open.leased.get(&seq);
        let is_latest = lease.is_some_and(|open| open.deliveries == from.attempt);
        if is_latest { self.take_back(named, from.worker, &[seq]) } else { Ok(()) }
    }

    /// Makes messages ready again, as if the worker had never got them.
    pub(crate) fn take_back(&mut self, named: &ConsumerRef, from: u64, seqs: &[u64]) -> Result<(), Rejection> {
        let (consumer, common) = self.consumer_mut(named)?;
        let has_newest = consumer.tally.as_ref().is_some_and(|tally| seqs.last() == Some(&tally.delivered.seq));
        for &seq in seqs.iter().rev() {
            if let Some(&open @ Open { phase: Phase::Leased { worker, .. }, .. }) = consumer.open.leased.get(&seq)
                && worker == from
                && !consumer.close_if_removed(seq, open, &mut *common.tables)
            {
                let unseen = Open { deliveries: open.deliveries.saturating_sub(1), phase: Phase::Ready };
                consumer.open.change(seq, open, unseen, &mut *common.tables);

                let Some(tally) = &mut consumer.tally else { continue };
                tally.take_back(seq, unseen.deliveries);
                if common.has_jobs {
                    tally.rewind(seq, unseen.deliveries, has_newest && consumer.lines.is_none());
                }
            }
        }
        Ok(())
    }

    /// Finds a consumer, and checks that the client's permissions were checked for all topics that it receives.
    pub(crate) fn consumer(&self, named: &ConsumerRef) -> Result<&Consumer, Rejection> {
        let stream = self.with_id(named.stream_id, &named.stream)?;
        let consumer =
            stream.consumers.get(&named.name).ok_or_else(|| Rejection::NoSuchConsumer(named.name.clone()))?;
        let topics = if consumer.config.filter.is_empty() { &stream.config.topics } else { &consumer.config.filter };
        if *topics != named.topics {
            let checked = parse_patterns(&named.topics)?;
            if !parse_patterns(topics)?.iter().all(|topic| checked.iter().any(|outer| covers(outer, topic))) {
                return Err(Rejection::other_filter(&named.name, topics));
            }
        }
        Ok(consumer)
    }

    pub(crate) fn consumer_mut(&mut self, named: &ConsumerRef) -> Result<(&mut Consumer, &mut Common), Rejection> {
        self.consumer(named)?;
        let (stream, common) = self.edit(named.stream_id);
        Ok((stream.consumers.get_mut(&named.name).expect("was looked up above"), common))
    }
}
