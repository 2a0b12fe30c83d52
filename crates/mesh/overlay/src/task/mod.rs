//! The task that owns the swarm. This file has its state, and `run` has its event loop. The other files add one group of
//! operations each, or hold one part of the state.

mod bootstrap;
mod burst;
mod carriers;
mod close;
mod connections;
mod demand;
mod detour_state;
mod detours;
mod dht;
mod dials;
mod event_queue;
mod messages;
mod multicast;
mod observed;
mod own_addresses;
mod peer;
mod pings;
mod punches;
mod queries;
mod relays;
mod requests;
mod rivals;
mod run;
mod stalls;
mod sweep;
#[cfg(test)]
mod tests;
mod thin;
mod traffic;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use libp2p::core::transport::ListenerId;
use libp2p::request_response::OutboundRequestId;
use libp2p::swarm::{ConnectionId, Stream};
use libp2p::{Multiaddr, PeerId as Libp2pId, Swarm};
use sinew_link::{Identity, Link, MeshQuic};
use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use self::bootstrap::Bootstrap;
use self::detour_state::Detours;
use self::event_queue::EventQueue;
use self::messages::{Inbound, Written};
pub use self::multicast::check_mdns_port;
use self::own_addresses::OwnAddresses;
use self::peer::Peer;
use self::queries::Dht;
use self::relays::Relays;
use crate::backoff::DialBudget;
use crate::behaviour::{Behaviour, ProtocolNames};
use crate::detour::DetourTransport;
use crate::event::Reply;
use crate::lazy::Lazy;
use crate::link_tests::LinkTests;
use crate::reach::Reachability;
use crate::shared::{Command, Shared};
use crate::web::WebTransport;
use crate::{Ask, Event, Nat, OverlayConfig, OverlayError, Purpose, RequestError, address, swarm};

/// Maximum incoming requests that await their reply.
const ASKS: usize = 512;

/// Capacity of the queue from the reader tasks to this task.
const INBOX: usize = 64;

/// Increments a counter.
macro_rules! count {
    ($task:expr, $name:ident) => {
        count!($task, $name, 1)
    };
    ($task:expr, $name:ident, $many:expr) => {{
        $task.shared.counters.$name.fetch_add($many, std::sync::atomic::Ordering::Relaxed);
    }};
}
pub(crate) use count;

/// The result of a spawned task.
enum TaskResult {
    Written(Written),
    Resolved(usize, Result<Vec<Multiaddr>, String>),
    Detour(detour_state::Step),
    /// Where a relayed peer expects our packets.
    Holes(PeerId, std::io::Result<Vec<Multiaddr>>),
    /// A refused connection can be closed.
    Refused(ConnectionId),
    /// The stream and the round trip of a ping, unless it has failed.
    Pinged(PeerId, ConnectionId, Option<(Box<Stream>, Duration)>),
    /// A reader ended.
    Read,
}

/// An outgoing request in flight.
struct SentRequest {
    peer: PeerId,
    reply: oneshot::Sender<Result<Bytes, RequestError>>,
}

/// What a stream is opened for.
enum Opening {
    MessageStream(PeerId),
    Link(PeerId, ConnectionId, oneshot::Sender<Result<Link, OverlayError>>),
    Probe(PeerId, ConnectionId),
    Ping(PeerId, ConnectionId),
    Punch(PeerId),
    /// To ask `carrier` for a detour. If that is the peer `to` itself, to compare carriers with it.
    Detour {
        carrier: PeerId,
        to: PeerId,
    },
    /// To the destination of a detour that this node carries.
    Carry(detour_state::Request),
    /// To tell a rival why its connection is closed.
    Refusal(ConnectionId),
}

pub(crate) struct Task {
    swarm: Lazy<Swarm<Behaviour>>,
    names: ProtocolNames,
    config: OverlayConfig,
    shared: Arc<Shared>,
    quic: Arc<MeshQuic>,
    own: PeerId,
    libp2p_id: Libp2pId,

    commands: mpsc::Receiver<Command>,
    events: mpsc::Sender<Event>,
    asks: mpsc::Sender<Ask>,
    replies: (mpsc::Sender<Reply>, mpsc::Receiver<Reply>),
    inbox: (mpsc::Sender<Inbound>, mpsc::Receiver<Inbound>),
    tasks: JoinSet<TaskResult>,
    event_queue: EventQueue,

