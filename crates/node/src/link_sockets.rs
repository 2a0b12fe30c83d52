//! The Unix sockets through which the nodes of one user link on a host.
//!
//! No node announces its socket. Each derives the name from the other's id and epoch, and from its own namespaces. So a
//! node of another host, user or container finds no such file, and dials the network at once.

use std::io;
use std::path::PathBuf;

use ring::digest::{SHA256, digest};
use sinew_link::{Address, Identity, Listener};
use sinew_peers::LocalSockets;
use sinew_wire::PeerId;
use tracing::info;

use crate::upkeep::Upkeep;
use crate::{Settings, component_config, runtime_dir};

const EXTENSION: &str = "link";

/// The sockets of the nodes that share this one's user and namespaces.
#[derive(Debug, Clone)]
pub(crate) struct LinkSockets {
    directory: PathBuf,
    namespaces: Vec<u8>,
}

impl LinkSockets {
    /// Binds this node's socket. `None` if it wants none or cannot make one, as on a read-only host. It then uses the
    /// network in both directions.
    pub(crate) fn open(
        settings: &Settings,
        identity: &Identity,
        epoch: u64,
        upkeep: &Upkeep,
    ) -> Option<(Self, Listener)> {
        if !is_wanted(settings) {
            return None;
        }

        let opened = Self::bind(settings, identity, epoch);
        let (sockets, listener) = opened
            .inspect_err(|error| info!(%error, "no Unix socket: links to nodes on this host use the network"))
            .ok()?;

        let (directory, file) = (sockets.directory.clone(), listener.socket_file()?);
        upkeep.add(move || {
            if runtime_dir::create(&directory).is_ok() {
                file.restore();
            }
        });
        Some((sockets, listener))
    }

    fn bind(settings: &Settings, identity: &Identity, epoch: u64) -> io::Result<(Self, Listener)> {
        let sockets = Self { directory: runtime_dir::path(), namespaces: sinew_link::namespaces()? };
        runtime_dir::create(&sockets.directory)?;

        let path = sockets.path(identity.peer_id(), epoch);
        let listener = Listener::bind_for_nodes(&path, identity, &component_config::link(settings));
        Ok((sockets, listener.map_err(io::Error::other)?))
    }

    /// Removes the sockets of nodes that were killed.
    pub(crate) async fn sweep(self) {
        runtime_dir::sweep(&self.directory, EXTENSION).await;
    }

    /// A hash, because the whole path may have only about 100 bytes. With the epoch in it, a node that restarts never
    /// competes with its predecessor for the name.
    fn path(&self, node: PeerId, epoch: u64) -> PathBuf {
        let parts: [&[u8]; 3] = [&self.namespaces, node.public_key(), &epoch.to_le_bytes()];
        let hash = digest(&SHA256, &parts.concat());
        let name: String = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        self.directory.join(format!("{name}.{EXTENSION}"))
    }
}

impl LocalSockets for LinkSockets {
    fn find(&self, node: PeerId, epoch: u64) -> Option<PathBuf> {
        Some(self.path(node, epoch)).filter(|path| path.exists() && runtime_dir::check(&self.directory).is_ok())
    }
}

/// The socket takes the place of the default path. An operator who advertises other addresses, such as those of a proxy,
/// or who leaves out QUIC, has chosen another path.
fn is_wanted(settings: &Settings) -> bool {
    let has_quic = settings.listeners().iter().any(|address| matches!(address, Address::Quic { .. }));
    settings.unix_links && settings.mesh.advertise.is_empty() && has_quic
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_socket_is_found_only_from_its_namespaces_and_in_a_private_directory() {
        let parent = tempfile::tempdir().unwrap();
        let sockets = LinkSockets { directory: runtime_dir::within(parent.path()), namespaces: vec![1] };
        let node = PeerId::from_public_key([1; 32]);
        runtime_dir::create(&sockets.directory).unwrap();
        fs::write(sockets.path(node, 7), "").unwrap();

        assert_eq!(sockets.find(node, 7), Some(sockets.path(node, 7)));
        assert_eq!(sockets.find(node, 8), None);
        assert_eq!(LinkSockets { namespaces: vec![2], ..sockets.clone() }.find(node, 7), None);

        fs::set_permissions(&sockets.directory, fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(sockets.find(node, 7), None);
    }
}
