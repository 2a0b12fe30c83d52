//! Appends to the log.

use std::sync::Arc;

use bytes::Bytes;

use crate::directory::{Handle, log_name};
use crate::error::{Result, StoreError};
use crate::header;
use crate::record::{Kind, Progress, Record};
use crate::segment::{self, LogFile, Slot, Trailer};
use crate::store::Store;
use crate::synced::{self, End};
use crate::vote::Vote;

/// Changes that become durable together. Without records, it confirms the records written before.
#[derive(Debug, Clone, Default)]
pub struct Write {
    /// A new term, and the replica voted for in it. It is written before the records.
    pub vote: Option<(u64, u64)>,
    /// Consecutive batches. They replace all stored batches from the first one's index on.
    pub records: Vec<Record>,
    /// The log is committed up to this index.
    pub committed: u64,
    /// Seal the active file afterwards, even if it is not full.
    pub seal: bool,
}

/// The writing side of an open log. After an error it must be dropped, and the log opened again.
#[derive(Debug)]
pub struct Writer {
    pub(crate) store: Arc<Store>,
    pub(crate) vote: Vote,
    pub(crate) file: LogFile,
    /// The end of the active file's records, all of which are synced.
    pub(crate) end: u64,
    pub(crate) last: End,
    /// The file `synced`.
    pub(crate) synced: Handle,
    pub(crate) buffer: Vec<u8>,
}

impl Writer {
    /// The index of the last batch.
    pub const fn last(&self) -> u64 {
        self.last.index
    }

    /// Returns when the changes are on the disk.
    pub fn write(&mut self, write: &Write) -> Result<()> {
        if let Some((term, voted_for)) = write.vote {
            self.vote = Vote { term, voted_for, ..self.vote };
            self.vote.write(&self.store.directory)?;
            self.note_durably()?;
        }
        if let Some(first) = write.records.first() {
            assert!(first.index <= self.last() + 1, "batch {} would leave a gap after {}", first.index, self.last());
            if first.index <= self.last() {
                self.truncate(first.index)?;
            }
            self.append(&write.records, write.committed)?;
            self.note()?;
        } else if write.vote.is_none() {
            let mark = Record { kind: Kind::Mark, index: self.last(), term: 0, time: 0, base: 0, data: Bytes::new() };
            self.append(&[mark], write.committed)?;
            self.note_durably()?;
        }
        if (write.seal || self.end >= self.store.directory.file_bytes) && self.last() >= self.file.first {
            self.seal(write.committed.min(self.last()))?;
            self.note_durably()?;
        }
        Ok(())
    }

    /// Updates the file `synced` in the page cache, where it survives a crash of the process.
    fn note(&self) -> Result<()> {
        self.synced.write(0, &synced::encode(&self.vote, self.last))
    }

    fn note_durably(&self) -> Result<()> {
        self.note().and_then(|()| self.synced.sync())
    }

    fn append(&mut self, records: &[Record], committed: u64) -> Result<()> {
        let mut slots = Vec::with_capacity(records.len());
        for record in records {
            let position = self.end + self.buffer.len() as u64;
            let progress = Progress { synced: self.end, committed: committed.min(record.index) };
            record.encode(self.file.salt, position, progress, &mut self.buffer);
            if record.kind != Kind::Mark {
                slots.push(Slot { extent: record.extent(), position });
            }
        }
        self.file.handle.write(self.end, &self.buffer)?;
        self.file.handle.sync()?;
        self.end += self.buffer.len() as u64;
        if let Some(last) = records.last().filter(|record| record.kind != Kind::Mark) {
            self.last = End { index: last.index, term: last.term };
        }
        self.store.files.lock().slots.append(&mut slots);
        self.buffer.clear();
        self.buffer.shrink_to(2 * segment::CHUNK as usize);
        Ok(())
    }

    fn seal(&mut self, committed: u64) -> Result<()> {
        let Store { directory, label, files, .. } = &*self.store;
        let slots = files.lock().slots.clone();
        let trailer = Trailer { last: self.last(), committed, records_end: self.end, compacted: false };
        let sealed = self.file.seal(&slots, trailer)?;
        directory.replace(&log_name(self.last() + 1), &header::encode(segment::MAGIC, *label, directory.salt))?;
        self.file = LogFile::open(directory, *label, self.last() + 1)?;
        self.end = header::LEN as u64;
        self.preallocate();
        let mut files = files.lock();
        files.sealed.push(Arc::new(sealed));
        (files.active, files.slots) = (self.file.clone(), Vec::new());
        Ok(())
    }

    /// Removes the batches from `index` on. Files go from the back, so that a crash leaves no gap.
    fn truncate(&mut self, index: u64) -> Result<()> {
        // First, or a crash in between would look like damage.
        self.last = End { index: index - 1, term: 0 };
        self.note_durably()?;
        let Store { directory, files, indexes, .. } = &*self.store;
        let mut indexes = indexes.lock();
        indexes.clear();
        while index < self.file.first {
            let previous = files.lock().sealed.last().cloned().ok_or(StoreError::Removed)?;
            let slots = previous.slots()?;
            directory.remove(&self.file.handle.name)?;
            directory.sync()?;
            self.file = previous.file.clone();
            let mut files = files.lock();
            files.sealed.pop();
            (files.active, files.slots) = (self.file.clone(), slots);
        }
        let removed = files.lock().slots.split_off((index - self.file.first) as usize);
        self.end = removed[0].position;
        self.file.handle.truncate(self.end)?;
        self.file.handle.sync()?;
        self.preallocate();
        Ok(())
    }

    pub(crate) fn preallocate(&self) {
        // Preallocation must not be what fills a disk.
        if self.store.directory.space().is_ok_and(|space| space.can_spare(2 * self.store.directory.file_bytes)) {
            self.file.handle.file.allocate(self.store.directory.file_bytes);
        }
    }
}
