//! Sets aside the store that a node had before it joined a realm. All functions block on the disk.
//!
//! Only an invite, or leaving a realm with an access list, is reason enough. A realm's name in a flag may be a typing
//! error, which must not hide the store.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use sinew_access::Realm;
use sinew_replica::store_directory;
use sinew_store::{Condition, Directory, FileSystem, Label, ReadOnly, Vote, atomic_file};
use tracing::warn;

use crate::former_realms::{self, Owner};

/// The directory stays beside the replica's, because `store` may be a file system of its own.
const PREFIX: &str = "0.former";

/// Leaves in place only a store of `realm`, and brings back one that was set aside by joining the wrong realm.
pub(crate) fn arrange(data_dir: &Path, realm: &Owner, is_invited: bool) -> io::Result<()> {
    let current = store_directory(data_dir);
    let owner = Owner::of(data_dir)?;
    let Some(vote) = vote_in(&current) else { return take_back(data_dir, realm) };
    let was_secured = owner.as_ref().is_some_and(|owner| owner.is_secured() && belongs_to(vote, owner.name()));
    if !(is_invited || was_secured) || !is_foreign(vote, owner.as_ref(), realm) {
        return Ok(());
    }

    // The replica's own files have only the realm's name.
    if let Some(owner) = owner.filter(|owner| belongs_to(vote, owner.name())) {
        owner.write(&current)?;
    }
    let numbered = (2..u32::MAX).map(|number| format!("{PREFIX}-{number}"));
    let mut paths = [PREFIX.to_owned()].into_iter().chain(numbered).map(|name| current.with_file_name(name));
    let free = paths.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
    rename(&current, &free, "the store of this node's former realm is set aside; see `sinew check`")?;
    take_back(data_dir, realm)
}

fn take_back(data_dir: &Path, realm: &Owner) -> io::Result<()> {
    let current = store_directory(data_dir);
    let is_ours = |path: &PathBuf| {
        vote_in(path).is_some_and(|vote| belongs_to(vote, realm.name()))
            && Owner::of(path).is_ok_and(|owner| owner.is_none_or(|owner| owner.passes_to(realm)))
    };
    let Some(former) = list(data_dir).into_iter().find(is_ours).filter(|_| !current.exists()) else { return Ok(()) };

    rename(&former, &current, "this node is back in its former realm, and uses that realm's store again")?;
    let _may_have_none = fs::remove_file(current.join(former_realms::NAME));
    Ok(())
}

/// Whether a node that joins `realm` sets its store aside.
pub fn is_of_other_realm(data_dir: &Path, realm: &Realm) -> bool {
    let owner = Owner::of(data_dir).ok().flatten();
    vote_in(&store_directory(data_dir)).is_some_and(|vote| is_foreign(vote, owner.as_ref(), &Owner::secured(realm)))
}

/// `owner` is that of the data directory. A backup stays, because an operator has put it there.
fn is_foreign(vote: Vote, owner: Option<&Owner>, realm: &Owner) -> bool {
    let is_of_namesake = owner.is_some_and(|owner| owner.name() == realm.name() && !owner.passes_to(realm));
    vote.condition != Condition::Backup && (is_of_namesake || !belongs_to(vote, realm.name()))
}

/// Whether the data directory has the files of a replica, or of a backup.
pub(crate) fn has_replica(data_dir: &Path) -> bool {
    vote_in(&store_directory(data_dir)).is_some()
}

/// The directories that were set aside.
pub(crate) fn list(data_dir: &Path) -> Vec<PathBuf> {
    let parent = store_directory(data_dir).with_file_name("");
    let entries = fs::read_dir(std::path::absolute(&parent).unwrap_or(parent)).into_iter().flatten().flatten();

    let former = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    let mut paths: Vec<_> = former.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// `None` also if the files are too damaged to name their realm.
fn vote_in(path: &Path) -> Option<Vote> {
    let directory = Directory::new(Arc::new(ReadOnly(FileSystem(path.to_owned()))), 0);
    sinew_store::inspect(&directory).ok().flatten().filter(|vote| vote.label != Label::default())
}

fn belongs_to(vote: Vote, realm: &str) -> bool {
    vote.label == Label::new(realm, vote.label.log)
}

fn rename(from: &Path, to: &Path, message: &str) -> io::Result<()> {
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("cannot move {}: {error}", from.display()));
    fs::rename(from, to).map_err(failed)?;

    let _unsupported = atomic_file::sync_parent(to);
    warn!(files = %to.display(), "{message}");
    Ok(())
}
