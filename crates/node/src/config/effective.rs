//! Values that are derived from other keys when their own key is unset.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use sinew_link::{Address, DEFAULT_PORT};

use super::validate::MAX_SOCKET_PATH;
use super::{BACKUP_SOCKET_NAME, IDENTITY_NAME, MESH_PORT, Mesh, SOCKET_NAME, Settings, name};

impl Mesh {
    /// The configured mesh listeners, or else the default ones. A node uses [`Settings::mesh_listeners`].
    pub fn listeners(&self) -> Vec<String> {
        let defaults =
            || [format!("/ip4/127.0.0.1/udp/{MESH_PORT}/quic-v1"), format!("/ip4/127.0.0.1/tcp/{MESH_PORT}")].to_vec();
        self.listen.clone().unwrap_or_else(defaults)
    }

    /// Whether only this host can reach the node on a multiaddress.
    pub fn is_loopback(multiaddress: &str) -> bool {
        let mut parts = multiaddress.split('/').skip(1);
        let (kind, host) = (parts.next(), parts.next().unwrap_or_default());
        match kind {
            Some("ip4" | "ip6") => host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
            Some("dns" | "dns4" | "dns6") => host == "localhost",
            _ => false,
        }
    }
}

impl Settings {
    /// A node that serves only its own process and opens no port, socket or file. Clients connect to `memory://NAME`.
    /// The name must be unique within the process. It names the listener; the field `name` names the node.
    ///
    /// ```
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = sinew_node::Node::start_with(sinew_node::Settings::embedded("my-app")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn embedded(name: &str) -> Self {
        Self { listen: Some(vec![Address::Memory(name.to_owned())]), admin: None, ..Self::default() }
    }

    /// The configured name, or else the host name.
    pub fn node_name(&self) -> String {
        self.name.clone().unwrap_or_else(name::of_host)
    }

    /// Where clients connect, with the defaults filled in.
    pub fn listeners(&self) -> Vec<Address> {
        if let Some(listen) = &self.listen {
            return listen.clone();
        }
        let host = || "127.0.0.1".to_owned();
        let mut listeners =
            vec![Address::Quic { host: host(), port: DEFAULT_PORT }, Address::Tls { host: host(), port: DEFAULT_PORT }];
        listeners.extend(self.default_socket());
        listeners
    }

    /// The socket in the data directory, unless its path would be too long.
    pub(super) fn default_socket(&self) -> Option<Address> {
        socket_in(self.data_dir.as_deref()?, SOCKET_NAME)
    }

    /// The data directory of a daemon, if its path is too long for a socket.
    pub(crate) fn data_dir_without_socket(&self) -> Option<&Path> {
        let has_socket = self.listeners().iter().any(|address| matches!(address, Address::Unix(_)));
        self.data_dir.as_deref().filter(|_| !has_socket && !self.is_embedded() && self.default_socket().is_none())
    }

    /// The mesh listeners that the node opens; empty for a standalone node. A node with only `memory://` listeners is
    /// standalone unless [`Settings::mesh`] sets an address or enables the relay server.
    pub fn mesh_listeners(&self) -> Vec<String> {
        let Mesh { listen, bootstrap, external, advertise, relay_server, .. } = &self.mesh;
        let joins_mesh = !(bootstrap.is_empty() && external.is_empty() && advertise.is_empty()) || *relay_server;
        if listen.is_none() && self.is_in_memory() && !joins_mesh { Vec::new() } else { self.mesh.listeners() }
    }

    /// Where a local backup reaches a daemon whose `listen` lacks the usual socket.
    pub(crate) fn backup_listener(&self) -> Option<Address> {
        let data_dir = self.data_dir.as_deref().filter(|_| !self.is_embedded())?;
        let usual = [self.default_socket(), Some(Address::Unix(data_dir.join(SOCKET_NAME)))];
        let has_usual = self.listeners().into_iter().any(|address| usual.contains(&Some(address)));
        socket_in(data_dir, BACKUP_SOCKET_NAME).filter(|_| !has_usual)
    }

    /// Whether the node has clients in its own process.
    pub(crate) fn is_embedded(&self) -> bool {
        self.listeners().iter().any(|address| matches!(address, Address::Memory(_)))
    }

    /// Whether all clients are in the same process.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.listeners().iter().all(|address| matches!(address, Address::Memory(_)))
    }

    /// File of the identity key; `None` when nothing is kept on disk.
    pub fn identity_file(&self) -> Option<PathBuf> {
        self.identity.clone().or_else(|| self.data_dir.as_ref().map(|dir| dir.join(IDENTITY_NAME)))
    }
}

/// The socket in a data directory. Its path is absolute so that clients can use the URL, unless that is too long.
/// `None` if the path as given is too long as well.
fn socket_in(data_dir: &Path, name: &str) -> Option<Address> {
    let path = data_dir.join(name);
    let mut paths = std::path::absolute(&path).into_iter().chain([path]);
    paths.find(|path| path.as_os_str().len() <= MAX_SOCKET_PATH).map(Address::Unix)
}
