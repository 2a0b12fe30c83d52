//! The paths to a peer, and the terms in which the pool and the overlay talk about links.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use sinew_link::{Address, Transport};
use sinew_wire::PeerId;

use crate::address::is_websocket;

/// Two dials count as simultaneous within this time. A peer that dials later has lost the link or found a better path.
pub const SIMULTANEOUS: Duration = Duration::from_secs(2);

/// The kind of path that a link takes, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Path {
    /// The Unix socket of a node on the same host.
    Unix,
    /// Our own QUIC, straight to the node.
    Quic,
    /// Our own TLS over TCP, straight to the node.
    Tls,
    /// A stream of the overlay, straight to the node.
    Overlay,
    /// A stream of the overlay, in a WebSocket to the HTTP listener of one of the two.
    Wss,
    /// A stream of the overlay, through a relay.
    Relayed,
}

impl Path {
    /// The path of a link, from its transport and its peer's address.
    pub fn new(transport: Transport, remote: &str) -> Self {
        match transport {
            Transport::Quic => Self::Quic,
            Transport::Unix | Transport::Local => Self::Unix,
            Transport::Tls | Transport::Memory => Self::Tls,
            Transport::Overlay if remote.contains("/p2p-circuit") => Self::Relayed,
            Transport::Overlay if is_websocket(remote) => Self::Wss,
            Transport::Overlay => Self::Overlay,
            Transport::Wss => Self::Wss,
        }
    }

    /// Whether the link has a connection of its own, and is no stream of the overlay.
    pub const fn is_direct(self) -> bool {
        matches!(self, Self::Unix | Self::Quic | Self::Tls)
    }

    /// The name in listings.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unix => "unix",
            Self::Quic => "quic",
            Self::Tls => "tls",
            Self::Overlay => "overlay",
            Self::Wss => "wss",
            Self::Relayed => "relayed",
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The connection that the overlay uses for a peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BestPath {
    /// That of a link over it.
    pub(crate) kind: Path,
    pub(crate) carrier: Option<PeerId>,
    /// Set if a link can take the same path with a connection of its own.
    pub(crate) sockets: Option<Sockets>,
    /// Whether any connection to the peer is direct, and whether one of these uses QUIC.
    pub(crate) is_direct: bool,
    pub(crate) has_direct_quic: bool,
    /// When the peer connected, and when the oldest of its present connections opened.
    pub(crate) since: Instant,
    pub(crate) opened: Instant,
}

/// The two ends of a direct QUIC connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sockets {
    pub(crate) peer: SocketAddr,
    /// `None` if this node has dialled.
    pub(crate) accepted_at: Option<SocketAddr>,
}

/// What the dial of a link is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Any path will do.
    Any,
    /// Replace a link over this path.
    BetterThan(Path),
}

/// What has become of a member's link, or of its dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkNews {
    /// A link has opened. It replaces the previous one.
    Opened {
        /// What it runs over.
        path: Path,
        /// The node that carries a relayed link.
        carrier: Option<PeerId>,
        /// Whether this node has dialled.
        dialled: bool,
    },
    /// The member was unreachable, or has refused the dial.
    Failed,
    /// A [direct](Path::is_direct) link has ended before the hello was answered.
    CutShort,
    /// The member is healthy, but has dialled at the same time or has no room.
    Yielded,
    /// One of the nodes has ended the link for a good reason.
    Closed,
    /// The member has hung up, or has broken the protocol.
    HungUp,
    /// The link has broken, or has fallen silent.
    Lost,
}

/// The listeners for clients in a member's record, QUIC before TLS. Unix sockets are skipped, since the member may be on
/// another host.
pub fn client_addresses(texts: &[String]) -> Vec<Address> {
    let parsed = texts.iter().filter_map(|text| text.parse().ok());
    let (mut quic, other): (Vec<Address>, Vec<Address>) = parsed.partition(is_quic);
    quic.extend(other.into_iter().filter(|address| matches!(address, Address::Tls { .. })));
    quic
}

pub(crate) const fn is_quic(address: &Address) -> bool {
    matches!(address, Address::Quic { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quic_goes_first_and_unusable_addresses_are_skipped() {
        let texts = ["tls://10.0.0.1:1", "nonsense", "unix:///x", "quic://10.0.0.1:2", "quic://[::1]:3"];
        let dialled: Vec<String> = client_addresses(&texts.map(str::to_owned)).iter().map(Address::to_string).collect();
        assert_eq!(dialled, ["quic://10.0.0.1:2", "quic://[::1]:3", "tls://10.0.0.1:1"]);
    }
}
