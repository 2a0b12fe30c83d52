//! Replaces a file so that a crash leaves either its old or its new content: write, sync, rename.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// Where the next content of `path` is written before it replaces the file.
pub(crate) fn staged(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// Writes and syncs the staged file. Only its owner can read it.
pub(crate) fn stage<T>(path: &Path, write: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    let mut options = OpenOptions::new();
    options.create(true).truncate(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(staged(path))?;
    let written = write(&mut file)?;
    file.sync_all()?;
    Ok(written)
}

/// Puts the staged file in place.
pub(crate) fn commit(path: &Path) -> io::Result<()> {
    fs::rename(staged(path), path)
}

/// Stages and commits a file.
pub(crate) fn replace<T>(path: &Path, write: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    // A partial file would keep a full disk full.
    let written = stage(path, write).inspect_err(|_| _ = fs::remove_file(staged(path)))?;
    commit(path)?;
    Ok(written)
}

/// Makes a commit of `path` survive a power cut. Fails on file systems that cannot sync a directory.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().filter(|_| cfg!(unix)).map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}
