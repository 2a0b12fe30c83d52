//! Copies a log while another process may be writing to it.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use crate::directory::{Directory, Handle, failed, log_name};
use crate::disk::{FileSystem, ReadOnly};
use crate::error::{Result, StoreError};
use crate::record::Scan;
use crate::recovery::{check_end, open};
use crate::state::State;
use crate::store::Store;
use crate::synced::Synced;
use crate::tables::{self, Table};
use crate::vote::{self, Condition, Vote};
use crate::writer::{Write, Writer};

/// An attempt fails if a compaction replaces files while they are being opened.
const ATTEMPTS: usize = 5;

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The last batch.
    pub last: u64,
    /// Its term, or 0 if the state includes it.
    pub last_term: u64,
    /// The id of the log.
    pub log: u64,
    /// See [`Vote::generation`].
    pub generation: u64,
    /// The size of the log files.
    pub bytes: u64,
    /// The files that are hard links, and so share their disk blocks with the original.
    pub linked: usize,
    /// What is wrong with the original, and so with the backup. Its intact parts can still be restored.
    pub damage: Vec<String>,
}

impl Backup {
    /// Marks a copy of a log as a complete backup, and checks its sealed files.
    pub fn finish(mut writer: Writer) -> Result<Self> {
        writer.write(&Write::default())?;
        writer.file.handle.truncate(writer.end)?;

        let vote = Vote { condition: Condition::Backup, replica: 0, voted_for: writer.last(), ..writer.vote };
        vote.write(writer.store.directory())?;
        Ok(Self {
            last: writer.last(),
            last_term: writer.last.term,
            log: vote.label.log,
            generation: vote.generation,
            bytes: writer.store.bytes(),
            linked: 0,
            damage: verify(&writer.store)?,
        })
    }
}

/// Copies the log in `from` to the new directory `to`, with all that was synced before the call, and checks every
/// checksum of the copy. Like a node, it keeps all log files open.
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
    let source = Directory::new(Arc::new(ReadOnly(FileSystem(from.to_owned()))), 0);
    let target = Directory::new(Arc::new(FileSystem(to.to_owned())), 0);
    let (vote, state, synced) = (Vote::read(&source)?, State::read(&source)?, Synced::read(&source)?);
    let (mut linked, mut to_copy) = (0, Vec::new());
    // Open files stay readable when the replica deletes them.
    let open_table = |info: &_| Table::open(&source, state.label, *info, Arc::default());
    let tables = state.tables().iter().map(open_table).collect::<Result<Vec<_>>>()?;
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
    to_copy.into_iter().try_for_each(|file| target.replace(&file.name, &file.read_all()?))?;
    for table in &tables {
        tables::names(table.info.number).iter().try_for_each(|name| table.copy_to(&target, name))?;
    }
    state.write(&target, "")?;
    target.replace(vote::NAME, &Vote { condition: Condition::Backup, ..vote }.file())?;
    let writer = open(&target)?.writer;
    synced.map_or(Ok(()), |synced| check_end(&writer.store, &writer.file, writer.last(), synced.end))?;
    let mut backup = Backup { linked, ..Backup::finish(writer)? };
    if vote.condition == Condition::Damaged {
        backup.damage.push("the replica had stopped because of damage".to_owned());
    }
    Ok(backup)
}

/// The damage in the sealed files. Opening the log has checked the others.
fn verify(store: &Store) -> Result<Vec<String>> {
    let mut damage = Vec::new();
    for segment in store.sealed_through(u64::MAX) {
        match segment.verify() {
            Err(found @ StoreError::Damaged(..)) => damage.push(found.to_string()),
            result => result?,
        }
    }
    Ok(damage)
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
