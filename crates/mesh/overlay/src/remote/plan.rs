//! What the dial of a link tries, and in which order.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use sinew_link::Address;

use crate::path::{BestPath, Goal, Path, Sockets, is_quic};
use crate::rank::{Approach, Rank};

/// A way to a member, on which the link has a connection of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Way {
    /// Its Unix socket for the nodes of its host.
    Unix,
    Listener(Address),
    /// The path of the overlay's connection, such as a punched hole.
    Mesh(Sockets),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) ways: Vec<Way>,
    /// When the overlay is asked for a stream as well. `None` if that would be no gain.
    pub(crate) overlay_after: Option<Duration>,
}

/// What a dial depends on, beside the member itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Occasion {
    pub(crate) goal: Goal,
    pub(crate) has_unix_socket: bool,
    /// Whether the link must go to a listener for clients, or over the overlay.
    pub(crate) needs_listener: bool,
    pub(crate) is_thin: bool,
    pub(crate) is_neighbour: bool,
    /// [`DialConfig::direct_first`](crate::DialConfig::direct_first).
    pub(crate) direct_first: Duration,
    pub(crate) now: Instant,
}

/// What is known of the member.
pub(super) struct Facts<'a> {
    pub(super) approach: &'a Approach,
    pub(super) path: Option<BestPath>,
    /// Where it has answered last.
    pub(super) host: Option<IpAddr>,
    pub(super) is_cut_short: bool,
    pub(super) avoids_quic: bool,
}

impl Facts<'_> {
    pub(super) fn plan(&self, occasion: &Occasion) -> Plan {
        let is_direct = self.path.is_some_and(|path| path.is_direct);

        // A thin link should carry one handshake for each neighbour, and not one on each plane.
        let shares_overlay = occasion.goal == Goal::Any && occasion.is_thin && (is_direct || occasion.is_neighbour);
        let mut ways = if self.is_cut_short || shares_overlay { Vec::new() } else { self.network_ways(occasion) };
        if occasion.has_unix_socket && !self.is_cut_short {
            ways.insert(0, Way::Unix);
        }

        let kind = self.path.map(|path| path.kind);
        let is_overlay_a_gain = match occasion.goal {
            Goal::Any => true,
            Goal::BetterThan(Path::Relayed) => is_direct,
            Goal::BetterThan(Path::Wss) => kind == Some(Path::Overlay),
            Goal::BetterThan(_) => false,
        };

        // What blocks its mesh port probably blocks its listeners too. A node in the same network still answers in time.
        let is_doubtful = matches!(kind, Some(Path::Relayed | Path::Wss)) || self.approach.rank == Rank::Hidden;
        let wait = match ways.first() {
            None => Duration::ZERO,
            Some(Way::Listener(_) | Way::Unix) if is_doubtful => occasion.direct_first / 4,
            Some(_) => occasion.direct_first,
        };
        Plan { ways, overlay_after: is_overlay_a_gain.then_some(wait) }
    }

    fn network_ways(&self, occasion: &Occasion) -> Vec<Way> {
        let mut addresses = self.approach.clients.clone();
        self.host.into_iter().for_each(|host| add_host(&mut addresses, host));
        if occasion.goal == Goal::BetterThan(Path::Tls) {
            addresses.retain(is_quic);
        }
        let mut ways: Vec<_> = addresses.into_iter().map(Way::Listener).collect();

        if let Some(sockets) = self.path.and_then(|path| path.sockets).filter(|_| !occasion.needs_listener) {
            let is_listed = self.approach.clients.iter().any(|address| ip_of(address) == Some(sockets.peer.ip()));

            // The first listed address stays ahead, because the member's operator may have chosen it. On a far link, a
            // second way to the same host would only double the handshake, so that is left to the search for a better path.
            if self.approach.rank == Rank::Hidden {
                ways.insert(0, Way::Mesh(sockets));
            } else if !is_listed || occasion.goal != Goal::Any {
                ways.insert(ways.len().min(1), Way::Mesh(sockets));
            }
        }

        if self.avoids_quic {
            ways.sort_by_key(|way| !matches!(way, Way::Listener(Address::Tls { .. })));
        }
        ways
    }
}

/// Adds the listed ports at a host where the member has answered. Behind a NAT it may not know that address. The
/// listed hosts stay ahead, because its operator may have chosen them.
fn add_host(addresses: &mut Vec<Address>, answering: IpAddr) {
    for mut address in addresses.clone() {
        let is_remote = ip_of(&address).is_some_and(|ip| !ip.is_loopback());
        if is_remote && let Address::Quic { host, .. } | Address::Tls { host, .. } = &mut address {
            *host = answering.to_string();
        }
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    addresses.sort_by_key(|address| !is_quic(address));
}

fn ip_of(address: &Address) -> Option<IpAddr> {
    let (Address::Quic { host, .. } | Address::Tls { host, .. }) = address else { return None };
    host.parse().ok()
}
