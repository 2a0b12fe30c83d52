//! Validation and inspection of multiaddresses.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use sinew_link::{Address, AddressError, Transport};

use crate::peer_id;

/// Maximum length in bytes. Even a relayed address is much shorter.
const MAX_LEN: usize = 512;

/// Parses a dialable multiaddress or a `wss://` URL, or explains what is wrong with it.
pub(crate) fn parse(text: &str) -> Result<Multiaddr, String> {
    if text.len() > MAX_LEN {
        return Err(format!("{} bytes; at most {MAX_LEN} are allowed", text.len()));
    }
    let address = match text.contains("://") {
        true => of_url(text)?,
        false => text.parse().map_err(|error: libp2p::multiaddr::Error| error.to_string())?,
    };
    check(&address)?;
    Ok(address)
}

fn of_url(text: &str) -> Result<Multiaddr, String> {
    let url: Address = text.parse().map_err(|error: AddressError| error.to_string())?;
    let web = url.web().ok_or("neither a multiaddress nor a wss:// URL")?;

    let host = web.host.parse::<IpAddr>().map_or_else(|_| Protocol::Dns(web.host.into()), Protocol::from);
    Ok(Multiaddr::from(host).with(Protocol::Tcp(web.port)).with(Protocol::Wss(web.path.into())))
}

/// The `wss://` URL of an address that is not relayed.
pub(crate) fn url(address: &Multiaddr) -> Option<Address> {
    let mut parts = address.iter();
    let host = match parts.next()? {
        Protocol::Ip4(ip) => ip.to_string(),
        Protocol::Ip6(ip) => format!("[{ip}]"),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => name.into_owned(),
        _ => return None,
    };

    match (parts.next()?, parts.next()?) {
        (Protocol::Tcp(port), Protocol::Wss(path)) if !is_relayed(address) => {
            format!("wss://{host}:{port}{path}").parse().ok()
        }
        _ => None,
    }
}

/// The `wss://` URL that an address of the overlay stands for, if any.
pub fn websocket_url(text: &str) -> Option<Address> {
    url(&parse(text).ok()?)
}

/// Whether the address of a connection is that of a WebSocket, whichever side has dialled.
pub fn is_websocket(text: &str) -> bool {
    text.parse().is_ok_and(|address| is_web(&address))
}

/// Whether the address uses a WebSocket. Its host may be a proxy, and so says nothing about where the peer is.
pub(crate) fn is_web(address: &Multiaddr) -> bool {
    address.iter().any(|part| matches!(part, Protocol::Wss(_)))
}

/// Accepts `host/transport[/p2p/ID]`, followed by `/p2p-circuit[/p2p/ID]` if the address is relayed.
pub(crate) fn check(address: &Multiaddr) -> Result<(), String> {
    if address.len() > MAX_LEN {
        return Err(format!("{} bytes; at most {MAX_LEN} are allowed", address.len()));
    }
    let mut parts = address.iter().peekable();
    match parts.next() {
        Some(Protocol::Ip4(_) | Protocol::Ip6(_) | Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)) => {}
        Some(other) => return Err(format!("begins with {other}; /ip4, /ip6, /dns, /dns4 and /dns6 are supported")),
        None => return Err("empty".into()),
    }
    match parts.next() {
        Some(Protocol::Tcp(_)) => _ = parts.next_if(|part| matches!(part, Protocol::Wss(_))),
        Some(Protocol::Udp(_)) if parts.next() == Some(Protocol::QuicV1) => {}
        _ => return Err("needs /tcp/PORT or /udp/PORT/quic-v1 after the host".into()),
    }
    let relay = parts.next_if(|part| matches!(part, Protocol::P2p(_)));
    if parts.next_if(|part| matches!(part, Protocol::P2pCircuit)).is_some() {
        if relay.is_none() {
            return Err("needs /p2p/ID of the relay before /p2p-circuit".into());
        }
        parts.next_if(|part| matches!(part, Protocol::P2p(_)));
    }
    match parts.next() {
        None => Ok(()),
        Some(rest) => Err(format!("{rest} is not supported there")),
    }
}

/// The address without the `/p2p/ID` at its end, and that id.
pub(crate) fn split_peer(mut address: Multiaddr) -> (Multiaddr, Option<PeerId>) {
    match address.pop() {
        Some(Protocol::P2p(peer)) => (address, Some(peer)),
        Some(other) => (address.with(other), None),
        None => (address, None),
    }
}

