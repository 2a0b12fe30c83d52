//! Writes a table from sorted entries.

use bytes::BufMut;

use super::block::{Draft, Entry};
use super::file::{MAGIC, TableInfo, names, seed};
use super::filter;
use crate::directory::{Directory, Handle};
use crate::error::Result;
use crate::header::{self, Label};

/// Written and synced at once. One large fsync at the end would stall the fsyncs that publishers wait for.
const BUFFER_BYTES: usize = 2 << 20;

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
    pub(super) fn new(directory: &Directory, label: Label, number: u64) -> Self {
        Self {
            directory: directory.clone(),
            info: TableInfo { number, ..TableInfo::default() },
            copies: Vec::new(),
            levels: vec![Draft::default()],
            hashes: Vec::new(),
            buffer: header::encode(MAGIC, label, 0),
        }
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
    pub(super) fn finish(mut self) -> Result<Option<TableInfo>> {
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
