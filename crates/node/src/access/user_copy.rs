//! The newest list of each realm in the user's state directory, for the nodes that have no data directory.
//!
//! Without this copy, such a node would restart with the list in its join file, which lacks all later revocations. All
//! programs of the user share the copy, so each writer merges what it knows with what is there.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use sinew_access::{Access, Realm, Spread, Version};
use sinew_admission::StoredAccess;
use sinew_store::atomic_file;
use tracing::warn;

use super::disk::{self, at, invalid};
use crate::data_dir::make_private;
use crate::mounts::is_overlay_in_memory;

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

/// The directory of the user's copies. It need not exist yet.
pub(crate) fn state_directory() -> Option<PathBuf> {
    let candidates = UserCopy::of_user().candidates;
    let can_write = |dir: &&PathBuf| dir.ancestors().find(|dir| dir.exists()).is_some_and(is_writable);
    candidates.iter().find(can_write).or_else(|| candidates.first()).cloned()
}

#[derive(Debug)]
pub(super) struct UserCopy {
    /// The directories that may hold the copy, the best first.
    candidates: Vec<PathBuf>,
    /// Chosen at the first use, so that a node without a list creates nothing.
    dir: OnceLock<Option<PathBuf>>,
    /// The last attempt to save has failed.
    pub(super) is_unsaved: Arc<AtomicBool>,
}

impl UserCopy {
    pub(super) fn of_user() -> Self {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let in_home = |home: PathBuf| home.join(".local/state");
        let named = variable("XDG_STATE_HOME").or_else(|| variable("HOME").map(in_home));

        // systemd sets this for `StateDirectory=`, with colons between several.
        let of_service = variable("STATE_DIRECTORY").and_then(|paths| std::env::split_paths(&paths).next());
        // Without `HOME`, this reads the user's entry in passwd.
        let of_account = named.is_none().then(std::env::home_dir).flatten().filter(|home| home.is_absolute());

        // If a directory `sinew` existed there, `sinew up` would take it for its data directory.
        let states = named.into_iter().chain(of_service).chain(of_account.map(in_home));
        Self::among(states.map(|state| state.join("sinew-lists")).collect())
    }

    fn among(candidates: Vec<PathBuf>) -> Self {
        Self { candidates, dir: OnceLock::new(), is_unsaved: Arc::default() }
    }

    fn path(&self, realm: &Realm) -> Option<PathBuf> {
        // A directory that is only readable may still have a copy.
        let choose = || {
            let writable = self.candidates.iter().find(|dir| make_private(dir).is_ok() && is_writable(dir));
            writable.or_else(|| self.candidates.first()).cloned()
        };
        Some(self.dir.get_or_init(choose).as_ref()?.join(format!("{}-{}.json", realm.name(), realm.root())))
    }

    pub(super) fn load(&self, realm: &Realm) -> StoredAccess {
        let nothing = StoredAccess { unconfirmed: true, ..StoredAccess::default() };
        let Some(path) = self.path(realm).filter(|path| path.exists()) else { return nothing };
        let read = Saved::read(&path, realm).inspect_err(|error| warn!(%error, "the saved access list is unusable"));
        let Ok(Some((saved, _))) = read else { return nothing };

        // A copy that cannot be replaced for good, as in a read-only image, may be older than what the last run knew.
        let lasts = |dir| is_writable(dir) && !is_overlay_in_memory(dir);
        let unconfirmed = !(saved.confirmed && path.parent().is_some_and(lasts));
        StoredAccess { list: Some((saved.signature, saved.list)), carried: saved.carried, unconfirmed, ..nothing }
    }

    /// Fails only if another attempt is needed. A host without a writable state directory gets a warning.
    pub(super) fn save(&self, access: &Access, is_confirmed: bool) -> io::Result<()> {
        let Some((ours, signed)) = Saved::of(access, is_confirmed).zip(access.signed()) else { return Ok(()) };
        let realm = signed.head().realm();
        let Some(path) = self.path(realm) else {
            self.warn_unsaved(&io::Error::other("the user has no home directory"));
            return Ok(());
        };

        match merge(&path, realm, ours).map_err(at(&path)) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => {
                // The next run must not trust a copy that has missed a change.
                let _read_only = fs::remove_file(&path);
                self.warn_unsaved(&error);
                Ok(())
            }
            result => result.inspect(|()| self.is_unsaved.store(false, Ordering::Relaxed)),
        }
    }

    fn warn_unsaved(&self, error: &io::Error) {
        if !self.is_unsaved.swap(true, Ordering::Relaxed) {
            warn!(
                %error,
                "this node cannot save its access list, so after a restart it may admit a revoked device; give it a data \
                 directory, or set XDG_STATE_HOME to a writable one"
            );
        }
    }
}

fn is_writable(dir: &Path) -> bool {
    dir.is_dir() && rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok()
}

fn merge(path: &Path, realm: &Realm, ours: Saved) -> io::Result<()> {
    // The usual case: another program has saved the same list, or only the members have changed.
    if disk::has_content(path, &serde_json::to_string(&ours)?) && path.parent().is_some_and(is_writable) {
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
        let copy = UserCopy::among(vec![dir.path().to_owned()]);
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
