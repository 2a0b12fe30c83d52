//! Makes a damaged log usable again, at the cost of the damaged batches.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::directory::{Directory, log_name};
use crate::error::{Result, if_intact};
use crate::header::Label;
use crate::import::Import;
use crate::record::{self, Record, Scan};
use crate::segment::{LogFile, Segment};
use crate::state::State;
use crate::synced::Synced;
use crate::tables::Table;
use crate::vote::{Condition, Vote};

/// What a salvage keeps and loses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Salvage {
    /// The last batch that is kept.
    pub last: u64,
    /// The time of the newest batch after the state file, or 0.
    pub time: u64,
    /// Batches that are lost, in whole or in part. An end of `u64::MAX` means that it is unknown.
    pub lost: Vec<RangeInclusive<u64>>,
    /// Whether a part of the state's tables is lost in both copies. The log then needs [`salvage_with`].
    pub is_index_lost: bool,
}

/// Checks all files of a log that is not open. With a `vote`, it also replaces them by their intact parts.
///
/// Up to the state file, only the damaged records are lost. After it, the log ends before the first damaged batch,
/// because later batches would have a different effect without that one.
pub fn salvage(directory: &Directory, vote: Option<Vote>) -> Result<Salvage> {
    salvage_with(directory, State::read(directory)?, vote)
}

/// Like [`salvage`], with `state` in place of the state file. It must not be older, and its tables must be here.
pub fn salvage_with(directory: &Directory, state: State, vote: Option<Vote>) -> Result<Salvage> {
    let verify = |info: &_| Table::open(directory, state.label, *info, Arc::default())?.verify();
    let is_index_lost = if_intact(state.tables().iter().try_for_each(verify))?.is_none();

    let (label, mut next) = (state.label, state.index + 1);
    let mut import = Import::begin(directory, state)?;
    import.reuse_files(true, &[])?;
    let firsts = directory.log_files()?;
    let mut lost = Vec::new();
    while let Some((first, last)) = import.missing().map(RangeInclusive::into_inner) {
        let last = firsts.iter().find(|other| **other > first).map_or(last, |other| last.min(other - 1));
        let mut records = intact_records(directory, first)?;
        records.retain(|record| (first..=last).contains(&record.index));
        let segment = if_intact(Segment::open(directory, label, first))?;
        lost.extend(losses(segment, &records, first..=last));
        import.add(&records, last)?;
    }
    let (mut tail, mut time) = (Vec::new(), 0);
    for &first in &firsts[firsts.partition_point(|first| *first < next)..] {
        if first != next {
            break;
        }
        let mut records = intact_records(directory, first)?;
        records.truncate(records.iter().zip(first..).take_while(|(record, index)| record.index == *index).count());
        time = records.iter().map(|record| record.time).fold(time, u64::max);
        next += records.len() as u64;
        let sealed = if_intact(Segment::open(directory, label, first).and_then(|segment| segment.verify()))?;
        if sealed.is_some() && tail.is_empty() && !records.is_empty() {
            import.keep(first, next - 1);
        } else {
            tail.append(&mut records);
        }
    }
    let written = firsts.last().map_or(Ok(0), |first| last_written(directory, label, *first))?;
    let backup = if_intact(Vote::read(directory))?.filter(|own| own.condition == Condition::Backup && own.replica == 0);
    let synced = Synced::read(directory)?.map_or(0, |synced| synced.end.index);
    let written = written.max(synced).max(backup.map_or(0, |backup| backup.voted_for));
    lost.extend((next <= written).then_some(next..=written));
    if let Some(vote) = vote {
        import.commit_with(vote, &tail)?;
    }
    Ok(Salvage { last: next - 1, time, lost, is_index_lost })
}

/// The batches up to `through` that neither damage nor compaction has touched, ascending and one file at a time.
pub fn whole_batches(directory: &Directory, through: u64) -> Result<impl Iterator<Item = Result<Vec<Record>>>> {
    let mut next = 1;
    Ok(directory.log_files()?.into_iter().map(move |first| {
        let mut records = intact_records(directory, first)?;
        // A batch starts with the head of an item, which compaction never keeps.
        records.retain(|record| record.base == 0 && (next..=through).contains(&record.index));
        next = records.last().map_or(next, |record| record.index + 1);
        Ok(records)
    }))
}

fn scan(directory: &Directory, first: u64) -> Result<Scan> {
    let bytes = if_intact(directory.open(&log_name(first)).and_then(|file| file.read_all()))?;
    Ok(Scan::new(&bytes.unwrap_or_default()))
}

fn intact_records(directory: &Directory, first: u64) -> Result<Vec<Record>> {
    let scan = scan(directory, first)?;
    Ok(record::batches(&scan.prefix).chain(record::batches(&scan.rest)).map(|found| found.record.clone()).collect())
}

/// The last index that the active file shows to have existed, not counting a torn write.
fn last_written(directory: &Directory, label: Label, first: u64) -> Result<u64> {
    let scan = scan(directory, first)?;
    if scan.prefix.is_empty() && if_intact(LogFile::open(directory, label, first))?.is_none() {
        return Ok(u64::MAX);
    }
    let last = if scan.is_damaged() { scan.rest.last() } else { scan.prefix.last() };
    Ok(last.map_or_else(|| first.saturating_sub(1), |found| found.record.index))
}

/// The batches of a file that are not among `records`. Without the file's index, deleted batches count as well.
fn losses(segment: Option<Segment>, records: &[Record], range: RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
    if let Some(slots) = segment.and_then(|segment| segment.slots().ok()) {
        let absent = slots.iter().filter(|slot| records.binary_search_by_key(&slot.extent, Record::extent).is_err());
        let absent: Vec<u64> = absent.map(|slot| slot.extent.index).collect();
        return absent.chunk_by(|a, b| b - a <= 1).map(|run| run[0]..=run[run.len() - 1]).collect();
    }
    let starts = [*range.start()].into_iter().chain(records.iter().map(|record| record.index + 1));
    let ends = records.iter().map(|record| record.index - 1).chain([*range.end()]);
    starts.zip(ends).map(|(start, end)| start..=end).filter(|gap| !gap.is_empty()).collect()
}
