use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use sinew_observe::{Health, Scope};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::former_store;

/// Interval between write probes.
const INTERVAL: Duration = Duration::from_secs(10);

/// Shorter interval after a failure, so that a repair is noticed soon.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout of one probe.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Name of the file that is written.
const PROBE_NAME: &str = "probe";

/// One file system block, so that the write fails on a full disk.
const PROBE: [u8; 4096] = [b'.'; 4096];

/// Periodically checks that the data directory is writable, on a blocking thread. Signals `first` after the first
/// result. It also reports the stores that were set aside, until the operator has deleted them.
pub(crate) async fn watch(dir: PathBuf, health: Health, first: oneshot::Sender<()>) {
    let check = health.check("data directory", Scope::Ready);
    let mut first = Some(first);
    let mut reported = move || first.take().map(|first| first.send(()));
    loop {
        let tried = dir.clone();
        let facts = health.clone();
        let mut trying = spawn_blocking(move || {
            let former: Vec<_> = former_store::list(&tried).iter().map(|path| path.display().to_string()).collect();
            facts.state_facts(|facts| facts.former_stores = Some(former));
            write(&tried)
        });
        let written = match timeout(TIMEOUT, &mut trying).await {
            Ok(written) => written,
            Err(_) => {
                check.fail(format!("{}: no file was written within {} s", dir.display(), TIMEOUT.as_secs()));
                reported();
                // Never run two probes at once.
                trying.await
            }
        };
        let written = written.unwrap_or_else(|panic| Err(io::Error::other(panic)));
        let pause = if written.is_ok() { INTERVAL } else { RETRY_INTERVAL };
        check.report(written.map_err(|error| format!("{}: {error}", dir.display())));
        reported();
        sleep(pause).await;
    }
}

/// Writes a file to the disk and removes it again.
fn write(dir: &Path) -> io::Result<()> {
    let path = dir.join(PROBE_NAME);
    let mut file = File::create(&path)?;
    let written = file.write_all(&PROBE).and_then(|()| file.sync_all());
    drop(file);
    // Remove the file even after a failed write.
    let removed = fs::remove_file(&path);
    written.and(removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_probe_leaves_no_file_behind() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path()).expect("it takes a file");
        assert_eq!(fs::read_dir(dir.path()).expect("is read").count(), 0);
        let gone = dir.path().join("gone");
        assert_eq!(write(&gone).map_err(|error| error.kind()), Err(io::ErrorKind::NotFound));
    }
}
