//! Replaces a file so that a crash leaves either its old or its new content: write, sync, rename, sync the directory.
//!
//! This is for the small files beside the log. A path must have only one writer at a time. [`replace`] ensures that
//! within a process.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::{Condvar, Mutex};

/// The paths that are being replaced, at most one per thread.
static BUSY: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static FREED: Condvar = Condvar::new();

/// The right to replace a path.
///
/// A write that has begun outlives its task. So an embedded node that restarts can meet a write of its predecessor.
struct Turn<'a>(&'a Path);

impl<'a> Turn<'a> {
    fn take(path: &'a Path) -> Self {
        let mut busy = BUSY.lock();
        while !busy.insert(path.to_owned()) {
            FREED.wait(&mut busy);
        }
        Self(path)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        BUSY.lock().remove(self.0);
        FREED.notify_all();
    }
}

/// Where the next content of `path` is written before it replaces the file.
pub fn staged(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// Writes and syncs the staged file. Only its owner can read it.
pub fn stage<T>(path: &Path, write: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    // A leftover file would keep its permissions.
    if let Err(error) = fs::remove_file(staged(path))
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut options = OpenOptions::new();
    options.create_new(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(staged(path))?;
    let written = write(&mut file)?;
    file.sync_all()?;
    Ok(written)
}

/// Puts the staged file in place.
pub fn commit(path: &Path) -> io::Result<()> {
    fs::rename(staged(path), path)
}

/// Stages and commits a file, and syncs its directory. Waits for another thread that is replacing the same path.
pub fn replace<T>(path: &Path, write: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    let _turn = Turn::take(path);

    // A partial file would keep a full disk full.
    let written = stage(path, write).inspect_err(|_| _ = fs::remove_file(staged(path)))?;
    commit(path)?;
    sync_parent(path)?;
    Ok(written)
}

/// Makes a commit of `path` survive a power cut. Does nothing on file systems that cannot sync a directory.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let Some(directory) = path.parent().filter(|_| cfg!(unix)) else { return Ok(()) };
    // The parent of a bare file name is empty.
    match File::open(directory.join("."))?.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_content_and_no_staged_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        replace(&path, |file| file.write_all(b"old")).unwrap();
        replace(&path, |file| file.write_all(b"half").and_then(|()| Err::<(), _>(ErrorKind::StorageFull.into())))
            .unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert!(!staged(&path).exists());
    }

    #[test]
    fn a_write_waits_for_the_one_that_is_running() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let (begun, has_begun) = mpsc::sync_channel(1);
        let (ended, has_ended) = mpsc::sync_channel(1);

        thread::scope(|scope| {
            let path = &path;
            scope.spawn(move || {
                has_begun.recv().unwrap();
                replace(path, |file| file.write_all(b"second")).unwrap();
                let _first_has_gone_on = ended.send(());
            });

            let slowly = |file: &mut File| {
                begun.send(()).unwrap();
                replace(&directory.path().join("other"), |file| file.write_all(b"does not wait"))?;
                let _second_waits = has_ended.recv_timeout(Duration::from_millis(200));
                file.write_all(b"first")
            };
            replace(path, slowly).unwrap();
        });

        assert_eq!(fs::read(&path).unwrap(), b"second");
    }

    #[cfg(unix)]
    #[test]
    fn a_leftover_file_passes_on_neither_content_nor_permissions() {
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        fs::write(staged(&path), "left by a crash").unwrap();
        fs::set_permissions(staged(&path), fs::Permissions::from_mode(0o644)).unwrap();
        replace(&path, |file| file.write_all(b"new")).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
