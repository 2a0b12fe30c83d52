//! Reads the active file piece by piece. The page faults of a buffer for all of it would take longer than the reading.

use std::io;

use bytes::Bytes;

use crate::directory::failed;
use crate::error::Result;
use crate::record::{self, Found, HEADER_LEN, MAGIC};
use crate::segment::LogFile;

/// The least size of a read.
pub(crate) const WINDOW: usize = 256 << 10;

pub(crate) struct Window<'a> {
    file: &'a LogFile,
    size: u64,
    /// The position of `bytes` in the file.
    start: u64,
    bytes: Bytes,
}

impl<'a> Window<'a> {
    pub(crate) fn new(file: &'a LogFile) -> Result<Self> {
        Ok(Self { file, size: file.handle.size()?, start: 0, bytes: Bytes::new() })
    }

    /// At least `len` bytes from `position`, unless the file ends before.
    fn read(&mut self, position: u64, len: usize) -> Result<Bytes> {
        let left = self.size.saturating_sub(position) as usize;
        if position < self.start || (position - self.start) as usize + len.min(left) > self.bytes.len() {
            // Freed first, so that the allocator can reuse the memory.
            self.bytes = Bytes::new();
            // The next header is included, so that no part of a following large record is read twice.
            self.bytes = self.file.handle.read(position, (len + HEADER_LEN).max(WINDOW).min(left))?;
            self.start = position;
        }
        Ok(self.bytes.slice((position - self.start) as usize..))
    }

    /// The record at `position`, if it is valid.
    pub(crate) fn record(&mut self, position: u64) -> Result<Option<Found>> {
        let salt = self.file.salt;
        let Some(len) = record::encoded_len(&self.read(position, HEADER_LEN)?, salt, position) else { return Ok(None) };
        Ok(record::decode(&self.read(position, len)?, salt, position))
    }

    /// The bytes of the records from `start` to `end`. They are checked again, because after a failed fsync the kernel
    /// may drop them between two reads.
    pub(crate) fn checked(&mut self, start: u64, end: u64) -> Result<Bytes> {
        let (len, mut position) = ((end - start) as usize, start);
        let bytes = self.read(start, len)?.slice(..len);
        while position < end {
            let found = record::decode(&bytes.slice((position - start) as usize..), self.file.salt, position);
            let changed = || failed(&self.file.handle.name)(io::Error::other("the file changed while it was read"));
            position = found.ok_or_else(changed)?.end;
        }
        Ok(bytes)
    }

    /// Whether a later record says that the invalid bytes at `end` had been synced. Otherwise they are a torn write.
    pub(crate) fn is_damaged_at(&mut self, end: u64) -> Result<bool> {
        let mut position = end;
        while position + HEADER_LEN as u64 <= self.size {
            let bytes = self.read(position, HEADER_LEN)?;
            for distance in memchr::memmem::find_iter(&bytes, MAGIC) {
                if self.record(position + distance as u64)?.is_some_and(|found| found.progress.synced > end) {
                    return Ok(true);
                }
            }
            // The pieces overlap, because a record may start in the last bytes of one.
            position += (bytes.len() - MAGIC.len() + 1) as u64;
        }
        Ok(false)
    }
}
