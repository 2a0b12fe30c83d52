//! Reads from the files of an open log.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::directory::Directory;
use crate::error::{Result, StoreError, if_intact};
use crate::header::{self, Label};
use crate::record::{BLOCK, Extent, Record};
use crate::segment::{self, CHUNK, LogFile, Segment, Slot};
use crate::state::State;
use crate::tables::{TableInfo, Tables};
use crate::window::Window;

/// The most sealed files whose slots stay in memory. The file loaded first is dropped first.
const CACHED_INDEXES: usize = 1_024;
/// One slot is kept for this many of [`Directory::cache_bytes`].
const CACHE_BYTES_PER_SLOT: usize = 64;

/// The log files. Together they cover every batch from 1, without gaps.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) sealed: Vec<Arc<Segment>>,
    pub(crate) active: LogFile,
    /// The slots of the active file.
    pub(crate) slots: Vec<Slot>,
}

/// The reading side of an open log.
#[derive(Debug)]
pub struct Store {
    pub(crate) directory: Directory,
    pub(crate) label: Label,
    /// Never held during I/O.
    pub(crate) files: Mutex<Files>,
    /// The cached slots of sealed files, each with the number of its file's first batch. Locked before `files`, and
    /// held while a sealed file is replaced or truncated.
    pub(crate) indexes: Mutex<VecDeque<(u64, Vec<Slot>)>>,
    /// Held while the state file is read or written.
    pub(crate) saved: Mutex<Saved>,
}

/// What the state file includes.
#[derive(Debug)]
pub(crate) struct Saved {
    /// The last batch.
    index: u64,
    /// As of that batch. Holding them keeps their files.
    tables: Arc<Tables>,
    names_tables: bool,
    /// Those of failed writes, which one copy of the file may name all the same.
    in_doubt: Vec<Tables>,
}

impl Saved {
    pub(crate) fn new(state: &State, tables: Tables) -> Self {
        Self {
            index: state.index,
            tables: Arc::new(tables),
            names_tables: state.tables.is_some(),
            in_doubt: Vec::new(),
        }
    }

    fn replace(&mut self, directory: &Directory, state: &State, tables: Tables) -> Result<()> {
        let written = state.write(directory, "");
        match written {
            Ok(()) => *self = Self::new(state, tables),
            Err(_) => self.in_doubt.push(tables),
        }
        written
    }
}

/// Neighbouring extents of one record, which are read together.
struct Span {
    file: LogFile,
    slot: Slot,
    extent: Extent,
    count: usize,
}

impl Span {
    fn extend(&mut self, next: Extent) -> bool {
        let near = (self.extent.offset..=self.extent.end().saturating_add(BLOCK as u32)).contains(&next.offset);
        let fits = near && next.index == self.extent.index && next.end() <= self.slot.extent.end();
        if fits {
            self.extent.len = self.extent.len.max(next.end() - self.extent.offset);
            self.count += 1;
        }
        fits
    }
}

impl Store {
    /// The directory of the files.
    pub const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The bytes of each extent. Fails with [`StoreError::Removed`] if one of them is no longer stored.
    pub fn read(&self, extents: &[Extent]) -> Result<Vec<Bytes>> {
        let mut spans: Vec<Span> = Vec::new();
        for &extent in extents {
            if !spans.last_mut().is_some_and(|span| span.extend(extent)) {
                spans.push(self.locate(extent)?);
            }
        }
        // The kernel's readahead covers small batches, but not scattered parts of large ones.
        for Span { file, slot, extent, .. } in spans.iter().skip(1).filter(|span| span.slot.extent.len > BLOCK as u32) {
            let position = slot.data_position() + u64::from(extent.offset - slot.extent.offset);
            file.handle.file.prefetch(slot.position, slot.data_position() - slot.position);
            file.handle.file.prefetch(position.saturating_sub(BLOCK as u64), u64::from(extent.len) + 2 * BLOCK as u64);
        }
        let mut parts = Vec::with_capacity(extents.len());
        for span in spans {
            let (bytes, base) = (span.file.part(span.slot, span.extent)?, span.extent.offset);
            let cut = |extent: &Extent| bytes.slice((extent.offset - base) as usize..(extent.end() - base) as usize);
            parts.extend(extents[parts.len()..][..span.count].iter().map(cut));
        }
        Ok(parts)
    }

    fn locate(&self, extent: Extent) -> Result<Span> {
        self.with_index(extent.index, |file, slots, _| {
            let after = slots.partition_point(|slot| slot.extent <= Extent { len: u32::MAX, ..extent });
            let slot = *slots[..after].last()?;
            let covers = slot.extent.index == extent.index && extent.end() <= slot.extent.end();
            covers.then(|| Span { file: file.clone(), slot, extent, count: 1 })
        })
    }