    peers: HashMap<PeerId, Peer>,
    budget: DialBudget,
    /// Its first entries are those of the meeting port.
    bootstrap: Bootstrap,
    is_meeting_port_foreign: bool,
    /// Bootstrap nodes that are not dialled again while they are live members.
    resting: Vec<PeerId>,
    relays: Relays,
    detours: Detours,
    dht: Dht,
    requests: HashMap<(Purpose, OutboundRequestId), SentRequest>,
    opening: HashMap<u64, Opening>,
    /// Peers found by mDNS, with their addresses. They are redialled periodically.
    nearby: HashMap<Libp2pId, HashSet<Multiaddr>>,
    /// Multicast DNS is wanted, and could not start.
    lacks_mdns: bool,

    /// Listeners of our own addresses, as they were configured.
    listeners: HashMap<ListenerId, String>,
    external: HashSet<Multiaddr>,
    /// The configuration declares this node reachable.
    is_public: bool,
    own_addresses: OwnAddresses,
    /// When this node last learned of a new address at which a hole to it may open.
    holes_changed: Instant,
    reach: Reachability,
    nat: Nat,
    /// Peers that have a reservation with us.
    reserved: HashSet<Libp2pId>,
    /// Number of circuits that we relay, per peer at either end.
    circuits: HashMap<Libp2pId, u32>,

    /// Number of our relayed connections, per relay.
    through: HashMap<Libp2pId, u32>,

    next_number: u64,
    /// When a suspected peer was last redialled or disconnected.
    doubted: Instant,
    /// The peer that last refused this node, because another has its identity, and when.
    refused: Option<(PeerId, Instant)>,
    /// The snapshots are out of date.
    dirty: bool,
    addresses_dirty: bool,
    started: Instant,
    /// When this node last got a connection while it had no working one.
    joined: Instant,
    link_tests: LinkTests,
    /// When something last happened that may need the following ticks.
    stirred: Instant,
    next_sweep: Instant,
}

impl Task {
    pub(crate) fn new(
        identity: &Identity,
        config: OverlayConfig,
        shared: Arc<Shared>,
        quic: Arc<MeshQuic>,
        (commands, events, asks): (mpsc::Receiver<Command>, mpsc::Sender<Event>, mpsc::Sender<Ask>),
    ) -> Result<Self, OverlayError> {
        let names = ProtocolNames::new(&config.realm)?;
        for (peer, addresses) in &config.remembered {
            shared.remote_mut(*peer).set_addresses(*peer, addresses);
        }
        let (detours, entrance) = DetourTransport::new();
        let (web, arrivals) = WebTransport::new();
        shared.websockets.get_or_init(|| arrivals);
        let swarm = swarm::build(identity, &names, &config, &shared, (Arc::clone(&quic), detours, web))?;
        let (libp2p_id, own, now) = (*swarm.local_peer_id(), shared.peer, Instant::now());
        let mut bootstrap = Bootstrap::new(libp2p_id);
        for text in config.meeting_port.iter().chain(&config.bootstrap) {
            bootstrap.add(text, parse(text)?, now);
        }
        Ok(Self {
            swarm: Lazy::new(swarm),
            names,
            shared,
            quic,
            own,
            libp2p_id,
            commands,
            events,
            asks,
            replies: mpsc::channel(ASKS),
            inbox: mpsc::channel(INBOX),
            tasks: JoinSet::new(),
            event_queue: EventQueue::default(),
            peers: HashMap::new(),
            budget: DialBudget::new(now),
            bootstrap,
            is_meeting_port_foreign: false,
            resting: Vec::new(),
            relays: Relays::default(),
            detours: Detours::new(entrance),
            dht: Dht::default(),
            requests: HashMap::new(),
            opening: HashMap::new(),
            nearby: HashMap::new(),
            lacks_mdns: false,
            listeners: HashMap::new(),
            external: HashSet::new(),
            is_public: false,
            own_addresses: OwnAddresses::default(),
            holes_changed: now,
            reach: Reachability::default(),
            nat: Nat::Unknown,
            reserved: HashSet::new(),
            circuits: HashMap::new(),
            through: HashMap::new(),
            next_number: 0,
            doubted: now,
            refused: None,
            dirty: true,
            addresses_dirty: true,
            started: now,
            joined: now,
            link_tests: LinkTests::new(now),
            stirred: now,
            next_sweep: now,
            config,
        })
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
}

fn parse(text: &str) -> Result<Multiaddr, OverlayError> {
    address::parse(text).map_err(|problem| OverlayError::Address { address: text.chars().take(200).collect(), problem })
}
