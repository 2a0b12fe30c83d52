//! The addresses of the listeners for NATS, MQTT and HTTP, such as `nats://0.0.0.0:4222`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The port of HTTP and WebSocket, unless another is named.
pub const HTTP_PORT: u16 = 4700;

/// What a listener speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Core NATS and JetStream.
    Nats,
    /// Versions 3.1.1 and 5.
    Mqtt,
    /// Also NATS and MQTT over WebSocket.
    Http,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Scheme {
    name: &'static str,
    protocol: Protocol,
    tls: bool,
    default_port: u16,
}

const HTTP: Scheme = Scheme { name: "http", protocol: Protocol::Http, tls: false, default_port: HTTP_PORT };

const SCHEMES: [Scheme; 6] = [
    Scheme { name: "nats", protocol: Protocol::Nats, tls: false, default_port: 4222 },
    Scheme { name: "nats+tls", protocol: Protocol::Nats, tls: true, default_port: 4222 },
    Scheme { name: "mqtt", protocol: Protocol::Mqtt, tls: false, default_port: 1883 },
    Scheme { name: "mqtts", protocol: Protocol::Mqtt, tls: true, default_port: 8883 },
    HTTP,
    Scheme { name: "https", tls: true, ..HTTP },
];

/// Where a node listens for NATS, MQTT or HTTP clients: `SCHEME://HOST[:PORT][?interface=NAME]`.
///
/// The schemes are `nats`, `nats+tls`, `mqtt`, `mqtts`, `http` and `https`. The last two include WebSocket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenAddress {
    scheme: Scheme,
    host: String,
    port: u16,
    interface: Option<Box<str>>,
}

/// Why a text is not a [`ListenAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid address {text:?}: {problem}")]
pub struct ListenAddressError {
    text: String,
    problem: &'static str,
}

impl ListenAddress {
    /// Whether `text` is meant as such an address, valid or not.
    pub fn has_scheme(text: &str) -> bool {
        split_scheme(text).is_some() || is_websocket(text)
    }

    /// HTTP for this host only.
    pub fn local_http(port: u16) -> Self {
        Self { scheme: HTTP, host: "127.0.0.1".to_owned(), port, interface: None }
    }

    /// The scheme, such as `nats`.
    pub const fn scheme(&self) -> &'static str {
        self.scheme.name
    }

    /// What the listener speaks.
    pub const fn protocol(&self) -> Protocol {
        self.scheme.protocol
    }

    /// Whether the listener needs a certificate.
    pub const fn is_tls(&self) -> bool {
        self.scheme.tls
    }

    /// The IP address or host name.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port. 0 lets the system choose.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The only network interface on which it accepts connections.
    pub fn interface(&self) -> Option<&str> {
        self.interface.as_deref()
    }

    /// The same address with another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        Self { port, ..self.clone() }
    }

    /// Whether only this host can reach it.
    pub fn is_local(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    }

    /// Whether it stands for all addresses of this host.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    /// `host:port`.
    pub fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

fn split_scheme(text: &str) -> Option<(Scheme, &str)> {
    let (name, rest) = text.trim().split_once("://")?;
    Some((SCHEMES.into_iter().find(|scheme| scheme.name.eq_ignore_ascii_case(name))?, rest))
}

fn is_websocket(text: &str) -> bool {
    matches!(text.trim().split_once("://"), Some(("ws" | "wss", _)))
}

/// Splits `host[:port]`. Returns `None` unless the host is a name, an IPv4 address, or an IPv6 address in brackets.
pub fn split_host(authority: &str) -> Option<(&str, Option<&str>)> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    if let Some(inner) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return inner.parse::<Ipv6Addr>().is_ok().then_some((inner, port));
    }
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_name.then_some((host, port))
}

impl FromStr for ListenAddress {
    type Err = ListenAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = |problem| ListenAddressError { text: text.to_owned(), problem };
        if is_websocket(text) {
            return Err(invalid("use http:// or https://, whose listeners also serve WebSocket"));
        }
        let (scheme, rest) = split_scheme(text)
            .ok_or_else(|| invalid("the scheme must be nats, nats+tls, mqtt, mqtts, http or https"))?;
        let (rest, interface) = rest.split_once("?interface=").map_or((rest, None), |(rest, name)| (rest, Some(name)));
        // The kernel takes an empty name for all interfaces, and cuts a long one.
        if interface.is_some_and(|name| !(1..=15).contains(&name.len()) || name.contains(char::is_control)) {
            return Err(invalid("the name of an interface has 1 to 15 bytes"));
        }

        let (host, port) = split_host(rest.trim_end_matches('/'))
            .ok_or_else(|| invalid("it needs a host such as 127.0.0.1, 0.0.0.0 or [::], without a user or path"))?;
        let port = port.map_or(Ok(scheme.default_port), str::parse);
        let port = port.map_err(|_| invalid("the port must be a number from 0 to 65535"))?;
        Ok(Self { scheme, host: host.to_ascii_lowercase(), port, interface: interface.map(Box::from) })
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name, self.authority())?;
        self.interface.as_ref().map_or(Ok(()), |name| write!(f, "?interface={name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalised_or_refused_with_the_cause() {
        let show = |text: &str| text.parse::<ListenAddress>().map_or_else(|e| e.to_string(), |a| a.to_string());
        assert_eq!(show(" NATS://Host/ "), "nats://host:4222");
        assert_eq!(show("mqtts://[::]"), "mqtts://[::]:8883");
        assert_eq!(show("http://[::1]:0"), "http://[::1]:0");
        assert!(show("nats://:4222").contains("needs a host"));
        assert!(show("nats://a:70000").contains("the port"));
        assert_eq!(show("mqtt://[::]/?interface=wg0"), "mqtt://[::]:1883?interface=wg0");
        assert!(show("mqtt://[::]?interface=").contains("1 to 15"));
        assert!(show("ws://a:80").contains("use http://"));
    }
}
