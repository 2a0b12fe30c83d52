//! What workers need in order to work off a backlog that has filled the disks.

use std::collections::BTreeSet;

use sinew_wire::cause::is_due_to_full_disks;
use sinew_wire::stream::{Operation, Retention, Schedule, StreamKind, Transaction, Verdict};

use crate::common::Common;
use crate::consumer::Consumer;
use crate::item::Item;
use crate::open::{Open, Phase};
use crate::state::State;

/// The least delay of a job whose attempt is not counted. Its backoff does not grow, and the first pause is 0.
const RETRY_MS: u64 = 5_000;

/// About what a message takes in the index. Many empty messages must not count as smaller than one job.
const MESSAGE_OVERHEAD: u64 = 64;

/// Whether an attempt has failed because the store refused one of its writes.
pub(crate) fn is_excused(verdict: Verdict, error: &str, common: &Common) -> bool {
    if common.has_codes {
        return matches!(verdict, Verdict::Postpone(_));
    }
    common.excuses_outages && is_due_to_full_disks(error)
}

/// The verdict of a worker that has failed because the store refused one of its writes, with its delay.
fn excusable(operation: &mut Operation) -> Option<(&mut Verdict, Option<u64>)> {
    let (Operation::Fail { verdict, error, .. } | Operation::Report { verdict, error, .. }) = operation else {
        return None;
    };
    let Verdict::Retry(delay) = *verdict else { return None };
    is_due_to_full_disks(error).then_some((verdict, delay))
}

impl Item {
    /// Gives the code to the failures that are due to full disks, if `has_codes` says that the log's format has it.
    pub fn excuse_full_disks(&mut self, has_codes: impl Fn() -> bool) {
        let excuse = |operation| {
            if let Some((verdict, delay)) = excusable(operation).filter(|_| has_codes()) {
                *verdict = Verdict::Postpone(delay);
            }
        };
        match self {
            Self::Write { operation, .. } | Self::Unnumbered(_, operation) => excuse(operation),
            Self::Series { series, .. } => series.writes.iter_mut().for_each(|(operation, _)| excuse(operation)),
            _ => {}
        }
    }
}

impl Consumer {
    /// Like [`Consumer::fail`], but the attempt is not counted.
    pub(crate) fn postpone(&mut self, seq: u64, open: Open, delay: Option<u64>, error: &str, common: &mut Common) {
        let tables = &mut *common.tables;
        if self.close_if_removed(seq, open, tables) {
            return;
        }

        let until = common.now.saturating_add(delay.unwrap_or(0).max(RETRY_MS));
        let postponed = Open { deliveries: open.deliveries.saturating_sub(1), phase: Phase::Delayed { until } };

        // An error is read and removed only for a message that has used an attempt.
        self.open.forget_error(seq, open, tables);
        if postponed.has_failed() {
            self.open.set_error(seq, error, tables);
        }
        self.open.change(seq, open, postponed, tables);
    }
}

impl State {
    /// Whether a write leaves no more in the store than before, although it carries data. Full disks then accept it.
    pub fn needs_no_space(&self, operation: &Operation, entries: &[u8]) -> bool {
        match operation {
            Operation::Commit(transaction) => {
                let written = entries.len() as u64 + transaction.parts.len() as u64 * MESSAGE_OVERHEAD;
                !transaction.finishes.is_empty() && self.freed_by(transaction) > written
            }
            Operation::Schedule { stream, name, schedule: Some(new) } => {
                let old = self.named(stream).ok().and_then(|stream| self.find_schedule(stream.id, name));
                old.is_some_and(|(_, row)| Schedule { first_ms: new.first_ms, ..row.schedule } == **new)
            }
            _ => false,
        }
    }

    /// The size of the jobs that a transaction finishes, and of the values that it replaces.
    fn freed_by(&self, transaction: &Transaction) -> u64 {
        let jobs: BTreeSet<_> = transaction.finishes.iter().map(|(named, seq)| (named.stream_id, *seq)).collect();
        let finished = jobs.into_iter().filter_map(|(stream_id, seq)| self.size_of_job(stream_id, seq));

        let topics: BTreeSet<_> = transaction.parts.iter().map(|part| part.append.topic.as_str()).collect();
        let replaced =
            topics.into_iter().filter_map(|topic| self.storing(topic).ok()?.replaced_on(topic, self.tables()));
        finished.chain(replaced.map(|(_, bytes)| bytes)).map(|bytes| bytes + MESSAGE_OVERHEAD).sum()
    }

    /// `None` if the message is gone, or would stay in its stream after it is finished.
    fn size_of_job(&self, stream_id: u64, seq: u64) -> Option<u64> {
        let stream = self.streams.get(&stream_id)?;
        let is_removed = match stream.retention() {
            Retention::Limits => stream.config.kind == StreamKind::Queue,
            Retention::Interest => stream.consumers.len() == 1,
            Retention::WorkQueue => true,
        };

        let job = stream.index.get(seq, self.tables()).filter(|_| is_removed)?;
        Some(job.part(seq, seq).span.bytes())
    }
}
