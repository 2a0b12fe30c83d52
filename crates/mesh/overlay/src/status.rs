use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// What the operator of a refused node has to do.
pub(crate) const REMEDY: &str = "another running node has the same identity, as happens when a host or a data \
    directory is copied: stop this node, give it an empty data directory, and join it to the realm again";

/// Most addresses that one explanation names.
const NAMED: usize = 8;

/// Whether others can dial this node, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Nat {
    /// No test result yet.
    #[default]
    Unknown,
    /// A peer has dialled it successfully, or it is configured as reachable.
    Public,
    /// Peers tested its addresses and could not reach it.
    Private,
}

impl Nat {
    /// The name for display and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Public => "public",
            Self::Private => "private",
        }
    }
}

/// A connected peer of the realm.
#[derive(Debug, Clone)]
pub struct OverlayPeer {
    /// The peer.
    pub peer: PeerId,
    /// Multiaddresses of the connections that are open, the one in use first.
    pub addresses: Vec<String>,
    /// Whether there is a direct connection, and not only a relayed one.
    pub direct: bool,
    /// The last round trip, once one was measured.
    pub rtt: Option<Duration>,
    /// When it connected.
    pub since: Instant,
    /// Its program name: at most 64 characters, without control characters.
    pub agent: String,
}

/// A peer to which no path was found, neither a direct one nor one through another node.
#[derive(Debug, Clone, Copy)]
pub struct Unreached {
    /// The peer.
    pub peer: PeerId,
    /// When the first attempt failed.
    pub since: Instant,
    /// When the latest attempt failed.
    pub last: Instant,
}

/// The state of one address of [`OverlayConfig::bootstrap`](crate::OverlayConfig::bootstrap).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapStatus {
    /// The address as configured.
    pub address: String,
    /// The peer at this address, while it is connected.
    pub peer: Option<PeerId>,
    /// Whether a dial of this very address has succeeded. If not, `peer` was connected in another way.
    pub has_answered: bool,
    /// The address leads only to this node, and is not dialled.
    pub ourselves: bool,
    /// Attempts that failed since it was last connected.
    pub failures: u32,
    /// Why the last one failed.
    pub problem: Option<String>,
}

/// A snapshot of the overlay, for display, health checks and metrics.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Whether others can dial this node.
    pub nat: Nat,
    /// Peers see this node at different ports of one address: its NAT is symmetric, so holes cannot be punched.
    pub symmetric: bool,
    /// Every peer that was asked to dial this node has failed.
    pub firewalled: bool,
    /// One per configured address, in their order.
    pub bootstrap: Vec<BootstrapStatus>,
    /// The same for [`OverlayConfig::meeting_port`](crate::OverlayConfig::meeting_port).
    pub meeting_port: Vec<BootstrapStatus>,
    /// A node of another realm has answered at the meeting port.
    pub is_meeting_port_foreign: bool,
    /// The nodes that multicast DNS has found, without those that could not be dialled or are not of the realm.
    pub nearby: Vec<PeerId>,
    /// Connected peers of the realm.
    pub peers: usize,
    /// Open connections, including those to unidentified peers.
    pub connections: usize,
    /// Peers whose dial waits for its turn.
    pub dials_waiting: usize,
    /// Peers in the address book.
    pub address_book: usize,
    /// Nodes in the routing table of the DHT.
    pub table: usize,
    /// Keys that this node provides.
    pub provided: usize,
    /// Provider records that it keeps for others.
    pub records: usize,
    /// Relays at which this node has a reservation.
    pub relays: Vec<PeerId>,
    /// Reservations that this node has granted as a relay.
    pub reservations: usize,
    /// Links that run over the overlay now.
    pub links: usize,
    /// Detours that this node carries for others now.
    pub carried: usize,
    /// Peers that were tried in the last minute, in vain.
    pub unreached: Vec<Unreached>,
    /// Within the last minute a peer has refused this node, because another running node has its identity.
    pub cloned: bool,
    /// Commands that wait for the task.
    pub commands_queued: usize,
    /// Capacity of the command queue.
    pub commands_capacity: usize,
    /// Bytes of messages that wait to be written.
    pub messages_queued_bytes: usize,
    /// Limit on those bytes.
    pub messages_capacity_bytes: usize,
    /// Event counts since the start.
    pub counters: Counters,
}

impl Status {
    /// Explains why peers refuse this node, and what to do. `None` if they don't.
    pub fn refusal(&self) -> Option<String> {
        self.cloned.then(|| REMEDY.to_owned())
    }

