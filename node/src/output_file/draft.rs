//! The file that takes a download until it is whole. A program that is killed must not leave gigabytes of it behind.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, FlockOperation, OFlags, flock, linkat};
use tempfile::{Builder, TempPath};

const PREFIX: &str = ".sinew-draft-";

/// A younger draft stays even if it is not locked, because some network file systems hide the locks of other hosts.
const MIN_ABANDONED: Duration = Duration::from_secs(60);

/// Has no name where the file system allows that, so that it ends with its process. Otherwise it has a hidden name and
/// is locked, and a later download into its directory removes it.
#[derive(Debug)]
pub(super) struct Draft {
    file: File,
    name: Option<TempPath>,
}

impl Draft {
    /// A draft in the directory of `target`.
    pub(super) fn beside(target: &Path, mode: u32) -> io::Result<Self> {
        let directory = directory_of(target);
        match unnamed(directory, mode) {
            Some(file) => Ok(Self { file, name: None }),
            None => Self::named(directory, mode),
        }
    }

    /// A private draft in the temporary directory, which is for copying.
    pub(super) fn elsewhere() -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile()?, name: None })
    }

    fn named(directory: &Path, mode: u32) -> io::Result<Self> {
        remove_abandoned(directory);

        let draft = Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
        let (file, name) = draft.into_parts();
        let _has_no_locks = flock(&file, FlockOperation::NonBlockingLockExclusive);
        Ok(Self { file, name: Some(name) })
    }

    pub(super) const fn file(&self) -> &File {
        &self.file
    }

    /// Replaces `target` atomically. After a failure, the content can still be read.
    pub(super) fn rename(&mut self, target: &Path) -> io::Result<()> {
        // A link cannot replace a file, so it needs another name first.
        let link = |name: &Path| Ok(linkat(CWD, path_of(&self.file), CWD, name, AtFlags::SYMLINK_FOLLOW)?);
        let name = match self.name.take() {
            Some(name) => name,
            None => Builder::new().prefix(PREFIX).make_in(directory_of(target), link)?.into_temp_path(),
        };

        name.persist(target).map_err(|failed| {
            self.name = Some(failed.path);
            failed.error
        })
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(target_os = "linux")]
fn unnamed(directory: &Path, mode: u32) -> Option<File> {
    let flags = OFlags::TMPFILE.bits() as i32;
    let file = OpenOptions::new().read(true).write(true).custom_flags(flags).mode(mode).open(directory).ok()?;

    // Without /proc it could never get a name.
    path_of(&file).exists().then_some(file)
}

#[cfg(not(target_os = "linux"))]
const fn unnamed(_directory: &Path, _mode: u32) -> Option<File> {
    None
}

fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let is_draft = entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes());
        if is_draft && is_abandoned(&entry.path()).unwrap_or(false) {
            let _is_not_ours = fs::remove_file(entry.path());
        }
    }
}

fn is_abandoned(path: &Path) -> io::Result<bool> {
    // In a shared directory, another user may have given this name to a link or a pipe.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32;
    let file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;

    let is_old = file.metadata()?.modified()?.elapsed().is_ok_and(|age| age >= MIN_ABANDONED);
    Ok(is_old && flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_named_draft_is_removed_by_a_later_one_only_if_it_is_old_and_its_writer_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let long_ago = SystemTime::now() - 2 * MIN_ABANDONED;
        let [old, young, other] = [".sinew-draft-old", ".sinew-draft-new", ".other"].map(|name| dir.path().join(name));
        for path in [&old, &other] {
            File::create(path).unwrap().set_modified(long_ago).unwrap();
        }
        File::create(&young).unwrap();

        let mut stalled = Draft::named(dir.path(), 0o600).unwrap();
        stalled.file().set_modified(long_ago).unwrap();
        drop(Draft::named(dir.path(), 0o600).unwrap());

        assert_eq!([old, young, other].map(|path| path.exists()), [false, true, true]);
        stalled.rename(&dir.path().join("whole")).unwrap();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 3);
    }
}
