//! Tests whether anything listens at an address, without opening a session.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, bail};
use sinew_node::Address;
use tokio::net::{TcpStream, UdpSocket, UnixStream};
use tokio::time::{Instant, timeout};

/// Interval between retransmissions of the probe.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Most addresses tried per host name.
const MAX_ADDRESSES: usize = 8;

/// A version reserved for forcing version negotiation (RFC 9000, section 15).
const NO_VERSION: [u8; 4] = [0x1a, 0x2a, 0x3a, 0x4a];

/// A QUIC endpoint ignores initial datagrams shorter than this.
const FIRST_PACKET: usize = 1200;

/// The probe's connection ids. The response swaps them.
const TO: [u8; 8] = *b"sinewdoc";
const FROM: [u8; 8] = *b"whoisup?";

/// Probes an address and returns the response time.
pub(super) async fn probe(address: &Address, limit: Duration) -> anyhow::Result<Duration> {
    sinew_link::look_up(address).await?;

    let begun = Instant::now();
    let answer = async {
        if let Some(target) = address.web() {
            return sinew_link::open_websocket(target, sinew_link::Plane::Link)
                .await
                .map(drop)
                .map_err(anyhow::Error::from);
        }
        match address {
            Address::Unix(path) => UnixStream::connect(path).await.map(drop).map_err(anyhow::Error::from),
            Address::Tls { host, port } => {
                TcpStream::connect(&*resolve(host, *port).await?).await.map(drop).map_err(anyhow::Error::from)
            }
            Address::Quic { host, port } => first_quic(&resolve(host, *port).await?).await,
            Address::Memory(_) => bail!("only the node's own process can connect to it"),
        }
    };
    match timeout(limit, answer).await {
        Ok(answer) => answer.map(|()| begun.elapsed()),
        Err(_) => bail!("no answer within {} ms", limit.as_millis()),
    }
}

/// Resolves a listen address to addresses to connect to.
async fn resolve(host: &str, port: u16) -> anyhow::Result<Vec<SocketAddr>> {
    let found = sinew_link::resolve(host, port).await.with_context(|| format!("{host} is not found"))?;
    Ok(found.into_iter().take(MAX_ADDRESSES).map(from_here).collect())
}

/// Replaces a wildcard listen address with the loopback address.
pub(super) fn from_here(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port()),
        IpAddr::V6(ip) if ip.is_unspecified() => SocketAddr::new(Ipv6Addr::LOCALHOST.into(), address.port()),
        _ => address,
    }
}

/// Succeeds as soon as one of the addresses responds.
async fn first_quic(addresses: &[SocketAddr]) -> anyhow::Result<()> {
    anyhow::ensure!(!addresses.is_empty(), "the name has no address");
    futures::future::select_ok(addresses.iter().map(|address| Box::pin(ask_quic(*address)))).await?;
    Ok(())
}

/// Sends probes until a version negotiation packet or a network error arrives.
async fn ask_quic(address: SocketAddr) -> io::Result<()> {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    let mut answer = [0; 1500];
    loop {
        socket.send(&question()).await?;
        if let Ok(received) = timeout(RETRY_INTERVAL, socket.recv(&mut answer)).await
            && is_answer(answer.get(..received?).unwrap_or_default())
        {
            return Ok(());
        }
    }
}

/// An initial packet with an unsupported version.
fn question() -> Vec<u8> {
    let mut packet = vec![0xc0];
    packet.extend_from_slice(&NO_VERSION);
    for id in [TO, FROM] {
        packet.push(id.len() as u8);
        packet.extend_from_slice(&id);
    }
    packet.resize(FIRST_PACKET, 0);
    packet
}

/// A version negotiation packet that answers ours: long header, version 0, our connection ids.
fn is_answer(packet: &[u8]) -> bool {
    let mut ours = vec![0, 0, 0, 0];
    for id in [FROM, TO] {
        ours.push(id.len() as u8);
        ours.extend_from_slice(&id);
    }
    packet.first().is_some_and(|first| first & 0x80 != 0) && packet.get(1..).is_some_and(|rest| rest.starts_with(&ours))
}

/// The QUIC or TCP endpoint of a multiaddress. `None` for relayed and other addresses, which can't be probed.
pub(super) fn of_multiaddress(text: &str) -> Option<Address> {
    if text.contains("/p2p-circuit") {
        return None;
    }
    let mut parts = text.split('/').skip(1);
    let host = match (parts.next()?, parts.next()?) {
        ("ip4" | "ip6" | "dns" | "dns4" | "dns6", host) => host.to_owned(),
        _ => return None,
    };
    match (parts.next()?, parts.next()?.parse().ok()?, parts.next()) {
        ("udp", port, Some("quic-v1")) => Some(Address::Quic { host, port }),
        ("tcp", port, _) => Some(Address::Tls { host, port }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiaddresses_are_taken_apart() {
        let of = |text| of_multiaddress(text).map(|address| address.to_string());
        assert_eq!(of("/ip4/127.0.0.1/udp/4500/quic-v1/p2p/12D3KooW").as_deref(), Some("quic://127.0.0.1:4500"));
        assert_eq!(of("/ip6/::1/tcp/4500").as_deref(), Some("tls://[::1]:4500"));
        assert_eq!(of("/dns4/node1/tcp/4500/p2p/x").as_deref(), Some("tls://node1:4500"));
        for text in [
            "",
            "/ip4/1.2.3.4",
            "/ip4/1.2.3.4/udp/1",
            "/ip4/1.2.3.4/udp/x/quic-v1",
            "/unix/a/b/c",
            "/ip4/1.2.3.4/udp/1/quic-v1/p2p/x/p2p-circuit",
        ] {
            assert_eq!(of(text), None, "{text}");
        }
    }

    #[test]
    fn only_a_response_to_our_probe_is_accepted() {
        let mut answer = vec![0x80, 0, 0, 0, 0, 8];
        answer.extend_from_slice(&FROM);
        answer.push(8);
        answer.extend_from_slice(&TO);
        answer.extend_from_slice(&[0, 0, 0, 1]);
        assert!(is_answer(&answer));
        assert!(!is_answer(&question()), "an echo");
        assert!(!is_answer(&answer[..20]) && !is_answer(b"") && !is_answer(b"\x80"));
    }

    #[tokio::test]
    async fn a_listener_that_does_not_speak_quic_fails_the_probe() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let port = silent.local_addr().expect("it is bound").port();
        let quic = Address::Quic { host: "127.0.0.1".to_owned(), port };
        assert!(probe(&quic, RETRY_INTERVAL * 2).await.is_err());
        drop(silent);
        let closed = probe(&quic, Duration::from_secs(5)).await.expect_err("nobody is there").to_string();
        assert!(closed.contains("refused"), "{closed}");
    }
}