    /// Complete batches from the start of `range`: at least one, and about `max_bytes` at most.
    pub fn batches(&self, range: RangeInclusive<u64>, max_bytes: u64) -> Result<Vec<Record>> {
        let (file, slots) = self.with_index(*range.start(), |file, slots, compacted| {
            let slots = segment::select(slots, &range, max_bytes);
            (!compacted && !slots.is_empty()).then(|| (file.clone(), slots.to_vec()))
        })?;
        file.records(&slots)
    }

    /// Calls `find` with the file that covers `index`, its slots, and whether it is compacted.
    fn with_index<T>(&self, index: u64, find: impl FnOnce(&LogFile, &[Slot], bool) -> Option<T>) -> Result<T> {
        let mut indexes = self.indexes.lock();
        let files = self.files.lock();
        let Some(segment) = covering(&files.sealed, index).cloned() else {
            return find(&files.active, &files.slots, false).ok_or(StoreError::Removed);
        };
        drop(files);
        let cached = indexes.iter().position(|(first, _)| *first == segment.file.first);
        if cached.is_none() {
            indexes.push_front((segment.file.first, segment.slots()?));
            let mut slots: usize = indexes.iter().map(|(_, slots)| slots.len()).sum();
            let max_slots = self.directory.cache_bytes / CACHE_BYTES_PER_SLOT;
            while indexes.len() > CACHED_INDEXES || (indexes.len() > 1 && slots > max_slots) {
                slots -= indexes.pop_back().map_or(0, |(_, slots)| slots.len());
            }
        }
        find(&segment.file, &indexes[cached.unwrap_or(0)].1, segment.trailer.compacted).ok_or(StoreError::Removed)
    }

    /// The number of the first batch after the last compacted file.
    pub fn first_complete(&self) -> u64 {
        let files = self.files.lock();
        files.sealed.iter().rfind(|segment| segment.trailer.compacted).map_or(1, |segment| segment.trailer.last + 1)
    }

    /// For each sealed file, oldest first: the number of its last batch, and its size in bytes.
    pub fn sealed(&self) -> Vec<(u64, u64)> {
        self.files.lock().sealed.iter().map(|segment| (segment.trailer.last, segment.size)).collect()
    }

    /// The size of the log files, without preallocated space.
    pub fn bytes(&self) -> u64 {
        let files = self.files.lock();
        let active = files.slots.last().map_or(0, |slot| slot.data_position() + u64::from(slot.extent.len));
        active + files.sealed.iter().map(|segment| segment.size).sum::<u64>()
    }

    /// Checks every checksum of the sealed file that covers batch `index`, and returns the `index` for the next call:
    /// the first batch of the next file. If `index` is beyond `state_index`, checks nothing and returns 1, so that the
    /// caller starts again at the first file.
    pub fn verify(&self, index: u64) -> Result<u64> {
        let Some(segment) = covering(&self.sealed_through(self.state_index()), index).cloned() else { return Ok(1) };
        segment.verify().map(|()| segment.trailer.last + 1)
    }

    /// Checks every checksum of the newest file, up to its last synced batch.
    pub fn verify_active(&self) -> Result<()> {
        // A truncation meanwhile looks like damage. The lock excludes one, but also holds up readers.
        self.read_active().or_else(|_| {
            let _no_truncation = self.indexes.lock();
            self.read_active()
        })
    }

    fn read_active(&self) -> Result<()> {
        let files = self.files.lock();
        let file = files.active.clone();
        let last = files.slots.last().map_or(0, |slot| slot.position);
        drop(files);

        let head = file.handle.read(0, header::LEN)?;
        header::decode(segment::MAGIC, &head, &file.handle)?;

        // Not by the slots, because a start also needs the marks between them.
        let mut window = Window::new(&file)?;
        let mut position = header::LEN as u64;
        while position <= last {
            let Some(found) = window.record(position)? else {
                return Err(file.handle.damaged(format!("checksum mismatch in the record at byte {position}")));
            };
            position = found.end;
        }
        Ok(())
    }

    /// The last batch that the state file includes.
    pub fn state_index(&self) -> u64 {
        self.saved.lock().index
    }

    /// The tables as of [`Store::state_index`].
    pub fn saved_tables(&self) -> Arc<Tables> {
        Arc::clone(&self.saved.lock().tables)
    }

    /// Whether a sealed file ends with this batch.
    pub fn ends_file(&self, index: u64) -> bool {
        covering(&self.files.lock().sealed, index).is_some_and(|segment| segment.trailer.last == index)
    }

    /// Replaces the state file. `index` is the last batch that `data` includes. That batch must be committed, and must
    /// be the last batch of a sealed file. `tables` is the result of [`Tables::written`] after that batch.
    pub fn write_state_with_tables(&self, index: u64, data: Bytes, tables: Tables) -> Result<()> {
        self.save(&State { label: self.label, index, data, tables: Some(tables.infos()) }, tables)
    }

