//! Lists the messages that a consumer has not finished.

use sinew_wire::stream::{JobInfo, JobPage, JobQuery, JobState, PAGE_BYTES, Rejection};

use crate::common::STEP;
use crate::consumer::Consumer;
use crate::index::Index;
use crate::open::{Open, Phase};
use crate::state::State;

/// The unfinished messages that one page looks at.
#[derive(Default)]
struct Candidates {
    found: Vec<(u64, Open)>,
    /// From this number on some may be missing.
    horizon: Option<u64>,
}

impl Candidates {
    /// Takes ascending numbers, each with its message if that is unfinished.
    fn add(&mut self, mut messages: impl Iterator<Item = (u64, Option<Open>)>) {
        self.found.extend(messages.by_ref().take(STEP).filter_map(|(seq, open)| Some((seq, open?))));
        self.horizon = messages.next().map(|(seq, _)| seq).into_iter().chain(self.horizon).min();
    }
}

impl State {
    /// One page of a consumer's unfinished messages.
    pub fn jobs(&self, query: &JobQuery) -> Result<JobPage, Rejection> {
        self.with_id_and_name(query.consumer.stream_id, &query.consumer.stream)?;

        let consumer = self.consumer(&query.consumer)?;
        let index = &self.streams[&query.consumer.stream_id].index;
        let Candidates { mut found, horizon } = self.candidates(consumer, index, query);
        found.retain(|(seq, _)| horizon.is_none_or(|end| *seq < end));
        found.sort_unstable_by_key(|(seq, _)| *seq);

        let mut page = JobPage { order: consumer.order(), jobs: Vec::new(), next: horizon };
        let mut bytes = 0;
        let jobs = found.into_iter().filter_map(|(seq, open)| self.describe(consumer, index, seq, open));
        for job in jobs.filter(|job| query.state.is_none_or(|state| state == job.state)) {
            if page.jobs.len() >= query.max as usize || bytes >= PAGE_BYTES {
                page.next = Some(job.seq);
                break;
            }
            bytes += 64 + job.topic.len() + job.error.as_ref().map_or(0, String::len);
            page.jobs.push(job);
        }
        Ok(page)
    }

    fn candidates(&self, consumer: &Consumer, index: &Index, query: &JobQuery) -> Candidates {
        let mut candidates = Candidates::default();
        candidates.add(consumer.open.leased.range(query.from..).map(|(seq, open)| (*seq, Some(*open))));
        if query.state == Some(JobState::Running) {
            return candidates;
        }

        let waiting = consumer.open.waiting_between(query.from, u64::MAX, STEP + 1, self.tables());
        let only_failed = query.state == Some(JobState::Retrying);
        candidates
            .add(waiting.into_iter().map(|(seq, open)| (seq, (!only_failed || open.deliveries > 0).then_some(open))));
        if only_failed || consumer.has_no_backlog() {
            return candidates;
        }

        let from = query.from.max(consumer.progress.next);
        candidates.add(index.from(from, self.tables()).flat_map(|run| {
            let until = self.common.due_time_of(&run);
            let phase = if until > self.common.now { Phase::Delayed { until } } else { Phase::Ready };
            let open = (consumer.wants(&run) && !consumer.is_aside(&run)).then_some(Open { deliveries: 0, phase });
            let first = if open.is_some() { run.first().max(from) } else { run.last };
            (first..=run.last).map(move |seq| (seq, open))
        }));
        candidates
    }

    fn describe(&self, consumer: &Consumer, index: &Index, seq: u64, open: Open) -> Option<JobInfo> {
        let tables = self.tables();
        let topic = consumer.message(seq, index, tables)?.label.topic.clone();
        let is_behind = || {
            consumer.lines.as_ref().is_some_and(|lines| {
                lines
                    .place_of(seq, tables)
                    .or_else(|| lines.end_for(&topic, tables))
                    .is_some_and(|place| !place.is_first())
            })
        };
        let state = match open.phase {
            Phase::Leased { .. } => JobState::Running,
            Phase::Blocked => JobState::Blocked,
            _ if open.deliveries > 0 => JobState::Retrying,
            Phase::Delayed { .. } => JobState::Delayed,
            Phase::Ready if is_behind() => JobState::Blocked,
            Phase::Ready => JobState::Waiting,
        };

        let mut job = JobInfo::new(seq, topic, state);
        job.attempts = open.deliveries;
        job.error = consumer.open.error(seq, open, tables);
        if let Phase::Leased { until, .. } | Phase::Delayed { until } = open.phase {
            job.due_ms = Some(self.common.calendar.date(until));
        }
        Some(job)
    }
}
