//! The directory in which the running nodes of one user leave their notes and sockets.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio::net::UnixStream;

/// The most sockets of one directory that are tried.
const MAX_SOCKETS: usize = 1_024;

/// A younger socket that refuses connections may be about to listen.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// The directory of this process.
pub(crate) fn path() -> PathBuf {
    within(&of_login().unwrap_or_else(std::env::temp_dir))
}

/// The XDG specification says to ignore a relative path.
fn of_login() -> Option<PathBuf> {
    std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|path| path.is_absolute())
}

/// The directories in which this user's nodes may be.
pub(crate) fn all() -> Vec<PathBuf> {
    // A login shell has XDG_RUNTIME_DIR, while a service or a cron job of the same user usually does not.
    let mut directories = vec![path(), within(&std::env::temp_dir())];

    if !of_login().is_some_and(|directory| directory.is_dir()) {
        directories.push(within(&Path::new("/run/user").join(rustix::process::getuid().as_raw().to_string())));

        // On Linux, each line ends with the path of a bound socket.
        let sockets = String::from_utf8_lossy(&fs::read("/proc/net/unix").unwrap_or_default()).into_owned();
        let parents = sockets.lines().filter_map(|line| Path::new(&line[line.find('/')?..]).parent());
        directories.extend(parents.filter(|parent| parent.ends_with(within(Path::new("")))).map(Path::to_owned));
    }

    directories.sort();
    directories.dedup();
    directories
}

pub(crate) fn within(parent: &Path) -> PathBuf {
    parent.join(format!("sinew-mesh-{}", rustix::process::getuid().as_raw()))
}

pub(crate) fn create(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => check(directory),
    }
}

/// The files in the directory. There are none if it is missing or not private.
pub(crate) fn files(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = check(directory).and_then(|()| fs::read_dir(directory));
    entries.into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path()))
}

/// Another user must neither choose the nodes that this one joins, nor reach its sockets.
pub(crate) fn check(directory: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(directory)?;
    if found.is_dir() && found.uid() == rustix::process::getuid().as_raw() && found.mode() & 0o077 == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!("{} is not a private directory of this user", directory.display())))
}

/// Of the sockets with this extension, removes those of processes that were killed, and returns those that are in use.
pub(crate) async fn sweep(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut sockets: Vec<_> = files(directory).collect();
    sockets.retain(|path| path.extension().is_some_and(|found| found == extension));
    sockets.truncate(MAX_SOCKETS);

    let mut in_use = Vec::new();
    for path in sockets {
        let is_refused =
            UnixStream::connect(&path).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);

        if !is_refused {
            in_use.push(path);
        } else if bound_at(&path).and_then(|time| time.elapsed().ok()) > Some(ABANDONED_AFTER) {
            let _gone = fs::remove_file(&path);
        }
    }
    in_use
}

/// False also for a file that this process may not look at.
pub(crate) fn is_gone(file: &Path) -> bool {
    fs::symlink_metadata(file).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

pub(crate) fn bound_at(socket: &Path) -> Option<SystemTime> {
    fs::metadata(socket).ok()?.modified().ok()
}
