//! The port at which a link has reached its peer, for asking after the link's end whether anybody still listens there.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use sinew_link::{Transport, is_port_closed, knock_quic, knock_tcp};
use sinew_overlay::{Path, socket_of};
use tokio::time::timeout;

use crate::realm::info::LinkInfo;

/// How long a host may take to answer a knock.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Linux sends a host one ICMP error a second, and the dials to a dead node compete for it. So UDP is asked more often.
const UDP_TIMEOUT: Duration = Duration::from_millis(200);
const UDP_PAUSE: Duration = Duration::from_millis(50);

/// Each connection stays in the backlog of a frozen node.
const TCP_PAUSE: Duration = Duration::from_secs(2);

/// A port that has not refused a new socket of this node while the peer was alive, as a NAT or a firewall may.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    at: SocketAddr,
    is_udp: bool,
}

impl Port {
    /// That of a QUIC link, whose own probe has tested it.
    pub(super) const fn udp(at: SocketAddr) -> Self {
        Self { at, is_udp: true }
    }

    /// That of any other link. Call it when the link opens. A thin path has no room for the test.
    pub(super) async fn of(link: LinkInfo, is_thin: bool) -> Option<Self> {
        match link.path {
            Path::Tls if link.dialled => Some(Self { at: link.remote.parse().ok()?, is_udp: false }),
            Path::Overlay if !is_thin => {
                let (transport, at) = socket_of(&link.remote)?;
                let is_udp = transport == Transport::Quic;

                let knock = async { if is_udp { knock_quic(at).await } else { knock_tcp(at).await } };
                timeout(KNOCK_TIMEOUT, knock).await.ok()?.ok()?;
                Some(Self { at, is_udp })
            }
            _ => None,
        }
    }

    /// Whether the port refuses now. That does not prove that the peer's process has ended, since a firewall can refuse
    /// too. Cancel safe.
    pub(super) async fn refuses(self, round_trip: Duration) -> bool {
        if self.is_udp {
            return is_port_closed(self.at, UDP_TIMEOUT + 2 * round_trip).await;
        }

        let knocked = timeout(KNOCK_TIMEOUT, knock_tcp(self.at)).await;
        matches!(knocked, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }

    /// The time to leave between two calls of [`Self::refuses`].
    pub(super) const fn pause(self) -> Duration {
        if self.is_udp { UDP_PAUSE } else { TCP_PAUSE }
    }
}
