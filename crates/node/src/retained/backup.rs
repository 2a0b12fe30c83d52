//! The retained values in a backup: a file of the usual format among those of the replica. All functions block.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::iter;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use sinew_pubsub::PubSub;
use sinew_replica::store_directory;
use sinew_store::atomic_file;
use sinew_store::journal::{self, Damage};
use tracing::{info, warn};

use super::file::{NAME, RetainedFile, are_well_formed};
use super::{format, recent};

/// Adds retained values to a backup.
#[derive(Debug)]
pub struct RetainedBackup {
    path: PathBuf,
    file: File,
    end: u64,
}

impl RetainedBackup {
    /// Starts an empty file in the directory of the backup's replica.
    pub fn create(files: &Path) -> io::Result<Self> {
        let path = files.join(NAME);
        let (end, file) =
            atomic_file::stage(&path, |file| Ok((format::write_blocks(file, iter::empty())?, file.try_clone()?)))?;
        Ok(Self { path, file, end })
    }

    /// Adds whole records.
    pub fn append(&mut self, records: Bytes) -> io::Result<()> {
        self.end = format::append(&mut self.file, self.end, iter::once(records).filter(|records| !records.is_empty()))?;
        Ok(())
    }

    /// Adds the values that a node has saved. Returns whether damage has cost some of them.
    pub fn append_saved(&mut self, data_dir: &Path) -> io::Result<bool> {
        let mut failure = None;
        let mut append = |records: &[u8]| {
            if failure.is_none() {
                failure = self.append(Bytes::copy_from_slice(records)).err();
            }
            true
        };

        let damage = read(&data_dir.join(NAME), &mut append)?;
        for path in recent::paths(data_dir) {
            read(&path, &mut append)?;
        }
        failure.map_or_else(|| Ok(damage.is_some_and(|damage| damage.lost_bytes > 0)), Err)
    }

    /// Makes the file durable, and gives it its name.
    pub fn finish(mut self) -> io::Result<()> {
        format::set_length(&mut self.file, self.end)?;
        self.file.sync_all()?;
        fs::rename(atomic_file::staged(&self.path), &self.path)?;
        atomic_file::sync_parent(&self.path)
    }
}

/// Where a restored backup has its values.
pub(super) fn path_in(data_dir: &Path) -> PathBuf {
    store_directory(data_dir).join(NAME)
}

/// Moves the values of a restored backup, if there is one, into the node's own file. The other nodes get them by repair.
pub(super) fn restore(path: &Path, pubsub: &PubSub, own: &mut RetainedFile) -> io::Result<()> {
    // A store that cannot be read must not stop the node. Its replica reports that.
    if !path.is_file() {
        return Ok(());
    }

    let damage = read(path, |records| pubsub.merge_retained_backup(records, Instant::now()).is_ok())?;
    if let Some(Damage { lost_bytes: lost_bytes @ 1.., .. }) = damage {
        let kept = journal::keep_damaged(path);
        warn!(path = %path.display(), lost_bytes, ?kept, "the backup's retained values are damaged or cut off");
        own.was_damaged = true;
    }

    // At a later start the file could bring back a value whose deletion is forgotten by then.
    match own.save().and_then(|_| fs::remove_file(path)) {
        Ok(()) => info!(values = pubsub.retained_stats().values, "restored the retained values of the backup"),
        Err(error) => warn!(path = %path.display(), %error, "the backup's retained values stay until the next start"),
    }
    Ok(())
}

/// `None` if there is no such file.
pub(super) fn read(path: &Path, mut take: impl FnMut(&[u8]) -> bool) -> io::Result<Option<Damage>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => BufReader::new(file?),
    };

    let mut damage = Damage::default();
    format::read(file, &mut damage, |records| are_well_formed(records) && take(records))?;
    Ok(Some(damage))
}
