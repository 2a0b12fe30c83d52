//! File access with errors that name the file.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::disk::{Disk, DiskFile, Space};
use crate::error::{Result, StoreError};

/// The suffix of a file that is still being written. Recovery removes such files.
pub(crate) const TEMPORARY: &str = ".tmp";

const FILE_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 20;
const FILES_PER_DISK: u64 = 32;

const TABLE_BYTES: RangeInclusive<u64> = 64 << 10..=16 << 20;
/// A merge must have room in the reserve for two copies of one table per tier.
const TABLES_PER_RESERVE: u64 = 64;

/// The default of [`Directory::cache_bytes`].
pub const CACHE_BYTES: usize = 64 << 20;

const BALLAST: &str = "ballast";
const BALLAST_BYTES: u64 = 8 << 20;

const ITSELF: &str = "the store's directory";

/// The directory of one replica.
#[derive(Debug, Clone)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    pub(crate) salt: u32,
    /// The size at which a log file is sealed.
    pub file_bytes: u64,
    /// The size at which a table ends, and the next one of its tier begins.
    pub table_bytes: u64,
    /// The memory for the blocks of tables. The slots of log files get a further three eighths of this.
    pub cache_bytes: usize,
    /// The sum of all [`Loan`]s.
    lent: Arc<AtomicU64>,
}

impl Directory {
    /// `salt` should be random. It seeds the checksums of new files, so that a payload cannot imitate a record.
    pub fn new(disk: Arc<dyn Disk>, salt: u32) -> Self {
        Self {
            disk,
            salt,
            file_bytes: *FILE_BYTES.end(),
            table_bytes: *TABLE_BYTES.end(),
            cache_bytes: CACHE_BYTES,
            lent: Arc::default(),
        }
    }

    /// Makes the files smaller on a small disk. Space is freed file by file, so a disk must hold many of them.
    #[must_use]
    pub fn sized_for(self, space: Space) -> Self {
        Self {
            file_bytes: (space.total / FILES_PER_DISK).clamp(*FILE_BYTES.start(), *FILE_BYTES.end()),
            table_bytes: (space.reserve() / TABLES_PER_RESERVE).clamp(*TABLE_BYTES.start(), *TABLE_BYTES.end()),
            ..self
        }
    }

    /// The capacity of its file system.
    pub fn space(&self) -> Result<Space> {
        self.disk.space().map_err(failed(ITSELF))
    }

    /// The capacity once the rewrites and merges in progress have ended. They may use half of the reserve without
    /// making the disk count as full.
    pub fn lasting_space(&self) -> Result<Space> {
        let space = self.space()?;
        let lent = self.lent.load(Ordering::Relaxed).min(space.reserve() / 2);
        Ok(Space { free: space.free.saturating_add(lent), ..space })
    }

    /// The bytes that deleting the log would free. Files that a backup shares free nothing.
    pub fn own_bytes(&self) -> Result<u64> {
        let names = self.list()?;
        // A running replica may delete a file at any time.
        let files = names.iter().filter(|name| *name != BALLAST).filter_map(|name| self.open(name).ok());
        files.filter(|handle| !handle.file.is_linked()).map(|handle| handle.size()).sum()
    }

    pub(crate) fn loan(&self) -> Loan {
        Loan { lent: Arc::clone(&self.lent), bytes: 0 }
    }

    /// Holds a little space in an empty file, and releases it when the disk has run out. Deleting log files needs room
    /// for a new state file first.
    pub fn adjust_ballast(&self) -> Result<()> {
        let space = self.space()?;
        if space.free < BALLAST_BYTES && self.open(BALLAST).is_ok() {
            self.remove(BALLAST)?;
        } else if space.can_spare(BALLAST_BYTES) {
            self.create(BALLAST)?.file.allocate(BALLAST_BYTES);
        }
        Ok(())
    }

    /// Whether somebody has deleted the files. An open log would go on writing to the unlinked ones.
    pub fn is_erased(&self) -> bool {
        // The first file always exists, so this needs no listing.
        matches!(self.open(&log_name(1)), Err(StoreError::Damaged(..)))
    }

    pub(crate) fn list(&self) -> Result<Vec<String>> {
        match self.disk.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(failed(ITSELF)),
        }
    }

    /// The first batch index of each log file, ascending.
    pub(crate) fn log_files(&self) -> Result<Vec<u64>> {
        let first = |name: &String| name.strip_suffix(".log")?.parse().ok().filter(|first| log_name(*first) == *name);
        let mut files: Vec<u64> = self.list()?.iter().filter_map(first).collect();
        files.sort_unstable();
        Ok(files)
    }

    pub(crate) fn open(&self, name: &str) -> Result<Handle> {
        match self.disk.open(name, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing(name)),
            file => Ok(Handle { name: name.into(), file: file.map_err(failed(name))? }),
        }
    }

    pub(crate) fn create(&self, name: &str) -> Result<Handle> {
        Ok(Handle { name: name.into(), file: self.disk.open(name, true).map_err(failed(name))? })
    }

    /// Atomically and durably creates or replaces a file.
    pub(crate) fn replace(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let file = self.create(&format!("{name}{TEMPORARY}"))?;
        file.write(0, bytes)?;
        file.sync()?;
        self.rename(&file.name, name)?;
        self.sync()
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.disk.rename(from, to).map_err(failed(from))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        self.disk.remove(name).map_err(failed(name))
    }

    pub(crate) fn remove_if_present(&self, name: &str) -> Result<()> {
        match self.disk.remove(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(failed(name)),
        }
    }

    pub(crate) fn sync(&self) -> Result<()> {
        self.disk.sync().map_err(|error| StoreError::Sync(ITSELF.to_owned(), error))
    }
}

/// Space that is taken only until a rewrite or a merge has deleted what it replaces.
#[derive(Debug)]
pub(crate) struct Loan {
    lent: Arc<AtomicU64>,
    bytes: u64,
}

impl Loan {
    pub(crate) fn set(&mut self, bytes: u64) {
        self.lent.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.set(0);
    }
}

pub(crate) fn log_name(first: u64) -> String {
    format!("{first:016}.log")
}

pub(crate) fn missing(name: &str) -> StoreError {
    StoreError::Damaged(name.to_owned(), "the file is missing".to_owned())
}

pub(crate) fn failed(name: &str) -> impl Fn(io::Error) -> StoreError {
    move |error| StoreError::Io(name.to_owned(), error)
}

/// An open file and its name.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    pub(crate) name: Arc<str>,
    pub(crate) file: Arc<dyn DiskFile>,
}

impl Handle {
    pub(crate) fn size(&self) -> Result<u64> {
        self.file.size().map_err(failed(&self.name))
    }

    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        let mut buffer = vec![0; len];
        match self.file.read(offset, &mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.damaged("the file is too short")),
            read => read.map(|()| buffer.into()).map_err(failed(&self.name)),
        }
    }

    pub(crate) fn read_all(&self) -> Result<Bytes> {
        self.read(0, self.size()? as usize)
    }

    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.file.write(offset, bytes).map_err(failed(&self.name))
    }

    pub(crate) fn truncate(&self, size: u64) -> Result<()> {
        self.file.truncate(size).map_err(failed(&self.name))
    }

    pub(crate) fn sync(&self) -> Result<()> {
        self.file.sync().map_err(|error| StoreError::Sync(self.name.to_string(), error))
    }

    pub(crate) fn damaged(&self, problem: impl Into<String>) -> StoreError {
        StoreError::Damaged(self.name.to_string(), problem.into())
    }
}
