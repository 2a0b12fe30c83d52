//! What a node takes from its host: randomness, the wall clock, files and threads.
//!
//! The rest of the crate reaches these only through this file, and the monotonic clock through the runtime. So the
//! simulation can put a host of its own under each node.

use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use sinew_connection::clock;
use sinew_store::{Directory, Disk, FileSystem, Space, atomic_file};
use tokio::task::JoinError;

/// systemd-timesyncd touches it at each synchronisation, by default at least every 35 minutes.
const SYNC_FILE: &str = "/run/systemd/timesync/synchronized";

/// The keys of hashes. Tests fix them, because the order of a map decides whom its iteration or drop wakes first.
#[cfg(not(test))]
pub(crate) type HashKeys = std::hash::RandomState;
#[cfg(test)]
pub(crate) type HashKeys = std::hash::BuildHasherDefault<std::hash::DefaultHasher>;

#[expect(clippy::disallowed_types, reason = "it gets its keys here")]
pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, HashKeys>;
#[expect(clippy::disallowed_types, reason = "it gets its keys here")]
pub(crate) type HashSet<T> = std::collections::HashSet<T, HashKeys>;

/// The functions of the same names describe the methods.
pub(crate) trait Host: Send + Sync {
    fn random(&self) -> u64;
    fn wall_clock(&self) -> Duration;
    fn last_time_sync(&self) -> Option<u64>;
    fn is_slice_over(&self, started: Instant, slice: Duration) -> bool;
    fn read_file(&self, path: &Path) -> io::Result<Vec<u8>>;
    fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;
    fn space(&self, path: &Path) -> io::Result<Space>;
    fn may_exist(&self, path: &Path) -> bool;
    fn directory(&self, path: &Path, space: Option<Space>) -> Directory;
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    fn move_aside(&self, path: &Path, aside: &Path, keep: bool) -> io::Result<()>;
}

/// A host without threads. Their work runs in tasks, and takes virtual time.
#[cfg(test)]
pub(crate) trait Simulated: Host {
    /// Lasts as long as the disk or the scheduler delays one piece of work.
    fn delay(&self) -> futures::future::BoxFuture<'_, ()>;
}

#[cfg(test)]
thread_local! {
    /// The host of the node whose turn it is.
    pub(crate) static SIMULATED: std::cell::RefCell<Option<Arc<dyn Simulated>>> = const { std::cell::RefCell::new(None) };
}

#[cfg(test)]
pub(crate) fn simulated() -> Option<Arc<dyn Simulated>> {
    SIMULATED.with_borrow(Clone::clone)
}

fn with<T>(call: impl FnOnce(&dyn Host) -> T) -> T {
    #[cfg(test)]
    if let Some(host) = simulated() {
        return call(&*host);
    }
    call(&Real)
}

pub(crate) fn random() -> u64 {
    with(|host| host.random())
}

/// The range must not be empty.
pub(crate) fn random_in(range: Range<u64>) -> u64 {
    range.start + random() % (range.end - range.start)
}

/// The time since 1970.
pub(crate) fn wall_clock() -> Duration {
    with(|host| host.wall_clock())
}

pub(crate) fn wall_clock_ms() -> u64 {
    u64::try_from(wall_clock().as_millis()).unwrap_or(u64::MAX)
}

/// When the wall clock was last synchronised, in milliseconds since 1970.
pub(crate) fn last_time_sync() -> Option<u64> {
    with(|host| host.last_time_sync())
}

/// Whether work that never waits has used up its time. Virtual time would not pass during such work.
pub(crate) fn is_slice_over(started: Instant, slice: Duration) -> bool {
    with(|host| host.is_slice_over(started, slice))
}

pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    with(|host| host.read_file(path))
}

/// Atomically and durably creates or replaces a small file.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    with(|host| host.replace_file(path, bytes))
}

/// The capacity of the file system with this directory.
pub(crate) fn space(path: &Path) -> io::Result<Space> {
    with(|host| host.space(path))
}

/// False only if the directory is known not to exist.
pub(crate) fn may_exist(path: &Path) -> bool {
    with(|host| host.may_exist(path))
}

/// The directory of a replica, with files of a size that suits a disk with this `space`. It need not exist yet.
pub(crate) fn directory(path: &Path, space: Option<Space>) -> Directory {
    with(|host| host.directory(path, space))
}

/// Durably creates a directory, unless it exists.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    with(|host| host.create_directory(path))
}

/// Renames a directory, and then deletes it unless `keep` is set. So a crash leaves `path` complete or absent.
pub(crate) fn move_aside(path: &Path, aside: &Path, keep: bool) -> io::Result<()> {
    with(|host| host.move_aside(path, aside, keep))
}

/// Runs work that may wait for the disk. Once the future was polled, the work goes on even if it is dropped.
#[expect(clippy::disallowed_methods, reason = "the simulation takes the other branch")]
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    #[cfg(test)]
    if let Some(host) = simulated() {
        let delayed = async move {
            host.delay().await;
            let result = work();
            host.delay().await;
            result
        };
        return tokio::spawn(delayed).await;
    }
    tokio::task::spawn_blocking(work).await
}

struct Real;

#[expect(clippy::disallowed_methods, reason = "the simulation replaces this host")]
impl Host for Real {
    fn random(&self) -> u64 {
        rand::random()
    }

    fn wall_clock(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn last_time_sync(&self) -> Option<u64> {
        let touched = fs::metadata(SYNC_FILE).ok()?.modified().ok()?;
        Some(touched.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64)
    }

    fn is_slice_over(&self, started: Instant, slice: Duration) -> bool {
        clock::since(started) >= slice
    }

    fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        atomic_file::replace(path, |file| file.write_all(bytes))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        FileSystem(path.to_owned()).space()
    }

    fn may_exist(&self, path: &Path) -> bool {
        path.try_exists().unwrap_or(true)
    }

    fn directory(&self, path: &Path, space: Option<Space>) -> Directory {
        let directory = Directory::new(Arc::new(FileSystem(path.to_owned())), rand::random());
        match space {
            Some(space) => directory.sized_for(space),
            None => directory,
        }
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        FileSystem(path.to_owned()).create()
    }

    fn move_aside(&self, path: &Path, aside: &Path, keep: bool) -> io::Result<()> {
        fs::rename(path, aside)?;
        FileSystem(aside.with_file_name("")).sync()?;
        if keep { Ok(()) } else { fs::remove_dir_all(aside) }
    }
}
