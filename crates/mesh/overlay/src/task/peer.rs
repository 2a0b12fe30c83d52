use std::cmp::Reverse;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::PortUse;
use libp2p::request_response::ResponseChannel;
use libp2p::swarm::{ConnectionId, Stream};
use libp2p::{Multiaddr, PeerId as Libp2pId, identify};
use sinew_link::Link;
use sinew_wire::PeerId;
use tokio::sync::oneshot;

use super::detour_state::Review;
use super::messages::{MessageStream, State};
use crate::codec::Body;
use crate::path::{BestPath, Path, Sockets};
use crate::setup::Setup;
use crate::streams::Kind;
use crate::{OverlayError, Purpose, RequestError, address, detour, peer_id};

/// Maximum requests and links that wait for a peer to connect.
pub(super) const WAITING: usize = 64;

/// Maximum requests queued behind those in flight to a connected peer.
pub(super) const QUEUED: usize = 960;

/// Maximum streams and requests that are buffered until a peer is identified.
pub(super) const EARLY: usize = 16;

/// Stands in for a round trip that is not known.
const UNMEASURED: Duration = Duration::from_secs(1);

/// An operation that waits for a connection or for a free request slot. Messages have their own queue.
pub(super) enum Operation {
    Request { purpose: Purpose, body: Bytes, reply: oneshot::Sender<Result<Bytes, RequestError>> },
    Link { reply: oneshot::Sender<Result<Link, OverlayError>> },
}

impl Operation {
    pub(super) fn unreachable(self, peer: PeerId) {
        // The caller may have stopped waiting.
        match self {
            Self::Request { reply, .. } => drop(reply.send(Err(RequestError::Unreachable))),
            Self::Link { reply } => drop(reply.send(Err(OverlayError::Unreachable(peer)))),
        }
    }

    pub(super) fn refuse(self) {
        match self {
            Self::Request { reply, .. } => drop(reply.send(Err(RequestError::Busy))),
            Self::Link { reply } => drop(reply.send(Err(OverlayError::Busy))),
        }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        match self {
            Self::Request { reply, .. } => reply.is_closed(),
            Self::Link { reply } => reply.is_closed(),
        }
    }
}

/// A stream or request that arrived before the peer had identified itself on that connection.
pub(super) enum Early {
    Stream { connection: ConnectionId, kind: Kind, stream: Stream },
    Request { connection: ConnectionId, purpose: Purpose, body: Body, channel: ResponseChannel<Body> },
}

impl Early {
    pub(super) const fn connection(&self) -> ConnectionId {
        let (Self::Stream { connection, .. } | Self::Request { connection, .. }) = self;
        *connection
    }
}

/// The identify message of a rival, which is handled if it wins. See `rivals`.
pub(super) struct Rival {
    pub(super) since: Instant,
    pub(super) incarnation: u64,
    pub(super) info: identify::Info,
}

/// The stream for a connection's outgoing pings.
pub(super) enum Ping {
    Closed,
    /// It is being opened, or awaits an answer.
    Busy,
    Idle(Box<Stream>),
}

