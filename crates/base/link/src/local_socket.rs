//! The *local socket*: a Unix socket that stands for a TCP port on loopback, and saves the cost of TLS.
//!
//! Its name is in Linux's abstract namespace, so it has the reach of the port: every user of the network namespace, and
//! nobody outside. It goes with its process, and needs no directory. But any user can take it, even while a node holds
//! the port. So a dialer first learns from the kernel whose it is.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use tokio::net::UnixStream;

use crate::Address;
use crate::resolver::resolve;
use crate::socket::{Families, is_local};
use crate::unix_auth::Process;

/// Other systems have no abstract names.
const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// A connection to the local socket of a port. Nothing has been sent on it yet.
#[derive(Debug)]
pub struct LocalSocket {
    stream: UnixStream,
    port: SocketAddr,
    listener: Process,
}

impl LocalSocket {
    /// Connects to the local socket of the port in a `quic://` or `tls://` address, without waiting for its listener.
    /// Cancel safe.
    ///
    /// `None` if the address is not on loopback, if nobody listens, or if the kernel does not say who does.
    pub async fn connect(address: &Address) -> Option<Self> {
        let (Address::Quic { host, port } | Address::Tls { host, port }) = address else { return None };
        if !IS_SUPPORTED || !address.is_loopback() {
            return None;
        }

        for port in resolve(host, *port).await.ok()?.into_iter().filter(|port| is_local(*port)) {
            if let Ok(stream) = UnixStream::connect(path_of(port)).await {
                return Some(Self { listener: Process::at_other_end(&stream).ok()?, stream, port });
            }
        }
        None
    }

    /// Whether the listener is this process's user or root, who can read its memory anyway. Any other listener must
    /// prove who it is before it gets a secret or a message.
    pub fn is_trusted(&self) -> bool {
        [0, Process::this().user()].contains(&self.listener.user())
    }

    pub(crate) fn into_parts(self) -> (UnixStream, Address) {
        (self.stream, address_of(self.port))
    }
}

/// The ports on loopback for which a TCP listener that is bound to `bound` may offer a local socket.
pub(crate) fn ports_of(bound: SocketAddr, families: Families) -> Vec<SocketAddr> {
    let (v4, v6) = (IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST));
    let hosts = match bound.ip().to_canonical() {
        _ if !IS_SUPPORTED => Vec::new(),
        ip if ip.is_loopback() => vec![ip],
        ip if !ip.is_unspecified() => Vec::new(),
        IpAddr::V4(_) => vec![v4],
        IpAddr::V6(_) if families == Families::V6Only => vec![v6],
        IpAddr::V6(_) => vec![v4, v6],
    };
    hosts.into_iter().map(|ip| SocketAddr::new(ip, bound.port())).collect()
}

/// A leading zero byte makes a name abstract.
pub(crate) fn path_of(port: SocketAddr) -> PathBuf {
    format!("\0{}", name_of(port)).into()
}

/// For display, in the notation of `ss`.
pub(crate) fn address_of(port: SocketAddr) -> Address {
    Address::Unix(format!("@{}", name_of(port)).into())
}

fn name_of(port: SocketAddr) -> String {
    format!("sinew-{}", SocketAddr::new(port.ip().to_canonical(), port.port()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_listener_offers_only_the_loopback_ports_that_it_holds() {
        for (bound, families, names) in [
            ("127.0.0.2:7", Families::Both, &["sinew-127.0.0.2:7"][..]),
            ("[::ffff:127.0.0.1]:7", Families::Both, &["sinew-127.0.0.1:7"]),
            ("[::1]:7", Families::Both, &["sinew-[::1]:7"]),
            ("0.0.0.0:7", Families::Both, &["sinew-127.0.0.1:7"]),
            ("[::]:7", Families::Both, &["sinew-127.0.0.1:7", "sinew-[::1]:7"]),
            ("[::]:7", Families::V6Only, &["sinew-[::1]:7"]),
            ("192.0.2.7:7", Families::Both, &[]),
        ] {
            let offered: Vec<_> = ports_of(bound.parse().unwrap(), families).into_iter().map(name_of).collect();
            assert_eq!(offered, names, "{bound}");
        }
    }
}