/// The relay in a relayed address.
pub(crate) fn relay_of(address: &Multiaddr) -> Option<PeerId> {
    let mut before = None;
    for part in address {
        match part {
            Protocol::P2p(peer) => before = Some(peer),
            Protocol::P2pCircuit => return before,
            _ => {}
        }
    }
    None
}

/// The relay or the carrier in the address of a connection, if the connection is not direct.
pub fn relay_in(text: &str) -> Option<sinew_wire::PeerId> {
    peer_id::from_libp2p(&relay_of(&text.parse().ok()?)?)
}

/// Whether a multiaddress is direct, and has a name or an IP address that means the same host in every network.
pub fn is_public_address(text: &str) -> bool {
    let Ok(address) = text.parse::<Multiaddr>() else { return false };

    match address.iter().next() {
        _ if is_relayed(&address) => false,
        Some(Protocol::Ip4(ip)) => is_global(ip.into()),
        Some(Protocol::Ip6(ip)) => is_global(ip.into()),
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)) => zoned(&address).is_none(),
        _ => false,
    }
}

/// Whether the address is outside the ranges for one host, for private networks, and for the NATs of carriers.
pub(crate) fn is_global(ip: IpAddr) -> bool {
    let is_private = match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_private() || ip.is_link_local() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    };
    !is_private && !ip.is_loopback() && !ip.is_unspecified()
}

pub(crate) fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| matches!(part, Protocol::P2pCircuit))
}

pub(crate) fn ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next() {
        _ if is_web(address) => None,
        Some(Protocol::Ip4(ip)) => Some(ip.into()),
        Some(Protocol::Ip6(ip)) => Some(ip.into()),
        _ => zoned(address).map(|(ip, _)| ip.into()),
    }
}

/// A link-local IPv6 address with its interface, such as `fe80::1%eth0`, and that text. It stands in the place of a name,
/// because `/ip6` has no room for the interface.
fn zoned(address: &Multiaddr) -> Option<(Ipv6Addr, Cow<'_, str>)> {
    let (Protocol::Dns(host) | Protocol::Dns6(host)) = address.iter().next()? else { return None };
    let ip = host.split_once('%')?.0.parse().ok().filter(Ipv6Addr::is_unicast_link_local)?;
    Some((ip, host))
}

/// The address's IP address, with its interface if it has one, and this port.
fn at_port(address: &Multiaddr, port: u16) -> Option<SocketAddr> {
    match zoned(address) {
        // The C library only looks up the number of the interface, and asks no name server.
        Some((_, host)) => (&*host, port).to_socket_addrs().ok()?.next(),
        None => Some(SocketAddr::new(ip(address)?, port)),
    }
}

/// The first host and port of an address, normalised so that QUIC and TCP compare equal.
pub(crate) fn host_and_port(address: &Multiaddr) -> Option<Multiaddr> {
    let mut parts = address.iter();
    match (parts.next()?, parts.next()?) {
        _ if is_web(address) => None,
        (host, Protocol::Udp(port) | Protocol::Tcp(port)) => Some(Multiaddr::from(host).with(Protocol::Tcp(port))),
        _ => None,
    }
}

pub(crate) fn is_loopback(address: &Multiaddr) -> bool {
    ip(address).is_some_and(|ip| ip.is_loopback())
}

/// Whether the address is unspecified or link-local, and so useless to other hosts.
pub(crate) fn is_local_only(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_unspecified(),
        Some(Protocol::Ip6(ip)) => ip.is_unspecified() || ip.is_unicast_link_local(),
        _ => zoned(address).is_some(),
    }
}

/// Whether the address uses QUIC. For a relayed address, this refers to the hop to the relay.
pub(crate) fn is_quic(address: &Multiaddr) -> bool {
    matches!(address.iter().nth(2), Some(Protocol::QuicV1))
}

/// The socket of a QUIC address.
pub(crate) fn quic_socket(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter().skip(1);
    match (parts.next()?, parts.next()?) {
        (Protocol::Udp(port), Protocol::QuicV1) => at_port(address, port),
        _ => None,
    }
}

