//! Makes new tables from the log files, when a part of the old ones is lost in both copies.
//!
//! Nothing takes effect here. The new tables count only once a state file names them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use sinew_store::{Directory, Keeper, Kind, Record, State, whole_batches};
use sinew_stream::{FormatError, MemoryTables, Refill, State as Streams, UNBOUNDED_FORMAT};

use super::applied::flush_bytes;
use super::checkpoint::Summary;
use super::members::Members;
use crate::error::{LogError, Result};
use crate::machine::Batch;
use crate::status::{IndexRecovery, RefilledStream};
use crate::tables::Failure;

/// The most streams in the report, which has to fit into one reply.
const MAX_REPORTED: usize = 1_000;

/// Returns the state after batch `last`, to take the place of `saved`.
pub(super) fn rebuild(directory: &Directory, saved: &State, last: u64, clock: u64) -> Result<(State, IndexRecovery)> {
    let (summary, snapshot) = Summary::decode(saved)?;
    let snapshot = snapshot.unwrap_or_default();
    let expected = Streams::restore(&snapshot, Box::new(MemoryTables::default()), &mut || {}).map_err(unreadable)?;
    let Survey { summary, unbroken_from, first_formats } = Survey::of(directory, summary, last)?;

    for format in first_formats.rev().filter(|_| unbroken_from == 1) {
        let mut attempt = Attempt::new(directory, saved, &summary)?;
        if let Some(streams) = attempt.replay(format, &expected)? {
            return Ok((attempt.finish(&streams)?, IndexRecovery::Rebuilt));
        }
    }

    let mut attempt = Attempt::new(directory, saved, &summary)?;
    let streams = attempt.refill(&snapshot, unbroken_from, clock)?;
    Ok((attempt.finish(&streams)?, IndexRecovery::Refilled(compare(&expected, &streams))))
}

fn unreadable(error: FormatError) -> LogError {
    LogError::Refused(error.to_string())
}

fn compare(before: &Streams, after: &Streams) -> Vec<RefilledStream> {
    let had: BTreeMap<_, _> = before.streams().map(|info| (info.id, info.messages)).collect();
    let rows = after.streams().map(|info| RefilledStream {
        had: had.get(&info.id).copied().unwrap_or(0),
        has: info.messages,
        name: info.config.name,
    });

    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| Reverse(row.had.saturating_sub(row.has)));
    rows.truncate(MAX_REPORTED);
    rows
}

/// What is left of the log.
struct Survey {
    /// As of its last batch.
    summary: Summary,
    /// No batch is missing from this one on.
    unbroken_from: u64,
    /// The formats that it may have started in. Only its first state file said so.
    first_formats: RangeInclusive<u8>,
}

impl Survey {
    fn of(directory: &Directory, mut summary: Summary, last: u64) -> Result<Self> {
        let mut unbroken = 1..1;
        let mut first_members = None;
        let format = summary.members.format;
        let saved = summary.index;
        for records in whole_batches(directory, last)? {
            for record in records? {
                if record.index != unbroken.end {
                    unbroken.start = record.index;
                }
                unbroken.end = record.index + 1;

                if record.index > saved {
                    summary.apply(&record)?;
                } else if record.kind == Kind::Members && first_members.is_none() {
                    first_members = Some(Members::decode(&record.data)?);
                }
            }
        }

        let oldest = UNBOUNDED_FORMAT - 1;
        Ok(Self {
            summary,
            unbroken_from: if unbroken.end > last { unbroken.start } else { last + 1 },
            first_formats: first_members.map_or(format..=format, |members| oldest..=members.format.max(oldest)),
        })
    }
}

/// One pass through the log, with tables of its own.
struct Attempt<'a> {
    directory: &'a Directory,
    saved: &'a State,
    summary: &'a Summary,
    keeper: Keeper,
    failure: Failure,
}

impl<'a> Attempt<'a> {
    fn new(directory: &'a Directory, saved: &'a State, summary: &'a Summary) -> Result<Self> {
        let keeper = Keeper::beside(directory, saved.label, saved.tables())?;
        Ok(Self { directory, saved, summary, keeper, failure: Failure::default() })
    }

    fn tables(&self) -> Box<dyn sinew_stream::Tables> {
        self.failure.watch(Arc::clone(self.keeper.tables()))
    }

    /// Applies the log from its start. `None` if that does not lead to the state file: the log has started in another
    /// format, or a forced recovery has changed the state outside of it.
    fn replay(&mut self, mut format: u8, expected: &Streams) -> Result<Option<Streams>> {
        let mut streams = Streams::new(self.tables());
        if format >= UNBOUNDED_FORMAT {
            streams.switch_format(format);
        }

        let saved = self.saved.index;
        let matches = self.all_batches(|record| {
            if let Some(Batch { index, time, data }) = Batch::of(record) {
                streams.apply(index, time, &data).map_err(unreadable)?;
            } else if record.kind == Kind::Members {
                let members = Members::decode(&record.data)?;
                if members.format > format {
                    format = members.format;
                    streams.switch_format(format);
                }
            }
            Ok(record.index != saved || streams.has_totals_of(expected))
        })?;
        Ok(matches.then_some(streams))
    }

    fn refill(&mut self, snapshot: &[u8], unbroken_from: u64, clock: u64) -> Result<Streams> {
        let mut streams = Streams::restore(snapshot, self.tables(), &mut || {}).map_err(unreadable)?;
        streams.switch_format(self.summary.members.format);

        let mut refill = Refill::new(streams, self.saved.index, unbroken_from, clock);
        let mut next = 1;
        self.all_batches(|record| {
            if record.index != next {
                refill.skip_gap();
            }
            next = record.index + 1;

            if let Some(Batch { index, time, data }) = Batch::of(record) {
                refill.add(index, time, &data).map_err(unreadable)?;
            }
            Ok(true)
        })?;
        Ok(refill.finish())
    }

    /// Returns false as soon as `apply` does.
    fn all_batches(&mut self, mut apply: impl FnMut(&Record) -> Result<bool>) -> Result<bool> {
        for records in whole_batches(self.directory, self.summary.index)? {
            for record in records? {
                let goes_on = apply(&record)?;
                self.failure.check()?;
                if !goes_on {
                    return Ok(false);
                } else if self.keeper.tables().changed_bytes() >= flush_bytes(self.directory) {
                    self.flush()?;
                }
            }
        }
        Ok(true)
    }

    fn flush(&mut self) -> Result<()> {
        self.keeper.tables().freeze();
        self.keeper.flush(&mut |_| {})?;
        while self.keeper.merge()? {}
        Ok(())
    }

    fn finish(mut self, streams: &Streams) -> Result<State> {
        self.flush()?;
        let data = self.summary.encode(&streams.snapshot());
        Ok(State {
            label: self.saved.label,
            index: self.summary.index,
            data,
            tables: Some(self.keeper.tables().infos()),
        })
    }
}
