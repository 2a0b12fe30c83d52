//! Copies a log while another process may be writing to it.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use crate::directory::{Directory, Handle, failed, log_name};
use crate::disk::FileSystem;
use crate::error::{Result, StoreError};
use crate::record::Scan;
use crate::state::State;
use crate::vote::{self, Condition, Vote};
use crate::writer::Write;

/// An attempt fails if a compaction replaces files while they are being opened.
const ATTEMPTS: usize = 5;

/// What a backup holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backup {
    /// The last batch.
    pub last: u64,
    /// The size of the log files.
    pub bytes: u64,
    /// The files that are hard links, and so share their disk blocks with the original.
    pub linked: usize,
}

/// Copies the log in `from` to the new directory `to`, with all that was synced before the call.
pub fn backup(from: &Path, to: &Path) -> Result<Backup> {
    let name = to.display().to_string();
    if to.exists() {
        return Err(StoreError::Io(name, io::ErrorKind::AlreadyExists.into()));
    }
    let mut attempts = 0;
    loop {
        FileSystem(to.to_owned()).create().map_err(failed(&name))?;
        let result = attempt(from, to);
        attempts += 1;
        if result.is_err() {
            fs::remove_dir_all(to).map_err(failed(&name))?;
        }
        if attempts == ATTEMPTS || !matches!(result, Err(StoreError::Damaged(..))) {
            return result;
        }
    }
}

fn attempt(from: &Path, to: &Path) -> Result<Backup> {
    let [source, target] = [from, to].map(|path| Directory::new(Arc::new(FileSystem(path.to_owned())), 0));
    let (vote, state) = (Vote::read(&source)?, State::read(&source)?);
    let (mut linked, mut to_copy) = (0, Vec::new());
    for first in source.log_files()? {
        let name = log_name(first);
        // Files after the state may still change in place.
        if first <= state.index && fs::hard_link(from.join(&name), to.join(&name)).is_ok() {
            linked += 1;
        } else {
            to_copy.push(source.open(&name)?);
        }
    }
    if let Some(active) = to_copy.pop() {
        copy_active(&active, &target)?;
    }
    to_copy.iter().try_for_each(|file| target.replace(&file.name, &file.read_all()?))?;
    state.write(&target, "")?;
    target.replace(vote::NAME, &Vote { condition: Condition::Backup, ..vote }.file())?;
    let mut writer = crate::recovery::open(&target)?.writer;
    writer.write(&Write::default())?;
    writer.file.handle.truncate(writer.end)?;
    Vote { condition: Condition::Backup, replica: 0, voted_for: writer.last, ..vote }.write(&target)?;
    Ok(Backup { last: writer.last, bytes: writer.store.bytes(), linked })
}

fn copy_active(file: &Handle, target: &Directory) -> Result<()> {
    let bytes = file.read_all()?;
    let scan = Scan::new(&bytes);
    // A concurrent write can look like damage, but not twice at the same place.
    if scan.is_damaged() && Scan::new(&file.read_all()?).end == scan.end {
        return Err(file.damaged("checksum mismatch"));
    }
    target.replace(&file.name, bytes.get(..scan.end as usize).unwrap_or_default())
}