    /// Explains why this node has no peer despite its bootstrap addresses. `None` if it has a peer, or no bootstrap
    /// address other than its own.
    pub fn alone(&self) -> Option<String> {
        let mut others = self.bootstrap.iter().filter(|one| !one.ourselves).peekable();
        if self.peers > 0 || others.peek().is_none() {
            return None;
        }
        let problems = others.filter_map(|one| {
            let problem = one.problem.as_ref().filter(|problem| !problem.is_empty())?;
            Some(format!("{}: {problem}", one.address))
        });
        let problems = problems.take(NAMED).collect::<Vec<_>>().join("; ");
        let separator = if problems.is_empty() { "" } else { ": " };
        Some(format!("no bootstrap address leads to a node{separator}{problems}"))
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Monotonic counters since the start.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            /// All counters with their names, for metrics.
            pub fn each(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }
        }

        /// The live values behind [`Counters`].
        #[derive(Debug, Default)]
        pub(crate) struct AtomicCounters {
            $(pub(crate) $name: std::sync::atomic::AtomicU64,)*
        }

        impl AtomicCounters {
            pub(crate) fn read(&self) -> Counters {
                Counters { $($name: self.$name.load(std::sync::atomic::Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Messages handed to the transport.
    messages_sent,
    /// Bytes of sent messages.
    message_bytes_sent,
    /// Messages received and delivered.
    messages_received,
    /// Bytes of received messages.
    message_bytes_received,
    /// Messages not sent, because the queue of their peer was full: the oldest were dropped.
    dropped_queue_full,
    /// Messages not sent, because their peer could not be reached.
    dropped_unreachable,
    /// Messages that were on their way when the connection broke.
    dropped_connection_lost,
    /// Streams of messages refused, because a message announced too many bytes.
    refused_message_size,
    /// Requests sent.
    requests_sent,
    /// Requests received and delivered.
    requests_received,
    /// Outgoing requests that failed.
    requests_failed,
    /// Incoming requests refused, because their queue or memory was full.
    refused_requests_busy,
    /// Requests or replies refused, because they announced too many bytes.
    refused_request_size,
    /// Links opened by us.
    links_opened,
    /// Links opened by others.
    links_accepted,
    /// Incoming links refused, because too many were queued.
    refused_links_busy,
    /// Incoming streams refused, because the peer had too many.
    refused_streams,
    /// Dials started, including libp2p's own.
    dials,
    /// Dials that failed.
    dials_failed,
    /// Dials skipped because of backoff, or because the budget for peers that are gone was spent.
    dials_held_back,
    /// Times that incoming handshakes used up their budget, so that further ones had to wait.
    accepts_paused,
    /// Connections that were opened, both directions.
    connections_opened,
    /// Connections that were closed.
    connections_closed,
    /// Connections refused, because there were too many.
    refused_connections,
    /// Peers of another realm that were disconnected.
    refused_realm,
    /// Connections refused, because the peer recently reported another realm.
    refused_remembered,
    /// Peers refused, because their key is not an Ed25519 key.
    refused_key,
    /// Peers disconnected, because they did not identify themselves in time.
    refused_unidentified,
    /// Connections closed, because the peer did not answer pings.
    pings_lost,
    /// Connections closed, because nothing used them.
    closed_idle,
    /// Connections closed, because a better one to the same peer exists.
    closed_duplicate,
    /// DHT value records refused. Only provider records are stored.
    refused_records,
    /// Provider records refused, because their key has the wrong length.
    refused_provider_key,
    /// Provider records refused, because the quota per key, per peer or in total was reached.
    refused_provider_quota,
    /// Malformed or unsupported addresses that were ignored.
    refused_addresses,
    /// DHT queries started.
    queries,
    /// Queries of the DHT that failed or timed out.
    queries_failed,
    /// DHT queries that stopped waiting for silent nodes, because enough others had answered.
    queries_cut,
    /// Connections that did not answer a probe in time.
    connections_stalled,
    /// Connections refused, because another running node has the same identity.
    refused_clones,
    /// Detours that this node took to a peer that it could not dial.
    detours_taken,
    /// Detours that this node carried for others.
    detours_carried,
    /// Bytes carried for others, in both directions.
    detour_bytes_carried,
    /// Detours refused, because there were too many or this node takes no part in them.
    refused_detours,
    /// Further attempts to punch a hole, for links that are still relayed.
    holes_retried,
    /// Holes punched.
    holes_punched,
    /// Holes that could not be punched.
    holes_failed,
    /// Reservations with relays that were granted to us, renewals included.
    reservations_granted,
    /// Reservations with relays that were refused or lost.
    reservations_lost,
}
