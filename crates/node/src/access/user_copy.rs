//! The newest list of each realm in the user's state directory, for the nodes that have no data directory.
//!
//! Without this copy, such a node would restart with the list in its join file, which lacks all later revocations. All
//! programs of the user share the copy, so each writer merges what it knows with what is there.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use sinew_access::{Access, Realm, Spread, Version};
use sinew_peers::StoredAccess;
use sinew_store::atomic_file;
use tracing::{info, warn};

use super::disk::{self, at, invalid};
use crate::data_dir::make_private;

const FORMAT: u32 = 1;

/// The wait for the lock is limited, because its holder may be stopped in a debugger.
const LOCK_ATTEMPTS: usize = 200;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    format: u32,
    /// False while the list comes only from join files. Saving an old list must not make it trustworthy.
    confirmed: bool,
    signature: String,
    list: String,
    carried: Vec<String>,
}

impl Saved {
    fn of(access: &Access, confirmed: bool) -> Option<Self> {
        let signed = access.signed()?;
        let carried = access.carried().map(ToString::to_string).collect();
        Some(Self {
            format: FORMAT,
            confirmed,
            signature: signed.head().to_string(),
            list: signed.list().to_string(),
            carried,
        })
    }

    /// Reads and verifies the file.
    fn read(path: &Path, realm: &Realm) -> io::Result<Option<(Self, Spread)>> {
        let Some(text) = disk::read(path)? else { return Ok(None) };
        let saved: Self = serde_json::from_str(&text).map_err(|error| invalid(path, error))?;
        if saved.format != FORMAT {
            return Err(invalid(path, format!("has format {}, which needs a newer version of Sinew", saved.format)));
        }

        let mut spread = Spread::new(realm.root(), realm.clone(), Version::default());
        saved.add_to(&mut spread).map_err(|error| invalid(path, error))?;
        Ok(Some((saved, spread)))
    }

    fn add_to(&self, spread: &mut Spread) -> Result<(), sinew_access::Error> {
        spread.offer(&self.signature, &self.list)?;
        spread.restore(&self.carried.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

#[derive(Debug)]
pub(super) struct UserCopy {
    dir: Option<PathBuf>,
    failure_logged: Once,
}

impl UserCopy {
    pub(super) fn of_user() -> Self {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));

        // If a directory `sinew` existed there, `sinew up` would take it for its data directory.
        Self { dir: state.map(|state| state.join("sinew-lists")), failure_logged: Once::new() }
    }

    fn path(&self, realm: &Realm) -> Option<PathBuf> {
        Some(self.dir.as_ref()?.join(format!("{}-{}.json", realm.name(), realm.root())))
    }

    pub(super) fn load(&self, realm: &Realm) -> StoredAccess {
        let nothing = StoredAccess { unconfirmed: true, ..StoredAccess::default() };
        let Some(path) = self.path(realm).filter(|path| path.exists()) else { return nothing };
        let read = Saved::read(&path, realm).inspect_err(|error| warn!(%error, "the saved access list is unusable"));
        let Ok(Some((saved, _))) = read else { return nothing };

        // A copy that cannot be replaced, as in a read-only image, may be older than what the last run knew.
        let is_writable =
            path.parent().is_some_and(|dir| rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok());
        let unconfirmed = !(saved.confirmed && is_writable);
        StoredAccess { list: Some((saved.signature, saved.list)), carried: saved.carried, unconfirmed, ..nothing }
    }

    /// Fails only if another attempt is needed. A host without a writable state directory is no fault.
    pub(super) fn save(&self, access: &Access, is_confirmed: bool) -> io::Result<()> {
        let Some((ours, signed)) = Saved::of(access, is_confirmed).zip(access.signed()) else { return Ok(()) };
        let realm = signed.head().realm();
        let Some(path) = self.path(realm) else { return Ok(()) };

        match merge(&path, realm, ours).map_err(at(&path)) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => {
                // The next run must not trust a copy that has missed a change.
                let _read_only = fs::remove_file(&path);
                self.failure_logged.call_once(|| {
                    info!(%error, "the access list is not saved, so after a restart logins wait until it is confirmed");
                });
                Ok(())
            }
            result => result,
        }
    }
}

fn merge(path: &Path, realm: &Realm, ours: Saved) -> io::Result<()> {
    // The usual case: another program has saved the same list, or only the members have changed.
    if disk::has_content(path, &serde_json::to_string(&ours)?) {
        return Ok(());
    }

    path.parent().map_or(Ok(()), make_private)?;
    let _lock = Lock::take(&path.with_extension("lock"))?;

    let mut next = ours;
    if let Ok(Some((theirs, mut spread))) = Saved::read(path, realm) {
        next.add_to(&mut spread).map_err(io::Error::other)?;
        next = Saved::of(spread.access(), next.confirmed || theirs.confirmed).unwrap_or(next);
        if next == theirs {
            return Ok(());
        }
    }
    atomic_file::replace(path, |file| file.write_all(&serde_json::to_vec(&next)?))
}

struct Lock(File);

impl Lock {
    fn take(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)?;
        for _ in 0..LOCK_ATTEMPTS {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(Self(file)),
                Err(rustix::io::Errno::WOULDBLOCK) => std::thread::sleep(LOCK_PAUSE),
                Err(error) => return Err(error.into()),
            }
        }
        Err(io::Error::new(ErrorKind::WouldBlock, "another program keeps it locked"))
    }
}

impl Drop for Lock {
    /// Closing the file is not enough if the program has forked meanwhile.
    fn drop(&mut self) {
        let _closed_next = flock(&self.0, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use sinew_access::JoinFile;

    use super::*;

    #[test]
    fn format_1_is_read_and_a_writer_with_an_older_list_takes_nothing_away() {
        let JoinFile { invite, list } = include_str!("../../tests/stored/access-format-1/join").parse().unwrap();
        let realm = invite.realm();
        let (head, list) = list.unwrap();
        let mut older = Spread::new(realm.root(), realm.clone(), Version::default());
        older.offer(&head, &list).unwrap();

        let dir = tempfile::tempdir().unwrap();
        let copy = UserCopy { dir: Some(dir.path().to_owned()), failure_logged: Once::new() };
        let path = dir.path().join("plant-12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5.json");
        let stored = include_str!("../../tests/stored/user-list-1.json");
        fs::write(&path, stored).unwrap();

        copy.save(older.access(), false).unwrap();
        let loaded = copy.load(realm);
        assert!(!loaded.unconfirmed && loaded.list.unwrap().1.contains("revoked.dev-1"));
        assert!(loaded.carried[0].contains("revoked.dev-2"));

        // A damaged copy is replaced, and does not pass its confirmation on.
        fs::write(&path, stored.replace("dev-1", "dev-9")).unwrap();
        assert!(copy.load(realm).list.is_none());
        copy.save(older.access(), false).unwrap();
        assert!(copy.load(realm).unconfirmed && copy.load(realm).list == Some((head, list)));
    }
}