    /// Like [`Store::write_state_with_tables`], but in format 1: `data` includes the contents of the tables, whose
    /// files the next start removes.
    pub fn write_state(&self, index: u64, data: Bytes, tables: Tables) -> Result<()> {
        self.save(&State { label: self.label, index, data, tables: None }, tables)
    }

    fn save(&self, state: &State, tables: Tables) -> Result<()> {
        self.saved.lock().replace(&self.directory, state, tables)
    }

    /// If the state file is that of batch `index`, makes it name `tables`, which must have the contents of that moment.
    /// So a merge frees space without waiting for further batches. Returns whether anything has changed.
    pub fn save_merged(&self, index: u64, tables: Tables) -> Result<bool> {
        let mut saved = self.saved.lock();
        if saved.index != index || !saved.in_doubt.is_empty() || saved.tables.infos() == tables.infos() {
            return Ok(false);
        } else if !saved.names_tables {
            saved.tables = Arc::new(tables);
            return Ok(true);
        }

        // The next checkpoint replaces a file that was damaged or set back meanwhile.
        let Some(state) = if_intact(State::read(&self.directory))?.filter(|state| state.index == index) else {
            return Ok(false);
        };
        saved.replace(&self.directory, &State { tables: Some(tables.infos()), ..state }, tables).map(|()| true)
    }

    /// Sets [`Store::saved_tables`] to those that a state file of format 1 was loaded into.
    pub fn loaded_into(&self, tables: Tables) {
        self.saved.lock().tables = Arc::new(tables);
    }

    /// The saved state, and the sealed log files whose batches it includes.
    pub fn export(&self) -> Result<Export> {
        let saved = self.saved.lock();
        let (state, tables) = (State::read(&self.directory)?, Arc::clone(&saved.tables));
        Ok(Export { segments: self.sealed_through(state.index), state, tables, index: Mutex::default() })
    }

    /// Holds on to committed batches. Fails with [`StoreError::Removed`] unless all are stored and complete.
    pub fn tail(&self, range: RangeInclusive<u64>) -> Result<Tail> {
        let mut parts = VecDeque::new();
        let (mut next, last) = range.into_inner();
        while next <= last {
            next = self.with_index(next, |file, slots, compacted| {
                let slots = segment::select(slots, &(next..=last), CHUNK);
                let through = slots.last().filter(|_| !compacted)?.extent.index;
                parts.push_back((file.clone(), slots.to_vec()));
                Some(through + 1)
            })?;
        }
        Ok(Tail(parts))
    }

    pub(crate) fn sealed_through(&self, index: u64) -> Vec<Arc<Segment>> {
        self.files.lock().sealed.iter().take_while(|segment| segment.trailer.last <= index).cloned().collect()
    }
}

fn covering(segments: &[Arc<Segment>], index: u64) -> Option<&Arc<Segment>> {
    segments.get(segments.partition_point(|segment| segment.trailer.last < index))
}

/// A consistent view for another replica to copy. It keeps its files open, so compaction does not affect it.
#[derive(Debug)]
pub struct Export {
    /// The state.
    pub state: State,
    segments: Vec<Arc<Segment>>,
    tables: Arc<Tables>,
    /// A cache for the file that was read last: the number of its first batch, and its slots. The initial number 0
    /// matches no file, because batches start at 1.
    index: Mutex<(u64, Vec<Slot>)>,
}

impl Export {
    /// The first few megabytes of one of the state's tables from `offset` on, which is 0 or the end of an earlier part.
    pub fn table_part(&self, table: TableInfo, offset: u64) -> Result<Bytes> {
        self.tables.files().iter().find(|file| file.info == table).ok_or(StoreError::Removed)?.part(offset)
    }

    /// Reads the first few megabytes of the records in `range`. Also returns the number of the last batch that this
    /// read covers.
    pub fn records(&self, range: RangeInclusive<u64>) -> Result<(Vec<Record>, u64)> {
        let segment = covering(&self.segments, *range.start()).ok_or(StoreError::Removed)?;
        let mut index = self.index.lock();
        if index.0 != segment.file.first {
            *index = (segment.file.first, segment.slots()?);
        }
        let records = segment.file.records(segment::select(&index.1, &range, CHUNK))?;
        let through = records.last().map_or(segment.trailer.last, |record| record.index);
        Ok((records, through.min(*range.end())))
    }
}

/// Yields the batches that follow an [`Export`], a few megabytes at a time. It keeps its files open too.
#[derive(Debug)]
pub struct Tail(VecDeque<(LogFile, Vec<Slot>)>);

impl Iterator for Tail {
    type Item = Result<Vec<Record>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.pop_front().map(|(file, slots)| file.records(&slots))
    }
}
