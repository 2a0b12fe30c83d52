//! Finds the node on this host.

use std::path::{Path, PathBuf};

use sinew_access::Realm;
use sinew_node::{Address, IDENTITY_NAME, SOCKET_NAME};

use super::config::{default_data_dir, node_data_dir};
use crate::cli::HostFlags;

/// The data directory of the systemd unit.
pub(super) const SERVICE_DATA_DIR: &str = "/var/lib/sinew";

/// The realm and socket of this user's node, if it has joined a realm with an access list. For root, that includes the
/// system service.
pub(super) fn joined_node() -> Option<(Realm, Address)> {
    let mut dirs = node_data_dir(&HostFlags::default()).into_iter().chain([SERVICE_DATA_DIR.into()]);
    dirs.find_map(|dir| {
        let realm = sinew_node::access::joined(&dir).ok()??;

        // With `up --nodes`, each node has a subdirectory.
        let sockets = [dir.join(SOCKET_NAME), dir.join("node-0").join(SOCKET_NAME)];
        let socket = sockets.iter().find(|socket| socket.exists()).unwrap_or(&sockets[0]);
        Some((realm, Address::Unix(std::path::absolute(socket).ok()?)))
    })
}

/// Whether `sinew up` has run here, for this user or as the system service, whose directory may not be readable.
pub(super) fn has_daemon() -> bool {
    let has_run = |dir: PathBuf| dir.join(IDENTITY_NAME).exists() || dir.join("node-0").exists();
    node_data_dir(&HostFlags::default()).is_ok_and(has_run)
        || Path::new(SERVICE_DATA_DIR).exists()
        || daemon_mark().is_some_and(|mark| mark.exists())
}

/// Makes [`has_daemon`] true for a node that has another data directory than the default.
pub(super) fn mark_daemon() {
    if let Some(mark) = daemon_mark().filter(|_| !has_daemon()) {
        // A node also runs for a user without a writable home.
        _ = mark.parent().map(std::fs::create_dir_all);
        _ = std::fs::write(mark, "");
    }
}

fn daemon_mark() -> Option<PathBuf> {
    default_data_dir().map(|dir| dir.with_extension("daemon"))
}

/// The data directories of the running nodes of all users, found by their sockets. Empty on systems other than Linux.
pub(super) fn running_nodes() -> Vec<PathBuf> {
    let table = std::fs::read("/proc/net/unix").unwrap_or_default();
    let dir = |line: &str| {
        let socket = Path::new(line.get(line.find(" /")? + 1..)?);
        socket.parent().filter(|_| socket.ends_with(SOCKET_NAME)).map(Path::to_owned)
    };
    String::from_utf8_lossy(&table).lines().filter_map(dir).collect()
}