/// One connection to a peer.
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    /// Without `/p2p/ID` of the peer at its end.
    pub(super) remote: Multiaddr,
    /// The relay, or `None` for a direct connection.
    pub(super) relay: Option<Libp2pId>,
    pub(super) relayed: bool,
    /// It uses QUIC. For a relayed connection, this refers to the hop to the relay.
    pub(super) quic: bool,
    /// We dialled it.
    pub(super) dialled: bool,
    /// The socket at which it was accepted, if it is direct and uses QUIC.
    pub(super) accepted_at: Option<SocketAddr>,
    /// The peer dialled it while there was no other connection, over which a hole could have been arranged.
    pub(super) unaided: bool,
    /// It uses the port on which we listen. Those for AutoNAT's tests don't.
    pub(super) from_listener: bool,
    pub(super) opened: Instant,
    /// When the last ping or probe was answered.
    pub(super) heard: Instant,
    /// The latest round trips. One may be long only because of traffic, and older ones may be of an earlier route.
    pub(super) rtts: [Option<Duration>; 3],
    /// Kept for the first ping, if the peer is on another host.
    pub(super) setup: Option<Setup>,
    pub(super) ping: Ping,
    pub(super) pinged: Option<Instant>,
    /// Number of incoming streams of pings.
    pub(super) echoes: Arc<AtomicUsize>,
    /// When the first probe since then was sent.
    pub(super) asked: Option<Instant>,
    /// A probe is under way.
    pub(super) probing: bool,
    /// A probe was not answered in time.
    pub(super) stalled: bool,
    /// The peer has named our realm on this connection, and is no rival.
    pub(super) admitted: bool,
    /// Set while it may lead to a second process with the peer's key.
    pub(super) rival: Option<Box<Rival>>,
    /// Number of links on this connection.
    pub(super) links: Arc<AtomicUsize>,
    /// Number of incoming message streams.
    pub(super) readers: Arc<AtomicUsize>,
    /// The peer's incarnation, once it has identified itself on this connection.
    pub(super) incarnation: Option<u64>,
    /// Our address as the peer observes it. `None` if relayed.
    pub(super) seen_at: Option<IpAddr>,
    /// Where the peer sees our QUIC listener.
    pub(super) observed: Option<Multiaddr>,
    /// It is being closed.
    pub(super) closing: bool,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, point: &ConnectedPoint, now: Instant) -> Self {
        let (remote, through) = match point {
            ConnectedPoint::Dialer { address, .. } => (address, address),
            ConnectedPoint::Listener { local_addr, send_back_addr } => (send_back_addr, local_addr),
        };
        // For an inbound relayed connection, only the relay's address is known.
        let is_inbound_relayed = point.is_relayed() && point.is_listener();
        let remote = if is_inbound_relayed { through.clone() } else { address::split_peer(remote.clone()).0 };
        Self {
            id,
            relay: address::relay_of(through),
            relayed: point.is_relayed(),
            quic: address::is_quic(&remote),
            remote,
            dialled: point.is_dialer(),
            accepted_at: address::quic_socket(through).filter(|_| point.is_listener() && !point.is_relayed()),
            unaided: false,
            from_listener: !matches!(point, ConnectedPoint::Dialer { port_use: PortUse::New, .. }),
            opened: now,
            heard: now,
            rtts: [None; 3],
            setup: None,
            ping: Ping::Closed,
            pinged: None,
            echoes: Arc::default(),
            asked: None,
            probing: false,
            stalled: false,
            admitted: false,
            rival: None,
            links: Arc::default(),
            readers: Arc::default(),
            incarnation: None,
            seen_at: None,
            observed: None,
            closing: false,
        }
    }

    pub(super) const fn works(&self) -> bool {
        !self.closing && !self.stalled && self.rival.is_none()
    }

    pub(super) fn is_web(&self) -> bool {
        !self.relayed && address::is_web(&self.remote)
    }

    pub(super) fn is_detour(&self) -> bool {
        detour::is_detour(&self.remote)
    }

    pub(super) fn links(&self) -> usize {
        self.links.load(Ordering::Relaxed)
    }
}

