//! The Unix socket on which an embedded node without an admin port answers the commands of its user.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use sinew_link::Address;
use sinew_observe::{Admin, Health, Registry, Views};
use tokio::net::{UnixListener, UnixStream};
use tracing::info;

use crate::{Settings, runtime_dir};

const EXTENSION: &str = "admin";

/// The most sockets of one directory that are tried.
const MAX_SOCKETS: usize = 1_024;

/// A younger socket that refuses connections may be about to listen.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// The admin server on its socket. Dropping it removes the socket.
#[derive(Debug)]
pub(crate) struct AdminSocket {
    server: Admin<()>,
    file: SocketFile,
}

#[derive(Debug)]
struct SocketFile(PathBuf);

impl AdminSocket {
    /// An embedded node that stays alone writes no file.
    pub(crate) fn is_wanted(settings: &Settings) -> bool {
        let is_embedded = settings.listeners().iter().any(|address| matches!(address, Address::Memory(_)));
        is_embedded && !settings.mesh_listeners().is_empty()
    }

    /// `None` if the socket cannot be made, as on a read-only host. The node works without it.
    pub(crate) async fn serve(registry: Registry, health: Health, views: Views) -> Option<Self> {
        let directory = runtime_dir::path();
        sweep(&directory).await;

        match bind(&directory) {
            Ok((listener, file)) => {
                Some(Self { server: Admin::serve_private(listener, registry, health, views), file })
            }
            Err(error) => {
                info!(%error, directory = %directory.display(), "no admin socket: `sinew check` cannot ask this node");
                None
            }
        }
    }

    pub(crate) async fn shutdown(self) {
        drop(self.file);
        self.server.shutdown().await;
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.0);
    }
}

fn bind(directory: &Path) -> io::Result<(UnixListener, SocketFile)> {
    runtime_dir::create(directory)?;

    // The node's id would be too long: the whole path may have only about 100 bytes.
    let path = directory.join(format!("{}-{:08x}.{EXTENSION}", std::process::id(), rand::random::<u32>()));
    let listener = UnixListener::bind(&path)?;
    let file = SocketFile(path);

    fs::set_permissions(&file.0, Permissions::from_mode(0o600))?;
    Ok((listener, file))
}

/// The admin sockets of this user's embedded nodes, the oldest first.
pub async fn admin_sockets() -> Vec<PathBuf> {
    // A login shell has XDG_RUNTIME_DIR, while a service or a cron job of the same user usually does not.
    let mut directories = vec![runtime_dir::path(), runtime_dir::within(&std::env::temp_dir())];
    directories.dedup();

    let mut sockets = Vec::new();
    for directory in directories {
        sockets.extend(sweep(&directory).await);
    }

    sockets.sort_by_cached_key(|path| bound_at(path));
    sockets
}

/// Removes the sockets of processes that were killed, and returns those that are in use.
async fn sweep(directory: &Path) -> Vec<PathBuf> {
    let mut sockets: Vec<_> = runtime_dir::files(directory).collect();
    sockets.retain(|path| path.extension().is_some_and(|extension| extension == EXTENSION));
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

fn bound_at(socket: &Path) -> Option<SystemTime> {
    fs::metadata(socket).ok()?.modified().ok()
}
