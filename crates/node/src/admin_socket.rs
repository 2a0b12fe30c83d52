//! The Unix socket on which an embedded node without an admin port answers the commands of its user.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use sinew_observe::{Admin, Health, Registry, Views};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tracing::info;

use crate::upkeep::Upkeep;
use crate::{Settings, runtime_dir};

const EXTENSION: &str = "admin";

/// The admin server on its socket. Dropping it removes the socket.
#[derive(Debug)]
pub(crate) struct AdminSocket {
    server: Admin<()>,
    file: Arc<Mutex<SocketFile>>,
}

#[derive(Debug)]
struct SocketFile(PathBuf);

impl AdminSocket {
    /// An embedded node that stays alone writes no file.
    pub(crate) fn is_wanted(settings: &Settings) -> bool {
        settings.is_embedded() && !settings.mesh_listeners().is_empty()
    }

    /// `None` if the socket cannot be made, as on a read-only host. The node works without it.
    pub(crate) async fn serve(registry: Registry, health: Health, views: Views, upkeep: &Upkeep) -> Option<Self> {
        let directory = runtime_dir::path();
        runtime_dir::sweep(&directory, EXTENSION).await;

        match bind(&directory) {
            Ok((listener, file)) => {
                let (listeners, current) = watch::channel(Arc::new(listener));
                let file = Arc::new(Mutex::new(file));
                let kept = Arc::downgrade(&file);
                upkeep.add(move || restore(&kept, &listeners));

                Some(Self { server: Admin::serve_private(current, registry, health, views), file })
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

/// Makes a new socket if the old one is removed, as when the user's last logout removes `XDG_RUNTIME_DIR`.
fn restore(file: &Weak<Mutex<SocketFile>>, listeners: &watch::Sender<Arc<UnixListener>>) {
    let Some(file) = file.upgrade() else { return };
    let mut file = file.lock();

    let again = || bind(&runtime_dir::path()).or_else(|_| bind(&runtime_dir::within(&std::env::temp_dir())));
    if let Some(Ok((listener, new))) = runtime_dir::is_gone(&file.0).then(again) {
        listeners.send_replace(Arc::new(listener));
        *file = new;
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
    let mut sockets = Vec::new();
    for directory in runtime_dir::all() {
        sockets.extend(runtime_dir::sweep(&directory, EXTENSION).await);
    }

    sockets.sort_by_cached_key(|path| runtime_dir::bound_at(path));
    sockets
}