/// A peer that is connected or being dialled.
pub(super) struct Peer {
    pub(super) id: PeerId,
    pub(super) libp2p_id: Libp2pId,
    pub(super) connections: Vec<Connection>,
    /// Set once it has reported our realm. The number changes with each reconnect.
    pub(super) member: Option<u64>,
    /// When it reported another realm.
    pub(super) foreign: Option<Instant>,
    /// When it connected, or when the pending dial started.
    pub(super) since: Instant,
    /// When it last sent something or opened a connection.
    pub(super) last_received: Instant,
    /// When the failure detector last suspected it. Cleared once any dead connection would have timed out.
    pub(super) suspected: Option<Instant>,
    /// When a message, request or link last used it.
    pub(super) used: Instant,
    pub(super) agent: String,
    /// It relays for others.
    pub(super) relays: bool,
    /// The listen addresses that it reports, without `/p2p/ID`.
    pub(super) listen: Vec<Multiaddr>,
    pub(super) rtt: Option<Duration>,
    pub(super) messages: MessageStream,
    pub(super) waiting: VecDeque<Operation>,
    pub(super) early: Vec<Early>,
    /// The carrier that relayed traffic should take.
    pub(super) carrier: Option<Libp2pId>,
    pub(super) review: Review,
    /// Number of outgoing requests in flight.
    pub(super) asked: usize,
    /// When it last answered a probe of the membership later than usual.
    pub(super) answered_late: Option<Instant>,
    /// A dial is pending, started by the task or by a protocol.
    pub(super) dialling: bool,
    /// Its dial has failed, and its work waits for a detour until then.
    pub(super) detour_until: Option<Instant>,
    /// When a second process with its key was last logged.
    pub(super) cloned: Option<Instant>,
}

/// For this long after a late answer, silence is more likely a full queue than a broken path.
const QUEUEING: Duration = Duration::from_secs(3);

impl Peer {
    /// Whether a further handshake would probably only lengthen the queue in which its answers wait.
    pub(super) fn is_queued(&self, now: Instant) -> bool {
        self.answered_late.is_some_and(|at| now < at + QUEUEING)
    }

