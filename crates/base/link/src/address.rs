use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The port of an address that specifies none.
pub const DEFAULT_PORT: u16 = 4400;

/// The same for `wss://`.
pub(crate) const HTTPS_PORT: u16 = 443;

/// The transport that carries a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Transport {
    /// QUIC over UDP.
    Quic,
    /// TLS over TCP.
    Tls,
    /// TLS inside a WebSocket.
    Wss,
    /// A Unix stream socket.
    Unix,
    /// A Unix stream socket that stands for a port on loopback, and that every user of the host can reach.
    Local,
    /// Memory of this process.
    Memory,
    /// A direct or relayed stream of the overlay: [`Link::over`](crate::Link::over).
    Overlay,
}

impl Transport {
    /// The transport's name, which is also the scheme of its addresses if it has any.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quic => "quic",
            Self::Tls => "tls",
            Self::Wss => "wss",
            Self::Unix => "unix",
            Self::Local => "local",
            Self::Memory => "memory",
            Self::Overlay => "overlay",
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An address to dial or listen on: `quic://host:port`, `tls://host:port`, `unix:///path` or `memory://name`.
///
/// The host is a DNS name, an IPv4 address, or an IPv6 address in brackets. Without a port it is [`DEFAULT_PORT`]; port
/// 0 lets a listener choose one.
///
/// `wss://host/path` can only be dialled, and its port is 443 by default. It leads to a node's HTTP listener, through
/// the proxy in `HTTPS_PROXY` if there is one. See [`Address::web`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Address {
    /// QUIC over UDP.
    Quic {
        /// Name or address, an IPv6 address without its brackets.
        host: String,
        /// UDP port.
        port: u16,
    },
    /// TLS over TCP, or inside a WebSocket.
    // A variant for `wss://` would break the programs that match all variants.
    Tls {
        /// Name or address, an IPv6 address without its brackets. For `wss://` the path follows, which is at least `/`.
        host: String,
        /// TCP port.
        port: u16,
    },
    /// A Unix stream socket.
    Unix(PathBuf),
    /// A listener in the same process, by a name of letters, digits, `.`, `-` and `_`.
    Memory(String),
}

/// The parts of a `wss://` address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebAddress<'a> {
    /// Name or address, an IPv6 address without its brackets.
    pub host: &'a str,
    /// TCP port.
    pub port: u16,
    /// It starts with a slash.
    pub path: &'a str,
}

impl WebAddress<'_> {
    /// The host, and the port unless it is the default.
    pub(crate) fn authority(&self) -> String {
        let full = authority(self.host, self.port);
        full.strip_suffix(":443").unwrap_or(&full).to_owned()
    }
}

/// Why a text is not an [`Address`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// No `scheme://` in front.
    #[error("{0:?} has no scheme: quic://host:port, tls://host:port, wss://host/path, unix:///path or memory://name")]
    NoScheme(String),
    /// The scheme is not supported.
    #[error("unknown scheme {0:?}: quic, tls, wss, unix or memory")]
    UnknownScheme(String),
    /// The host is empty or contains invalid characters.
    #[error("{0:?} is not a host")]
    BadHost(String),
    /// The port is not a number from 0 to 65535.
    #[error("{0:?} is not a port")]
    BadPort(String),
    /// An IPv6 address without brackets, which makes the port ambiguous.
    #[error("an IPv6 address is written in brackets: [{0}]")]
    Brackets(String),
    /// The path of a Unix socket is not absolute.
    #[error("{0:?} is not an absolute path: unix:///path")]
    BadPath(String),
    /// The name of an in-process listener is invalid.
    #[error("{0:?} is not a name of letters, digits, '.', '-' and '_': memory://name")]
    BadName(String),
    /// The path of a `wss://` address is invalid.
    #[error("{0:?} is not a path of letters, digits and -._/%: wss://host/path")]
    BadWebPath(String),
}

