//! Finds listeners of one node that need the same port.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use sinew_link::Address;

use super::{Invalid, Settings};

/// The socket that a listener binds.
struct Socket {
    key: &'static str,
    /// The listener as it was configured.
    text: String,
    is_udp: bool,
    address: SocketAddr,
}

impl Socket {
    /// `None` if the system chooses the port, or if the host is a name that has to be resolved.
    fn new(key: &'static str, text: &impl ToString, is_udp: bool, host: &str, port: u16) -> Option<Self> {
        let ip: IpAddr = if host == "localhost" { Ipv4Addr::LOCALHOST.into() } else { host.parse().ok()? };
        (port != 0).then(|| Self { key, text: text.to_string(), is_udp, address: SocketAddr::new(ip, port) })
    }

    fn of_client_listener(address: &Address) -> Option<Self> {
        match address {
            Address::Quic { host, port } => Self::new("listen", address, true, host, *port),
            Address::Tls { host, port } => Self::new("listen", address, false, host, *port),
            _ => None,
        }
    }

    fn of_mesh_listener(address: &String) -> Option<Self> {
        let ["", _, host, transport, port, ..] = address.split('/').collect::<Vec<_>>()[..] else { return None };
        Self::new("mesh.listen", address, transport == "udp", host, port.parse().ok()?)
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        let (own, others) = (self.address.ip(), other.address.ip());
        let overlap = own == others || own.is_unspecified() || others.is_unspecified();
        self.is_udp == other.is_udp
            && self.address.port() == other.address.port()
            && own.is_ipv4() == others.is_ipv4()
            && overlap
    }
}

impl Settings {
    /// Compares only listeners of different keys, because those of one key may share a port across interfaces. An
    /// address that is in both `listen` and `mesh.listen` is one socket.
    pub(super) fn validate_ports(&self) -> Result<(), Invalid> {
        let mut sockets = Vec::new();
        sockets.extend(self.admin.and_then(|at| Socket::new("admin", &at, false, &at.ip().to_string(), at.port())));
        sockets.extend(self.mesh_listeners().iter().filter_map(Socket::of_mesh_listener));
        sockets.extend(self.listeners().iter().filter_map(Socket::of_client_listener));
        let protocols = self.protocol_listeners.iter();
        sockets.extend(protocols.filter_map(|at| Socket::new("protocols.listen", at, false, at.host(), at.port())));
        for (index, socket) in sockets.iter().enumerate() {
            let may_share =
                |other: &Socket| self.mesh.listen.is_some() && (other.key, socket.key) == ("mesh.listen", "listen");
            let is_same =
                |other: &Socket| other.key == socket.key || (may_share(other) && other.address == socket.address);
            let mut earlier = sockets[..index].iter().filter(|other| !is_same(other));
            if let Some(other @ Socket { key, text, .. }) = earlier.find(|other| other.conflicts_with(socket)) {
                let or = if may_share(other) { ", or give both the same host" } else { "" };
                let problem = format!("{} needs the same port as {key} ({text}); change one of them{or}", socket.text);
                return Err(Invalid { key: socket.key, problem });
            }
        }
        Ok(())
    }
}
