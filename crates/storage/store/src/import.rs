//! Replaces the contents of a directory atomically: for a new log, a copy from another replica, or a salvage.
//!
//! New files are staged beside the old ones. Writing the file `install`, which lists the log files of the result,
//! commits the change. After a crash, [`finish`] completes or discards it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Buf;

use crate::directory::{Directory, TEMPORARY, log_name};
use crate::error::{Result, if_intact};
use crate::header::{self, Magic};
use crate::record::Record;
use crate::segment::{Builder, Segment};
use crate::state::State;
use crate::synced::{self, End};
use crate::tables::{self, TableInfo};
use crate::vote::{self, Vote};

const STAGED: &str = ".new";
const PLAN: &str = "install";
const MAGIC: Magic = b"SINEWINS";

/// A replacement in progress. The log must not be open. Dropping it leaves the old contents in effect.
#[derive(Debug)]
pub struct Import {
    directory: Directory,
    state: State,
    /// The first and last index of each sealed file of the result.
    files: BTreeMap<u64, u64>,
    building: Option<(u64, Builder)>,
    /// The first index that is not covered yet.
    next: u64,
}

impl Import {
    /// Starts a replacement that will have this state.
    pub fn begin(directory: &Directory, state: State) -> Result<Self> {
        finish(directory)?;
        Ok(Self { directory: directory.clone(), state, files: BTreeMap::new(), building: None, next: 1 })
    }

    /// Keeps the committed files that are already here, so that they need not be copied. They must be of the same
    /// generation. With `verify`, each is read completely first. Files with a batch in one of the inclusive ranges
    /// `except` are not kept.
    pub fn reuse_files(&mut self, verify: bool, except: &[(u64, u64)]) -> Result<()> {
        let Some(own) = if_intact(State::read(&self.directory))? else { return Ok(()) };
        let mut covered = 0;
        for first in self.directory.log_files()? {
            let Some(segment) = if_intact(Segment::open(&self.directory, self.state.label, first))? else { continue };
            // A file that was compacted for a later state lacks bytes that the new state refers to.
            let complete = !segment.trailer.compacted || own.index <= self.state.index;
            let usable = complete && first > covered && segment.trailer.last <= own.index.min(self.state.index);
            let is_excepted = except.iter().any(|&(from, to)| from <= segment.trailer.last && first <= to);
            if usable && !is_excepted && (!verify || if_intact(segment.verify())?.is_some()) {
                covered = segment.trailer.last;
                self.keep(first, covered);
            }
        }
        Ok(())
    }

    pub(crate) fn keep(&mut self, first: u64, last: u64) {
        self.files.insert(first, last);
        while let Some(last) = self.files.get(&self.next) {
            self.next = last + 1;
        }
    }

    /// The next range of batches to [`add`](Self::add).
    pub fn missing(&self) -> Option<RangeInclusive<u64>> {
        let last = self.files.range(self.next..).next().map_or(self.state.index, |(first, _)| first - 1);
        (self.next <= last).then_some(self.next..=last)
    }

    /// Adds what is left of the batches from the start of the missing range up to `through`.
    pub fn add(&mut self, records: &[Record], through: u64) -> Result<()> {
        let (first, mut builder) = match self.building.take() {
            Some(building) => building,
            None => (self.next, Builder::new(&self.directory, self.state.label, self.next, STAGED)?),
        };
        records.iter().try_for_each(|record| builder.push(record))?;
        self.next = through + 1;
        if self.missing().is_none() || builder.size() >= self.directory.file_bytes {
            builder.seal(through)?;
            self.keep(first, through);
        } else {
            self.building = Some((first, builder));
        }
        Ok(())
    }

    /// Adds a part of one of the state's tables, from `Export::table_part`.
    pub fn add_table_part(&self, table: TableInfo, offset: u64, bytes: &[u8]) -> Result<()> {
        for name in tables::names(table.number).map(|name| name + STAGED) {
            let file = if offset == 0 { self.directory.create(&name)? } else { self.directory.open(&name)? };
            file.write(offset, bytes)?;
            file.sync()?;
        }
        Ok(())
    }

    /// Puts the new contents into effect. No batch may be missing, and the state's tables must be here or added.
    pub fn commit(self, vote: Vote) -> Result<()> {
        self.commit_with(vote, &[])
    }

    /// Commits with `tail` in the active file.
    pub(crate) fn commit_with(self, vote: Vote, tail: &[Record]) -> Result<()> {
        assert!(self.missing().is_none(), "the caller adds all missing batches first");
        let Self { directory, state, files, next, .. } = self;
        let mut active = Builder::new(&directory, state.label, next, STAGED)?;
        tail.iter().try_for_each(|record| active.push(record))?;
        active.flush()?;
        state.write(&directory, STAGED)?;
        directory.replace(&format!("{}{STAGED}", vote::NAME), &vote.file())?;
        let end = End { index: next - 1 + tail.len() as u64, term: 0 };
        directory.replace(&format!("{}{STAGED}", synced::NAME), &synced::encode(&vote, end))?;
        let firsts: Vec<u64> = files.into_keys().chain([next]).collect();
        directory.replace(PLAN, &header::encode_file(MAGIC, state.label, &firsts, &[]))?;
        finish(&directory)
    }
}

/// Completes a committed replacement, and removes all unfinished files.
pub(crate) fn finish(directory: &Directory) -> Result<()> {
    // After a crash, the names that are visible may not be durable yet.
    directory.sync()?;
    if let Some(plan) = if_intact(directory.open(PLAN))? {
        let (_, [], list) = header::decode_file(MAGIC, &plan.read_all()?, &plan)?;
        let kept: Vec<u64> = list.chunks_exact(8).map(|mut first| first.get_u64_le()).collect();
        for first in directory.log_files()?.into_iter().filter(|first| kept.binary_search(first).is_err()) {
            directory.remove(&log_name(first))?;
        }
        for staged in directory.list()? {
            if let Some(name) = staged.strip_suffix(STAGED) {
                directory.rename(&staged, name)?;
            }
        }
        directory.sync()?;
        directory.remove(PLAN)?;
        directory.sync()?;
    }
    let unfinished = |name: &&String| name.ends_with(STAGED) || name.ends_with(TEMPORARY);
    directory.list()?.iter().filter(unfinished).try_for_each(|name| directory.remove(name))
}
