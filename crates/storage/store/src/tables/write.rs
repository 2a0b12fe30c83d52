//! Writes tables from sorted entries.

use std::sync::Arc;

use bytes::BufMut;

use super::block::{Draft, Entry};
use super::file::{self, Common, MAGIC, Table, TableInfo, names, seed};
use super::filter;
use crate::directory::{Directory, Handle};
use crate::error::Result;
use crate::header::{self, Label};

/// Written and synced at once. One large fsync at the end would stall the fsyncs that publishers wait for.
const BUFFER_BYTES: usize = 2 << 20;

/// Starts the new tables of a replica.
pub(super) struct Factory {
    pub(super) directory: Directory,
    pub(super) label: Label,
    pub(super) common: Arc<Common>,
    pub(super) counter: u32,
}

impl Factory {
    /// The salt keeps the numbers of different replicas and runs apart.
    pub(super) fn writer(&mut self) -> TableWriter {
        self.counter = self.counter.wrapping_add(1);
        TableWriter::new(&self.directory, self.label, u64::from(self.directory.salt) << 32 | u64::from(self.counter))
    }

    /// Makes the table of `writer` durable, if it has any entries. `writer` goes on with a new one.
    pub(super) fn finish(&mut self, writer: &mut TableWriter) -> Result<Option<Arc<Table>>> {
        let Some(info) = std::mem::replace(writer, self.writer()).finish()? else { return Ok(None) };
        let table = Table::open(&self.directory, self.label, info, Arc::clone(&self.common))?;
        Ok(Some(Arc::new(table.with_bounds()?)))
    }
}

pub(super) struct TableWriter {
    directory: Directory,
    info: TableInfo,
    /// Created with the first write, so that an empty table leaves no files.
    copies: Vec<Handle>,
    /// The open block of each level, from the entries up.
    levels: Vec<Draft>,
    /// For the filter of the open block of entries.
    hashes: Vec<u64>,
    buffer: Vec<u8>,
}

impl TableWriter {
    fn new(directory: &Directory, label: Label, number: u64) -> Self {
        Self {
            directory: directory.clone(),
            info: TableInfo { number, ..TableInfo::default() },
            copies: Vec::new(),
            levels: vec![Draft::default()],
            hashes: Vec::new(),
            buffer: header::encode(MAGIC, label, 0),
        }
    }

    /// The size of one copy so far.
    pub(super) const fn size(&self) -> u64 {
        self.written() + self.buffer.len() as u64
    }

    /// The part of that which is on the disk.
    pub(super) const fn written(&self) -> u64 {
        self.info.size
    }

    pub(super) const fn is_full(&self) -> bool {
        self.size() >= self.directory.table_bytes
    }

    pub(super) fn discard(self) -> Result<()> {
        file::remove(&self.directory, self.info.number)
    }

    pub(super) fn push(&mut self, entry: Entry<'_>) -> Result<()> {
        self.info.entries += 1;
        self.info.tombstones += u64::from(entry.1.is_none());
        self.hashes.extend(filter::hash(entry.0));
        self.levels[0].push(entry);
        let mut level = 0;
        while self.levels[level].is_full() {
            self.close(level);
            level += 1;
        }
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Stores the open block of a level, and enters it in the level above.
    fn close(&mut self, level: usize) {
        let start = self.buffer.len();
        let offset = self.info.size + start as u64;
        let last_key = self.levels[level].finish(seed(self.info.number, offset), &mut self.buffer);
        (self.info.root, self.info.height) = (offset, level as u64);
        let mut pointer = offset.to_le_bytes().to_vec();
        pointer.put_u32_le((self.buffer.len() - start) as u32);
        filter::append(&self.hashes, &mut pointer);
        self.hashes.clear();
        if self.levels.len() == level + 1 {
            self.levels.push(Draft::default());
        }
        self.levels[level + 1].push((&last_key, Some(&pointer)));
    }

    fn flush(&mut self) -> Result<()> {
        if self.copies.is_empty() {
            self.copies =
                names(self.info.number).iter().map(|name| self.directory.create(name)).collect::<Result<_>>()?;
        }
        self.copies.iter().try_for_each(|copy| copy.write(self.info.size, &self.buffer))?;
        self.info.size += self.buffer.len() as u64;
        self.buffer.clear();
        self.copies.iter().try_for_each(Handle::sync)
    }

    /// Makes the table durable, if it has any entries.
    fn finish(mut self) -> Result<Option<TableInfo>> {
        if self.info.entries == 0 {
            return Ok(None);
        }
        // The last block to be closed is the root.
        for level in 0..self.levels.len() {
            if self.levels[level].entries > 0 {
                self.close(level);
            }
        }
        self.flush()?;
        self.directory.sync()?;
        Ok(Some(self.info))
    }
}