    pub(super) fn new(id: PeerId, now: Instant) -> Self {
        Self {
            id,
            libp2p_id: peer_id::to_libp2p(&id),
            connections: Vec::new(),
            member: None,
            foreign: None,
            since: now,
            last_received: now,
            suspected: None,
            used: now,
            agent: String::new(),
            relays: false,
            listen: Vec::new(),
            rtt: None,
            messages: MessageStream::new(now),
            waiting: VecDeque::new(),
            early: Vec::new(),
            carrier: None,
            review: Review::new(now),
            asked: 0,
            answered_late: None,
            dialling: false,
            detour_until: None,
            cloned: None,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.member.is_some() && !self.connections.is_empty()
    }

    pub(super) fn awaits_dial(&self) -> bool {
        self.connections.is_empty() && !self.dialling
    }

    /// Whether some connection to it works, as far as is known.
    pub(super) fn answers(&self) -> bool {
        self.connections.iter().any(Connection::works)
    }

    /// Whether it has a direct connection. A stalled one counts only until another works.
    pub(super) fn is_direct(&self) -> bool {
        self.connections.iter().any(|connection| !connection.relayed && (connection.works() || !self.answers()))
    }

    /// Whether what arrives on this connection is known to come from the member.
    pub(super) fn admits(&self, id: ConnectionId) -> bool {
        // A connection that has closed can still deliver what it had read.
        self.is_member() && self.connections.iter().all(|connection| connection.id != id || connection.admitted)
    }

    /// Stops the writer after its current message if a better connection exists. A new writer then starts there.
    pub(super) fn move_message_stream(&self, own: PeerId) {
        if let State::Open { connection, stop, .. } = &self.messages.state
            && self.best(own).is_some_and(|best| best.id != *connection)
        {
            stop.cancel();
        }
    }

    /// Whether the peer already has the best possible path.
    pub(super) fn has_direct_quic(&self) -> bool {
        self.connections.iter().any(|connection| !connection.relayed && connection.quic)
    }

    /// The connection to use. Both sides choose the same direct connection. In order, it prefers:
    ///
    /// 1. One to the latest incarnation. An unidentified connection may lead to a dead process.
    /// 2. One that is not stalled, then a direct one, and then one through the chosen carrier.
    /// 3. QUIC, then TCP, then WebSocket. Under packet loss, TCP can stall until a live peer is considered dead.
    /// 4. For a suspected peer, the one that answered last. The others may use an outdated address.
    /// 5. One dialled by the peer with the smaller id, and then the oldest.
    pub(super) fn best(&self, own: PeerId) -> Option<&Connection> {
        let smaller_dials = own < self.id;
        let identified = self.connections.iter().filter(|connection| connection.incarnation.is_some());
        let incarnation =
            identified.max_by_key(|connection| connection.opened).and_then(|connection| connection.incarnation);
        self.connections
            .iter()
            .filter(|connection| !connection.closing && connection.rival.is_none())
            .min_by_key(|one| {
                (
                    one.incarnation != incarnation,
                    one.stalled,
                    one.relayed,
                    one.relay != self.carrier,
                    !one.quic,
                    one.is_web(),
                    self.suspected.map(|_| Reverse(one.heard)),
                    one.dialled != smaller_dials,
                    one.opened,
                )
            })
            .or_else(|| self.connections.first())
    }

    /// What the peer's state machine needs to know of its connections. `None` unless it is a member.
    pub(super) fn best_path(&self, own: PeerId) -> Option<BestPath> {
        let best = self.best(own).filter(|_| self.is_member())?;

        // A peer that has got in by itself can dial the link too. That link then survives a change of the peer's address,
        // which QUIC allows only for the end that has dialled.
        let takes_links = best.works() && best.from_listener && !best.relayed && !best.unaided;
        let peer = address::quic_socket(&best.remote).filter(|_| takes_links);
        Some(BestPath {
            kind: match (best.relayed, best.is_web()) {
                (true, _) => Path::Relayed,
                (false, true) => Path::Wss,
                (false, false) => Path::Overlay,
            },
            carrier: best.relay.as_ref().and_then(peer_id::from_libp2p),
            sockets: peer.map(|peer| Sockets { peer, accepted_at: best.accepted_at }),
            is_direct: self.is_direct(),
            has_direct_quic: self.has_direct_quic(),
            since: self.since,
            opened: self.connections.iter().map(|one| one.opened).min()?,
        })
    }

    pub(super) fn connection(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.connections.iter_mut().find(|connection| connection.id == id)
    }

    /// The round trip of its direct path without load, as far as is known.
    pub(super) fn least_rtt(&self) -> Duration {
        let working = self.connections.iter().filter(|one| one.works() && !one.relayed);
        working.flat_map(|one| one.rtts).flatten().min().or(self.rtt).unwrap_or(UNMEASURED)
    }

    /// A working connection through this carrier.
    pub(super) fn through(&self, carrier: Libp2pId) -> Option<&Connection> {
        self.connections.iter().find(|one| one.relay == Some(carrier) && one.works() && one.admitted)
    }

    pub(super) fn links(&self) -> usize {
        self.connections.iter().map(Connection::links).sum()
    }

    /// Records which incarnation a connection leads to. Earlier connections to another incarnation are then stale. So
    /// is every unidentified connection that was opened before a stale one. Marks them as closing, and returns them.
    pub(super) fn set_incarnation(&mut self, id: ConnectionId, incarnation: u64) -> Vec<ConnectionId> {
        let Some(identified) = self.connection(id) else { return Vec::new() };
        identified.incarnation = Some(incarnation);
        let opened = identified.opened;
        let is_of_another =
            |other: &Connection| other.incarnation.is_some_and(|other| other != incarnation) && other.opened <= opened;
        let Some(last) = self.connections.iter().filter(|other| is_of_another(other)).map(|other| other.opened).max()
        else {
            return Vec::new();
        };
        let is_former =
            |other: &Connection| is_of_another(other) || (other.incarnation.is_none() && other.opened <= last);
        let former = self.connections.iter_mut().filter(|other| other.id != id && !other.closing && is_former(other));
        former
            .map(|other| {
                other.closing = true;
                other.id
            })
            .collect()
    }

    pub(super) fn is_writing(&self) -> bool {
        matches!(self.messages.state, State::Open { .. })
    }

    pub(super) fn has_nothing_queued(&self) -> bool {
        self.waiting.is_empty() && self.messages.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;

    use super::*;

    const QUIC: &str = "/ip4/10.0.0.1/udp/4500/quic-v1";
    const TCP: &str = "/ip4/10.0.0.1/tcp/4500";

    fn peer(byte: u8) -> Peer {
        Peer::new(PeerId::from_public_key([byte; 32]), Instant::now())
    }

    /// A connection as one end sees it.
    fn connection(number: usize, address: &str, dialled: bool, now: Instant) -> Connection {
        let address: Multiaddr = address.parse().unwrap();
        let point = if dialled {
            ConnectedPoint::Dialer { address, role_override: Endpoint::Dialer, port_use: PortUse::Reuse }
        } else {
            ConnectedPoint::Listener { local_addr: address.clone(), send_back_addr: address }
        };
        Connection::new(ConnectionId::new_unchecked(number), &point, now)
    }

    /// Regardless of which side dialled which connection.
    #[test]
    fn both_ends_use_the_same_connection_and_quic_before_tcp() {
        let now = Instant::now();
        for dialled in 0..16u8 {
            let (mut here, mut there) = (peer(2), peer(1));
            let addresses = [TCP, QUIC, TCP, QUIC];
            for (number, address) in addresses.into_iter().enumerate() {
                let (ours, at) = (dialled & (1 << number) != 0, now + Duration::from_secs(number as u64));
                here.connections.push(connection(number, address, ours, at));
                there.connections.push(connection(number, address, !ours, at));
            }
            let (ours, theirs) = (here.best(there.id).unwrap(), there.best(here.id).unwrap());
            assert_eq!(ours.id, theirs.id, "{dialled:04b}");
            assert!(ours.quic && here.has_direct_quic(), "{dialled:04b}");
            here.connections.retain(|connection| !connection.quic);
            assert!(!here.has_direct_quic() && here.is_direct() && here.best(there.id).is_some());
        }
    }

    #[test]
    fn a_suspected_peer_is_reached_over_the_connection_that_was_heard_last() {
        let (now, own, mut peer) = (Instant::now(), PeerId::from_public_key([1; 32]), peer(2));
        peer.connections.push(connection(0, QUIC, true, now));
        peer.connections.push(connection(1, QUIC, false, now + Duration::from_secs(5)));
        assert_eq!(peer.best(own).unwrap().id, ConnectionId::new_unchecked(0));
        peer.suspected = Some(now);
        assert_eq!(peer.best(own).unwrap().id, ConnectionId::new_unchecked(1));
    }

    /// A killed peer may have had two connections and identified itself on only one.
    #[test]
    fn unidentified_connections_are_avoided_and_closed_with_the_previous_incarnation() {
        let (now, own) = (Instant::now(), PeerId::from_public_key([1; 32]));
        let id = ConnectionId::new_unchecked;
        let best = |peer: &Peer| peer.best(own).map(|connection| connection.id);
        let connect = |peer: &mut Peer, number: usize, address: &str| {
            peer.connections.push(connection(number, address, false, now + Duration::from_secs(number as u64)));
        };
        let mut peer = peer(2);
        connect(&mut peer, 0, QUIC);
        assert_eq!(best(&peer), Some(id(0)), "there is no other");
        connect(&mut peer, 1, TCP);
        assert_eq!(peer.set_incarnation(id(1), 7), []);
        connect(&mut peer, 2, QUIC);
        assert_eq!(best(&peer), Some(id(1)));
        // The peer has restarted.
        connect(&mut peer, 3, TCP);
        assert_eq!(peer.set_incarnation(id(3), 8), [id(0), id(1)]);
        assert_eq!(best(&peer), Some(id(3)), "connection 2 is unidentified, so it is avoided");
        assert_eq!(peer.set_incarnation(id(2), 8), [], "connection 2 leads to the new incarnation");
        assert_eq!(best(&peer), Some(id(2)));
    }
}
