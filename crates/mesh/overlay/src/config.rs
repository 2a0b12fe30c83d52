use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_link::{LinkConfig, SharedPort};
use sinew_wire::PeerId;

use crate::filter::PeerFilter;

/// When a node reserves a relayed address at the relays of its realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reserve {
    /// When peers cannot dial it ([`Nat::Private`](crate::Nat::Private)), or that is still unknown after 5 s.
    #[default]
    WhenPrivate,
    /// Always, at up to two relays.
    Always,
    /// Only at the relays listed in [`OverlayConfig::listen`]. The node also neither takes nor carries detours.
    Never,
}

/// Settings of the overlay. The defaults suit a realm of a few hundred nodes.
#[derive(Debug, Clone)]
pub struct OverlayConfig {
    /// The realm: it is part of the name of every protocol, so that nothing crosses realms. 1 to 64 characters of `a-z`,
    /// `A-Z`, `0-9`, `.`, `_` and `-`. Default `default`.
    pub realm: String,
    /// Multiaddresses to listen on, usually `/ip4/0.0.0.0/udp/4500/quic-v1` and `/ip4/0.0.0.0/tcp/4500`. Port 0 picks a
    /// free port. `<relay>/p2p/ID/p2p-circuit` requests a reservation at that relay and retries until it is granted.
    /// Default none: the node can dial but cannot be dialled.
    pub listen: Vec<String>,
    /// The listeners for clients that serve some of the addresses in [`OverlayConfig::listen`]. Default none.
    pub shared_ports: Vec<SharedPort>,
    /// Multiaddresses of the first nodes to contact. They are dialled in parallel and redialled whenever they are
    /// disconnected. Names (`/dns`, `/dns4`, `/dns6`) are resolved for each dial. `/p2p/ID` is optional.
    pub bootstrap: Vec<String>,
    /// Multiaddresses of a port on this host that another node holds. They are dialled like bootstrap addresses, but
    /// it is no fault if nobody answers there.
    pub meeting_port: Vec<String>,
    /// Members of an earlier run, with their multiaddresses. Each is dialled until it has answered once, for a minute
    /// and for as long as the node has no peer.
    pub remembered: Vec<(PeerId, Vec<String>)>,
    /// Look for nodes in the local network with multicast DNS. Default off.
    pub mdns: bool,
    /// Act as a relay for other nodes. This declares the node reachable at [`OverlayConfig::external`], or at its
    /// listen addresses if that list is empty. Default off.
    pub relay_server: bool,
    /// When to use relays. Default [`Reserve::WhenPrivate`].
    pub reserve: Reserve,
    /// Additional multiaddresses at which this node is reachable, such as a forwarded port or a public name.
    pub external: Vec<String>,
    /// Maximum connections, incoming and outgoing together. Further ones are refused. Default 1024.
    pub max_connections: u32,
    /// A connection is closed after this time without messages, requests or links. Pings and other maintenance traffic
    /// do not count. Default 120 s. In a large realm, only neighbours get more than 20 s.
    pub idle_timeout: Duration,
    /// Time to live of a stored provider record. Default 20 min.
    pub provider_ttl: Duration,
    /// Interval for republishing our provider records. Keep it well below their time to live. Default 6 min.
    pub provider_interval: Duration,
    /// The program name that peers see as [`OverlayPeer::agent`](crate::OverlayPeer::agent), cut to 64 characters.
    /// Default `sinew/<version>`.
    pub agent: String,
    /// Limits of the links between nodes.
    pub link: LinkConfig,
    /// How these links are dialled.
    pub dials: DialConfig,
    /// An idle overlay wakes at whole seconds from this moment, together with the other timers of its process. Default
    /// none: it counts from its last work.
    pub tick_origin: Option<Instant>,
    /// Restricts the peers. Default none.
    pub filter: Option<Arc<dyn PeerFilter>>,
}

impl Default for OverlayConfig {
    fn default() -> Self {
        Self {
            realm: "default".into(),
            listen: Vec::new(),
            shared_ports: Vec::new(),
            bootstrap: Vec::new(),
            meeting_port: Vec::new(),
            remembered: Vec::new(),
            mdns: false,
            relay_server: false,
            reserve: Reserve::default(),
            external: Vec::new(),
            max_connections: 1024,
            idle_timeout: Duration::from_secs(120),
            provider_ttl: Duration::from_secs(20 * 60),
            provider_interval: Duration::from_secs(6 * 60),
            agent: concat!("sinew/", env!("CARGO_PKG_VERSION")).into(),
            link: LinkConfig::default(),
            dials: DialConfig::default(),
            tick_origin: None,
            filter: None,
        }
    }
}

/// Limits and times of the dials of links.
#[derive(Debug, Clone)]
pub struct DialConfig {
    /// Dials under way at once. Default 64.
    pub max: usize,
    /// Time for a whole dial, all addresses and the overlay together. Default 10 s.
    pub timeout: Duration,
    /// How long the addresses of a peer are tried before the overlay is asked for a stream as well. Default 1 s.
    pub direct_first: Duration,
    /// Pause between the first tries of a peer's addresses. Default 250 ms.
    pub stagger: Duration,
    /// Pause after the first failed dial; it doubles with each further one. Default 250 ms.
    pub backoff_min: Duration,
    /// Longest pause between dials. Default 30 s.
    pub backoff_max: Duration,
    /// A link that breaks or is closed by the peer within this time counts as a failed dial, so that a flapping path
    /// gets a backoff. Default 5 s.
    pub stable: Duration,
    /// How often a link over the overlay or TLS tries a better path. Unless it is relayed, the interval doubles after
    /// each failure, up to 16 times this value. Default 30 s.
    pub upgrade_interval: Duration,
}

impl Default for DialConfig {
    fn default() -> Self {
        Self {
            max: 64,
            timeout: Duration::from_secs(10),
            direct_first: Duration::from_secs(1),
            stagger: Duration::from_millis(250),
            backoff_min: Duration::from_millis(250),
            backoff_max: Duration::from_secs(30),
            stable: Duration::from_secs(5),
            upgrade_interval: Duration::from_secs(30),
        }
    }
}