/// The socket of an address that has only an IP address and a port. [`Transport::Tls`] stands for TCP.
pub(crate) fn socket(address: &Multiaddr) -> Option<(Transport, SocketAddr)> {
    let parts: Vec<_> = address.iter().skip(1).collect();
    let (transport, port) = match parts[..] {
        [Protocol::Udp(port), Protocol::QuicV1] | [Protocol::Udp(port), Protocol::QuicV1, Protocol::P2p(_)] => {
            (Transport::Quic, port)
        }
        [Protocol::Tcp(port)] | [Protocol::Tcp(port), Protocol::P2p(_)] => (Transport::Tls, port),
        _ => return None,
    };
    Some((transport, at_port(address, port)?))
}

/// The transport and socket of a multiaddress that is direct and has an IP address. [`Transport::Tls`] stands for TCP.
pub fn socket_of(text: &str) -> Option<(Transport, SocketAddr)> {
    socket(&text.parse().ok()?)
}

pub(crate) fn of_socket(transport: Transport, socket: SocketAddr) -> Multiaddr {
    let host = Multiaddr::from(socket.ip());
    match transport {
        Transport::Quic => host.with(Protocol::Udp(socket.port())).with(Protocol::QuicV1),
        _ => host.with(Protocol::Tcp(socket.port())),
    }
}

/// Whether the host is a DNS name to resolve before the dial. A WebSocket needs the name itself.
pub(crate) fn has_name(address: &Multiaddr) -> bool {
    let is_name = matches!(address.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)));
    is_name && !is_web(address) && zoned(address).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "12D3KooWPjceQrSwdWXPyLLeABRXmuqt69Rg3sBYbU1Nft9HyQ6X";

    #[test]
    fn supported_addresses() {
        for good in [
            "/ip4/127.0.0.1/tcp/4500".to_owned(),
            "/ip6/::1/udp/4500/quic-v1".to_owned(),
            format!("/dns4/node/tcp/4500/p2p/{ID}"),
            format!("/dns/node/udp/4500/quic-v1/p2p/{ID}/p2p-circuit"),
            format!("/ip4/10.0.0.1/tcp/1/p2p/{ID}/p2p-circuit/p2p/{ID}"),
        ] {
            assert_eq!(parse(&good).map(|address| address.to_string()), Ok(good));
        }
    }

    #[test]
    fn unsupported_addresses() {
        for bad in [
            String::new(),
            "localhost:4500".into(),
            "/ip4/127.0.0.1".into(),
            "/ip4/127.0.0.1/udp/4500".into(),
            "/ip4/127.0.0.1/udp/4500/quic".into(),
            "/unix/tmp".into(),
            "/dnsaddr/bootstrap.example".into(),
            format!("/p2p/{ID}"),
            "/ip4/127.0.0.1/tcp/4500/p2p-circuit".into(),
            format!("/ip4/127.0.0.1/tcp/4500/p2p/{ID}/tcp/1"),
            format!("/ip4/127.0.0.1/tcp/1/p2p/{ID}/p2p-circuit/p2p/{ID}/p2p-circuit"),
            format!("/dns4/{}/tcp/1", "a".repeat(600)),
        ] {
            assert!(parse(&bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_a_direct_address_outside_the_private_ranges_is_public() {
        for host in ["ip4/203.0.113.1", "ip4/100.128.0.1", "ip6/2001:db8::1", "dns4/hub.example.org"] {
            assert!(is_public_address(&format!("/{host}/tcp/1/p2p/{ID}")), "{host}");
            assert!(!is_public_address(&format!("/{host}/tcp/1/p2p/{ID}/p2p-circuit")), "{host}");
        }
        for host in ["ip4/192.168.1.2", "ip4/100.64.0.1", "ip4/127.0.0.1", "ip6/fd00::1", "ip6/::1"] {
            assert!(!is_public_address(&format!("/{host}/tcp/1")), "{host}");
        }
    }

    #[test]
    fn parts() {
        let relayed = parse(&format!("/ip4/10.0.0.1/tcp/1/p2p/{ID}/p2p-circuit")).unwrap();
        assert_eq!(relay_of(&relayed), Some(ID.parse().unwrap()));
        assert!(is_relayed(&relayed) && !is_quic(&relayed));
        assert!(is_quic(&parse("/ip4/10.0.0.1/udp/1/quic-v1").unwrap()));
        let (bare, peer) = split_peer(parse(&format!("/dns4/node/tcp/1/p2p/{ID}")).unwrap());
        assert_eq!((bare.to_string().as_str(), peer), ("/dns4/node/tcp/1", Some(ID.parse().unwrap())));
        assert!(has_name(&bare) && relay_of(&bare).is_none());
        assert_eq!(split_peer(bare.clone()), (bare, None));
    }
}