impl Address {
    /// The parts of a `wss://` address. `None` for any other.
    pub fn web(&self) -> Option<WebAddress<'_>> {
        let Self::Tls { host, port } = self else { return None };
        let (host, path) = host.split_at(host.find('/')?);
        Some(WebAddress { host, port: *port, path })
    }

    /// Whether the address is local to this host: in-process, a Unix socket, `localhost`, or a loopback IP address.
    /// Other host names are not resolved. A `wss://` address never is, because a proxy may lead anywhere.
    pub fn is_loopback(&self) -> bool {
        let (Self::Quic { host, .. } | Self::Tls { host, .. }) = self else { return true };
        self.web().is_none() && is_loopback_host(host)
    }

    /// Whether this is the IPv6 wildcard and one of `others` uses the same port for IPv4.
    #[doc(hidden)]
    pub fn shares_port_with_ipv4(&self, others: &[Self]) -> bool {
        others.iter().any(|other| match (self, other) {
            (Self::Quic { host, port }, Self::Quic { host: other_host, port: other_port })
            | (Self::Tls { host, port }, Self::Tls { host: other_host, port: other_port }) => {
                let is_wildcard = host.parse() == Ok(Ipv6Addr::UNSPECIFIED);
                is_wildcard && *port != 0 && port == other_port && other_host.parse::<Ipv4Addr>().is_ok()
            }
            _ => false,
        })
    }

    /// Names the other user of the address in an "in use" error.
    pub(crate) const fn holder(&self) -> &'static str {
        if matches!(self, Self::Memory(_)) { "another listener of this process" } else { "another process" }
    }

    /// The same address with another port.
    pub(crate) fn with_port(&self, port: u16) -> Self {
        match self {
            Self::Quic { host, .. } => Self::Quic { host: host.clone(), port },
            Self::Tls { host, .. } => Self::Tls { host: host.clone(), port },
            Self::Unix(_) | Self::Memory(_) => self.clone(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(web) = self.web() {
            return write!(f, "wss://{}{}", web.authority(), if web.path == "/" { "" } else { web.path });
        }

        let (scheme, host, port) = match self {
            Self::Quic { host, port } => ("quic", host, port),
            Self::Tls { host, port } => ("tls", host, port),
            Self::Unix(path) => return write!(f, "unix://{}", path.display()),
            Self::Memory(name) => return write!(f, "memory://{name}"),
        };
        write!(f, "{scheme}://{}", authority(host, *port))
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (scheme, rest) = text.split_once("://").ok_or_else(|| AddressError::NoScheme(text.to_owned()))?;
        match scheme {
            "quic" => host_and_port(rest, DEFAULT_PORT).map(|(host, port)| Self::Quic { host, port }),
            "tls" => host_and_port(rest, DEFAULT_PORT).map(|(host, port)| Self::Tls { host, port }),
            "wss" => parse_web(rest),
            "unix" if Path::new(rest).is_absolute() && !rest.contains('\0') => Ok(Self::Unix(PathBuf::from(rest))),
            "unix" => Err(AddressError::BadPath(rest.to_owned())),
            "memory" if is_name(rest) => Ok(Self::Memory(rest.to_owned())),
            "memory" => Err(AddressError::BadName(rest.to_owned())),
            other => Err(AddressError::UnknownScheme(other.to_owned())),
        }
    }
}

fn parse_web(text: &str) -> Result<Address, AddressError> {
    let (authority, path) = text.find('/').map_or((text, "/"), |slash| text.split_at(slash));
    let (host, port) = host_and_port(authority, HTTPS_PORT)?;

    // An invite can hold no other characters.
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/%".contains(&byte)) {
        return Err(AddressError::BadWebPath(path.to_owned()));
    }
    Ok(Address::Tls { host: host + path, port })
}

pub(crate) fn is_loopback_host(host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return ip.to_canonical().is_loopback();
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    host.eq_ignore_ascii_case("localhost") || host.to_ascii_lowercase().ends_with(".localhost")
}

