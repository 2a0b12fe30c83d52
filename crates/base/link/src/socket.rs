use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Once;
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpSocket};
use tracing::info;

/// Maximum connections that the kernel queues until they are accepted.
const BACKLOG: u32 = 1024;

/// The kernel settings that limit the size of a socket's buffers.
const BUFFER_LIMITS: &str =
    if cfg!(target_os = "macos") { "kern.ipc.maxsockbuf" } else { "net.core.rmem_max and wmem_max" };

pub(crate) fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// The local address to bind for sending to `peer`.
pub(crate) fn wildcard_for(peer: SocketAddr) -> SocketAddr {
    if peer.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() }
}

/// Completes when ICMP reports the port as closed or the host as unreachable. quinn ignores ICMP and would wait for its
/// timeout. Sends one datagram, which a QUIC endpoint discards.
pub(crate) async fn unreachable(address: SocketAddr) -> io::Error {
    let asked = async {
        let socket = tokio::net::UdpSocket::bind(wildcard_for(address)).await?;
        socket.connect(address).await?;
        socket.send(&[0]).await?;
        socket.recv(&mut [0; 1]).await
    };
    match asked.await {
        Err(error) => error,
        // Any reply means that the port is open.
        Ok(_) => std::future::pending().await,
    }
}

/// Whether ICMP reports the UDP port as closed within `timeout`. Sends one byte. Cancel safe.
pub async fn is_port_closed(address: SocketAddr, timeout: Duration) -> bool {
    let answer = tokio::time::timeout(timeout, unreachable(address)).await;
    answer.is_ok_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// The address families that an IPv6 wildcard socket serves. Always set, because the default differs between systems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Families {
    /// IPv6 and IPv4.
    Both,
    /// IPv6 only: another socket uses the port for IPv4.
    V6Only,
}

impl Families {
    fn apply(self, socket: SockRef<'_>, address: SocketAddr) -> io::Result<()> {
        if address.is_ipv6() { socket.set_only_v6(self == Self::V6Only) } else { Ok(()) }
    }
}

/// Binds a UDP socket with large buffers, so that bursts are not dropped.
pub(crate) fn udp(address: SocketAddr, families: Families, buffer: usize) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    families.apply(SockRef::from(&socket), address)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;

    let granted = size_buffers(&socket, buffer)?;
    if granted < buffer {
        // The limit is the host's, and each test of AutoNAT opens a socket.
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| {
            info!(wanted = buffer, granted, "UDP buffers are smaller than wanted: raise {BUFFER_LIMITS}")
        });
    }
    Ok(socket.into())
}

/// The bytes that the system grants for each buffer of a UDP socket that asks for `wanted`. Fails if no socket can be
/// opened.
pub fn granted_udp_buffer(wanted: usize) -> io::Result<usize> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    size_buffers(&socket, wanted)
}

/// Asks for both buffers, and returns the size of the smaller one.
fn size_buffers(socket: &Socket, wanted: usize) -> io::Result<usize> {
    halve_until_accepted(wanted, |size| socket.set_recv_buffer_size(size));
    halve_until_accepted(wanted, |size| socket.set_send_buffer_size(size));

    let reported = socket.recv_buffer_size()?.min(socket.send_buffer_size()?);
    Ok(granted(reported))
}

/// Linux silently caps a buffer size that is above its limit, but macOS refuses it.
fn halve_until_accepted(mut size: usize, mut set: impl FnMut(usize) -> io::Result<()>) {
    while size > 0 && set(size).is_err() {
        size /= 2;
    }
}

/// The usable size of a socket buffer. Linux reports twice that, to include its bookkeeping.
const fn granted(reported: usize) -> usize {
    if cfg!(any(target_os = "linux", target_os = "android")) { reported / 2 } else { reported }
}

/// A listening TCP socket.
pub(crate) fn tcp_listener(
    address: SocketAddr,
    families: Families,
    interface: Option<&str>,
) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Allow a restart while old connections are in TIME_WAIT.
    #[cfg(unix)]
    socket.set_reuseaddr(true)?;
    families.apply(SockRef::from(&socket), address)?;
    if let Some(interface) = interface {
        bind_device(&socket, interface)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(target_os = "linux")]
fn bind_device(socket: &TcpSocket, interface: &str) -> io::Result<()> {
    socket.bind_device(Some(interface.as_bytes()))
}

#[cfg(not(target_os = "linux"))]
fn bind_device(_: &TcpSocket, _: &str) -> io::Result<()> {
    Err(io::Error::other("only Linux can listen on an interface; use its address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_buffer_size_is_halved_until_it_is_accepted() {
        let mut tried = Vec::new();
        halve_until_accepted(4096, |size| {
            tried.push(size);
            if size > 1500 { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
        });
        assert_eq!(tried, [4096, 2048, 1024]);
    }

    #[test]
    fn a_buffer_that_is_granted_whole_is_reported_as_such() {
        const WANTED: usize = 64 << 10;
        let socket = udp(([127, 0, 0, 1], 0).into(), Families::Both, WANTED).expect("binds");
        let socket = SockRef::from(&socket);
        assert_eq!(granted(socket.recv_buffer_size().expect("is known")), WANTED);
        assert_eq!(granted(socket.send_buffer_size().expect("is known")), WANTED);
    }
}
