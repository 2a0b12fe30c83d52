//! The file of persistent retained values. `docs/retained.md` describes the format.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::time::Instant;

use bytes::Bytes;
use sinew_pubsub::PubSub;
use sinew_store::atomic_file;

pub(super) const NAME: &str = "retained";
const MAGIC: &[u8] = b"SINEWRET";
const VERSION: u32 = 1;

/// All methods block on the disk.
#[derive(Debug)]
pub(super) struct RetainedFile {
    pub(super) path: PathBuf,
    pubsub: PubSub,
    /// The number of changes that the file includes.
    saved: u64,
}

impl RetainedFile {
    /// Loads the values into `pubsub`, if the file exists.
    pub(super) fn open(path: PathBuf, pubsub: PubSub) -> io::Result<Self> {
        match fs::read(&path) {
            Ok(bytes) => pubsub.restore_retained(records(&bytes)?, Instant::now()).map_err(io::Error::other)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(Self { path, saved: pubsub.retained_stats().changes, pubsub })
    }

    /// Replaces the file atomically if a value has changed. Returns the bytes written.
    pub(super) fn save(&mut self) -> io::Result<u64> {
        let changes = self.pubsub.retained_stats().changes;
        if changes == self.saved {
            return Ok(0);
        }
        let chunks = self.pubsub.retained_snapshot().into_chunks();
        let written = atomic_file::replace(&self.path, |file| write(file, chunks))?;
        self.saved = changes;
        Ok(written)
    }
}

fn write(file: &mut File, chunks: impl Iterator<Item = Bytes>) -> io::Result<u64> {
    file.write_all(&[MAGIC, &VERSION.to_le_bytes()].concat())?;
    let mut checksum = 0;
    for chunk in chunks {
        checksum = crc32c::crc32c_append(checksum, &chunk);
        file.write_all(&chunk)?;
    }
    file.write_all(&checksum.to_le_bytes())?;
    Ok(file.metadata()?.len())
}

/// Checks the header and the checksum, and returns what is between them.
fn records(file: &[u8]) -> io::Result<&[u8]> {
    let invalid = |why: &str| io::Error::new(ErrorKind::InvalidData, why);
    let header = file.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
    let (version, rest) = header.ok_or_else(|| invalid("the file has no valid header"))?;
    let version = u32::from_le_bytes(*version);
    if version != VERSION {
        return Err(invalid(&format!("the file has format {version}, and this release reads format {VERSION}")));
    }
    match rest.split_last_chunk() {
        Some((records, checksum)) if crc32c::crc32c(records) == u32::from_le_bytes(*checksum) => Ok(records),
        _ => Err(invalid("the file is damaged: its checksum is wrong")),
    }
}