/// `host:port`.
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn host_and_port(text: &str, default_port: u16) -> Result<(String, u16), AddressError> {
    let bad_host = || AddressError::BadHost(text.to_owned());
    let text = text.strip_suffix('/').unwrap_or(text);
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, after) = rest.split_once(']').ok_or_else(bad_host)?;
        // A link-local address names its interface after a percent sign.
        let (ip, zone) = host.split_once('%').unwrap_or((host, "0"));
        if ip.parse::<Ipv6Addr>().is_err() || !is_name(zone) {
            return Err(bad_host());
        }
        match after.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if after.is_empty() => (host, None),
            None => return Err(bad_host()),
        }
    } else {
        let (host, port) = text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port)));
        if port.is_some_and(|port| port.contains(':')) && text.parse::<Ipv6Addr>().is_ok() {
            return Err(AddressError::Brackets(text.to_owned()));
        }
        if !is_name(host) {
            return Err(bad_host());
        }
        (host, port)
    };
    let port = match port {
        // `parse` alone would accept a plus sign.
        Some(digits) if digits.bytes().all(|b| b.is_ascii_digit()) => {
            digits.parse().map_err(|_| AddressError::BadPort(digits.to_owned()))?
        }
        Some(other) => return Err(AddressError::BadPort(other.to_owned())),
        None => default_port,
    };
    Ok((host.to_owned(), port))
}

/// A loose syntax check for DNS names, IPv4 addresses, interface names and names of in-process listeners.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_') || !b.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Address, AddressError> {
        text.parse()
    }

    #[test]
    fn reads_and_writes_the_same_text() {
        for text in [
            "quic://127.0.0.1:4400",
            "tls://node.example:1",
            "quic://[::1]:65535",
            "unix:///run/sinew/a b.sock",
            "memory://my-app_2",
            "wss://node.example",
            "wss://[::1]:8443/a/b/",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
        assert_eq!(parse("tls://[fe80::1%eth0]:7").unwrap().to_string(), "tls://[fe80::1%eth0]:7");
    }

    #[test]
    fn the_port_has_a_default() {
        assert_eq!(parse("quic://host").unwrap(), Address::Quic { host: "host".into(), port: 4400 });
        assert_eq!(parse("tls://[::1]/").unwrap(), Address::Tls { host: "::1".into(), port: 4400 });
    }

    #[test]
    fn rejects_invalid_addresses() {
        assert_eq!(parse("127.0.0.1:4400"), Err(AddressError::NoScheme("127.0.0.1:4400".into())));
        assert_eq!(parse("nats://x"), Err(AddressError::UnknownScheme("nats".into())));
        assert_eq!(parse("quic://::1"), Err(AddressError::Brackets("::1".into())));
        assert_eq!(parse("quic://h:+1"), Err(AddressError::BadPort("+1".into())));
        assert_eq!(parse("quic://h:65536"), Err(AddressError::BadPort("65536".into())));
        assert_eq!(parse("quic://h:"), Err(AddressError::BadPort("".into())));
        assert_eq!(parse("unix://run/x"), Err(AddressError::BadPath("run/x".into())));
        assert_eq!(parse("memory://"), Err(AddressError::BadName("".into())));
        assert_eq!(parse("memory://a/b"), Err(AddressError::BadName("a/b".into())));
        for text in
            ["quic://", "quic://:1", "quic://a/b:1", "tls://me@host:1", "tls://[::1", "tls://[::1]x", "tls://[x]:1"]
        {
            assert!(matches!(parse(text), Err(AddressError::BadHost(_))), "{text}");
        }
    }

    #[test]
    fn knows_loopback() {
        for text in [
            "quic://localhost",
            "tls://LocalHost.:1",
            "tls://a.localhost",
            "quic://127.9.9.9",
            "quic://[::1]",
            "unix:///x",
            "memory://x",
        ] {
            assert!(parse(text).unwrap().is_loopback(), "{text}");
        }
        assert!(parse("quic://[::ffff:127.0.0.1]").unwrap().is_loopback());
        for text in ["quic://0.0.0.0", "tls://example.org", "quic://[::]", "tls://10.0.0.1", "tls://notlocalhost"] {
            assert!(!parse(text).unwrap().is_loopback(), "{text}");
        }
    }
}
