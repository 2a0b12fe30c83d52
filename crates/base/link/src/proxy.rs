//! The PROXY protocol, versions 1 and 2, with which a load balancer names the client of a TCP connection.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The longest header of version 1.
const MAX_LINE: usize = 107;

/// The longest header of version 2 that is accepted. Balancers add a few hundred bytes at most.
const MAX_BINARY: usize = 4 << 10;

/// The load balancers whose connections start with a PROXY header. By default there are none.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    networks: Vec<IpNet>,
    ports: Vec<u16>,
}

impl Proxies {
    /// `from` has addresses and networks. They apply to the listeners on `ports`, or to all if that is empty.
    ///
    /// # Errors
    /// An entry of `from` is neither. The text names it.
    pub fn new(from: &[String], ports: &[u16]) -> Result<Self, String> {
        let parse = |text: &String| {
            let network = text.parse::<IpNet>().or_else(|_| text.parse().map(|ip: IpAddr| ip.to_canonical().into()));
            network.map_err(|_| format!("{text:?} is not an IP address, or a network such as 10.0.0.0/24"))
        };
        Ok(Self { networks: from.iter().map(parse).collect::<Result<_, _>>()?, ports: ports.to_vec() })
    }

    /// Whether a connection from `peer` to the listener on `port` must start with a header. No other one may.
    pub fn includes(&self, peer: IpAddr, port: u16) -> bool {
        (self.ports.is_empty() || self.ports.contains(&port))
            && self.networks.iter().any(|network| network.contains(&peer.to_canonical()))
    }
}

/// Reads the header and no byte beyond it, without a timeout. Returns the client's address, or that of `proxy` if the
/// header names none. `None` if the connection ends before its first byte, as a health check does.
///
/// A loopback address is returned as `0.0.0.0`: it is the balancer's own, and must not get the rights of this host.
pub async fn read_proxy_header(
    stream: &mut (impl AsyncRead + Unpin),
    proxy: SocketAddr,
) -> io::Result<Option<SocketAddr>> {
    let named = match stream.read_u8().await {
        Err(_) => return Ok(None),
        Ok(b'P') => read_line(stream).await?,
        Ok(b'\r') => read_binary(stream).await?,
        Ok(_) => return Err(invalid("the connection does not start with one")),
    };
    let client = named.unwrap_or(proxy);
    let ip = Some(client.ip().to_canonical()).filter(|ip| !ip.is_loopback());
    Ok(Some(SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), client.port())))
}

async fn read_line(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut line = vec![b'P'];
    while !line.ends_with(b"\n") && line.len() < MAX_LINE {
        line.push(stream.read_u8().await?);
    }
    Ok(match v1::Header::try_from(line.as_slice()).map_err(invalid)?.addresses {
        v1::Addresses::Tcp4(named) => Some((named.source_address, named.source_port).into()),
        v1::Addresses::Tcp6(named) => Some((named.source_address, named.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

async fn read_binary(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    const FIXED: usize = 16;
    let mut bytes = vec![b'\r'; FIXED];
    stream.read_exact(&mut bytes[1..]).await?;
    let length = FIXED + usize::from(u16::from_be_bytes([bytes[FIXED - 2], bytes[FIXED - 1]]));
    if length > MAX_BINARY {
        return Err(invalid(format_args!("it is longer than {MAX_BINARY} bytes")));
    }
    bytes.resize(length, 0);
    stream.read_exact(&mut bytes[FIXED..]).await?;
    let header = v2::Header::try_from(bytes.as_slice()).map_err(invalid)?;
    Ok(match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(named)) => Some((named.source_address, named.source_port).into()),
        (v2::Command::Proxy, v2::Addresses::IPv6(named)) => Some((named.source_address, named.source_port).into()),
        _ => None,
    })
}

fn invalid(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("no valid PROXY header, which proxy.from demands: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    async fn read(mut input: &[u8]) -> io::Result<(Option<String>, &[u8])> {
        let client = read_proxy_header(&mut input, "127.0.0.1:9".parse().unwrap()).await?;
        Ok((client.map(|client| client.to_string()), input))
    }

    #[tokio::test]
    async fn a_header_names_the_client_but_never_this_host() {
        let binary = |command| [SIGNATURE, &[command, 0x11, 0, 12, 192, 0, 2, 7, 10, 0, 0, 1, 0, 5, 0, 6]].concat();
        for (header, client) in [
            (&b"PROXY TCP4 192.0.2.7 10.0.0.1 5 6\r\n"[..], "192.0.2.7:5"),
            (b"PROXY TCP6 2001:db8::7 ::1 5 6\r\n", "[2001:db8::7]:5"),
            (b"PROXY TCP4 127.0.0.1 10.0.0.1 5 6\r\n", "0.0.0.0:5"),
            (b"PROXY TCP6 ::ffff:127.0.0.1 ::1 5 6\r\n", "0.0.0.0:5"),
            (b"PROXY UNKNOWN\r\n", "0.0.0.0:9"),
            (&binary(0x21), "192.0.2.7:5"),
            (&binary(0x20), "0.0.0.0:9"),
        ] {
            assert_eq!(read(&[header, b"rest"].concat()).await.unwrap(), (Some(client.to_owned()), &b"rest"[..]));
        }
    }

    #[tokio::test]
    async fn anything_else_is_an_error_unless_it_is_nothing() {
        assert_eq!(read(b"").await.unwrap().0, None);
        let long = [SIGNATURE, &[0x21, 0x11, 0xff, 0xff], &vec![0; 0xffff]].concat();
        for input in [&b"CONNECT {}\r\n"[..], b"POST / HTTP/1.1\r\n", b"PROXY TCP4", &[b'P'; 200], SIGNATURE, &long] {
            assert!(read(input).await.is_err());
        }
    }

    #[test]
    fn only_the_listed_addresses_and_ports_count() {
        let proxies = Proxies::new(&["10.0.0.0/24".to_owned(), "::1".to_owned()], &[1883]).unwrap();
        let includes = |ip: &str, port| proxies.includes(ip.parse().unwrap(), port);
        assert!(includes("10.0.0.9", 1883) && includes("::ffff:10.0.0.9", 1883) && includes("::1", 1883));
        assert!(!includes("10.0.1.9", 1883) && !includes("10.0.0.9", 4222));
        assert!(Proxies::new(&["balancer".to_owned()], &[]).is_err());
    }
}
