//! AutoNAT's client, which tests whether peers can dial this node.

use std::collections::{HashSet, VecDeque};
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use libp2p::autonat::v2::client;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::derive_prelude::Either;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NewExternalAddrCandidate, NotifyHandler, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use sinew_link::{SharedPort, Transport};

use crate::address;

/// Maximum number of observed addresses that AutoNAT tests.
const CANDIDATES: usize = 256;

/// AutoNAT tests for each address. A test sends up to 100 KB and must end within 10 s, which it never does on a slow
/// or far link. The client would repeat it for ever.
const TESTS_PER_CANDIDATE: usize = 3;

/// A NAT drops a dial, which then takes seconds to fail. A test that fails sooner may show a fault of the tester.
const TOO_SOON: Duration = Duration::from_secs(2);

struct Test {
    request: THandlerInEvent<client::Behaviour>,
    /// The connection that the client has chosen for it.
    chosen: ConnectionId,
    /// The tester at which it has failed too soon.
    failed_at: Option<PeerId>,
}

/// What the client's handler on a dialled connection reports. libp2p does not export its name.
type Report = <THandlerOutEvent<client::Behaviour> as HasLeft>::Left;

trait HasLeft {
    type Left;
}

impl<L, R> HasLeft for Either<L, R> {
    type Left = L;
}

/// A connection on which a peer offers tests.
struct Tester {
    connection: ConnectionId,
    peer: PeerId,
    /// Only one at a time, because an outcome does not show which test it belongs to.
    running: Option<(Test, Instant)>,
}

/// Filters the observed addresses that reach the client, and repeats a test whose connection has closed. The client
/// would wait for its outcome for ever. It also never repeats a test that has failed, so one that fails too soon is
/// repeated once here.
///
/// The client never forgets a candidate, so it gets at most [`CANDIDATES`], and no loopback addresses or detours. Confirmations of
/// our own listen addresses are dropped, because each would trigger a needless update to all peers.
pub(crate) struct NatTests {
    inner: client::Behaviour,
    testers: Vec<Tester>,
    /// At most one test for each candidate.
    waiting: VecDeque<Test>,
    forwarded: HashSet<Multiaddr>,
    listening: HashSet<Multiaddr>,
    shared_ports: Vec<(Transport, u16)>,
    tests_left: usize,
    /// Whether this node's link is thin.
    pub(crate) is_thin: bool,
}

impl NatTests {
    pub(crate) fn new(shared_ports: &[SharedPort]) -> Self {
        let config = client::Config::default().with_probe_interval(Duration::from_secs(2));
        Self {
            inner: client::Behaviour::new(rand::make_rng(), config),
            testers: Vec::new(),
            waiting: VecDeque::new(),
            forwarded: HashSet::new(),
            listening: HashSet::new(),
            shared_ports: shared_ports.iter().map(|port| (port.transport(), port.number())).collect(),
            tests_left: 0,
            is_thin: false,
        }
    }

    fn next_test(&mut self) -> Option<ToSwarm<client::Event, THandlerInEvent<Self>>> {
        let Test { chosen, failed_at, .. } = self.waiting.front()?;
        if !self.may_test() {
            // The client takes a dropped test for one that still runs, and does not start another.
            self.waiting.clear();
            return None;
        }

        let free = self.testers.iter_mut().filter(|tester| tester.running.is_none());
        let tester = free.max_by_key(|tester| (Some(tester.peer) != *failed_at, tester.connection == *chosen))?;
        let test = self.waiting.pop_front()?;
        let event = test.request.clone();
        self.tests_left -= 1;
        tester.running = Some((test, Instant::now()));
        Some(ToSwarm::NotifyHandler { peer_id: tester.peer, handler: NotifyHandler::One(tester.connection), event })
    }

    /// A firewall may let in only the port that the overlay shares with the clients. So that port is tested in place of
    /// the mesh port, from which libp2p dials over TCP.
    fn at_shared_port(&self, observed: &Multiaddr) -> Option<Multiaddr> {
        let (transport, at) = address::socket(observed).filter(|(_, at)| at.port() == crate::DEFAULT_PORT)?;
        let (_, port) = self.shared_ports.iter().find(|(shared, _)| *shared == transport)?;
        Some(address::of_socket(transport, SocketAddr::new(at.ip(), *port)))
    }

    fn add_candidate(&mut self, addr: &Multiaddr) {
        let Some(ip) = address::ip(addr).filter(|ip| !ip.is_loopback()) else { return };

        // The verdict is by IP address, and a test for a second transport would upload up to 100 KB.
        let is_second = |other: &Multiaddr| other != addr && address::ip(other) == Some(ip);
        if self.listening.contains(&address::split_peer(addr.clone()).0)
            && !address::is_quic(addr)
            && self.forwarded.iter().any(is_second)
        {
            return;
        }

        if !self.forwarded.contains(addr) {
            if self.forwarded.len() >= CANDIDATES {
                return;
            }
            self.forwarded.insert(addr.clone());
            self.tests_left += TESTS_PER_CANDIDATE;
        }
        self.inner.on_swarm_event(FromSwarm::NewExternalAddrCandidate(NewExternalAddrCandidate { addr }));
    }

    /// Behind a NAT, most tests upload 30 to 100 KB, which would fill a thin link for many seconds each.
    fn may_test(&self) -> bool {
        let is_own = |address: &Multiaddr| self.listening.iter().any(|own| address::ip(own) == address::ip(address));
        self.tests_left > 0 && (!self.is_thin || self.forwarded.iter().all(is_own))
    }
}

impl NetworkBehaviour for NatTests {
    type ConnectionHandler = THandler<client::Behaviour>;
    type ToSwarm = client::Event;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_inbound_connection(connection, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner.handle_established_outbound_connection(connection, peer, address, role, port)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match &event {
            FromSwarm::NewExternalAddrCandidate(candidate) => {
                return self.add_candidate(self.at_shared_port(candidate.addr).as_ref().unwrap_or(candidate.addr));
            }
            FromSwarm::NewListenAddr(new) => {
                self.listening.insert(new.addr.clone());
            }
            FromSwarm::ExpiredListenAddr(expired) => {
                self.listening.remove(expired.addr);
            }
            FromSwarm::ConnectionClosed(closed) => {
                let lost = self.testers.extract_if(.., |tester| tester.connection == closed.connection_id);
                self.waiting.extend(lost.filter_map(|tester| Some(tester.running?.0)));
            }
            _ => {}
        }
        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        match (&event, self.testers.iter_mut().find(|tester| tester.connection == connection)) {
            (Either::Left(Report::PeerHasServerSupport), None) => {
                self.testers.push(Tester { connection, peer, running: None });
            }
            (Either::Left(Report::TestOutcome { outcome, .. }), Some(tester)) => {
                if let Some((test, begun)) = tester.running.take()
                    && outcome.is_err()
                    && begun.elapsed() < TOO_SOON
                    && test.failed_at.is_none()
                    && self.may_test()
                {
                    return self.waiting.push_back(Test { failed_at: Some(peer), ..test });
                }
            }
            _ => {}
        }
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            match self.inner.poll(cx) {
                Poll::Ready(ToSwarm::ExternalAddrConfirmed(confirmed))
                    if self.listening.contains(&address::split_peer(confirmed.clone()).0) => {}
                Poll::Ready(ToSwarm::NotifyHandler { handler: NotifyHandler::One(chosen), event, .. }) => {
                    self.waiting.push_back(Test { request: event, chosen, failed_at: None });
                }
                Poll::Pending => return self.next_test().map_or(Poll::Pending, Poll::Ready),
                other => return other,
            }
        }
    }
}
