//! Nodes connected in memory. The test decides when frames are written and read.
//! A link that breaks loses its frames in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::{Capacity, Next, Outgoing, WriteBatch};
use sinew_pubsub::{ForwardConfig, Inbound, NodeInterest, Overlooked, PubSub, PubSubConfig, Remote};
use sinew_topic::Pattern;
use sinew_wire::forward::ForwardHeader;
use sinew_wire::{FrameHeader, FrameKind, FrameLimits, HEADER_LEN, MeshControl, PeerId, Refusal};

use super::Service;

pub(crate) struct Mesh {
    pub(crate) nodes: Vec<Node>,
    pub(crate) now: Instant,
    /// What the links are measured to carry. `None` for fast ones.
    pub(crate) capacity: Option<Capacity>,
}

pub(crate) struct Node {
    pub(crate) service: Service,
    /// Its state for each other node. `None` for itself and for unknown nodes.
    peers: Vec<Option<Peer>>,
    /// The version of its interest that was announced last.
    version: u64,
}

struct Peer {
    remote: Arc<Remote>,
    inbound: Inbound,
    /// While a link is up.
    outgoing: Option<Arc<Outgoing>>,
    /// Frames written by that node that were not read yet.
    transit: VecDeque<(FrameKind, Vec<u8>)>,
    /// That node is unreachable. Changes of its interest are applied when it is back.
    away: bool,
    unheard: Vec<(u64, Pattern, Option<NodeInterest>)>,
}

impl Peer {
    fn hear(&mut self, hub: &PubSub) {
        for (version, pattern, interest) in self.unheard.drain(..) {
            self.remote.knows(version);
            assert!(hub.set_remote_interest(&self.remote, &pattern, interest));
        }
    }
}

pub(crate) fn node_id(index: usize) -> PeerId {
    PeerId::from_public_key([100 + index as u8; 32])
}

impl Mesh {
    pub(crate) fn new(nodes: usize) -> Self {
        Self::with(nodes, &PubSubConfig::default(), &ForwardConfig::default(), 256 << 20)
    }

    /// A time that is `wait` after all that has happened. Clients publish by the real clock, which may be ahead of `now`.
    pub(crate) fn after(&self, wait: Duration) -> Instant {
        self.now.max(Instant::now()) + wait
    }

    /// All know each other, and no links are up.
    pub(crate) fn with(nodes: usize, config: &PubSubConfig, forwarding: &ForwardConfig, memory: usize) -> Self {
        let node = |_| Node {
            service: Service::with(config.clone(), forwarding.clone(), memory),
            peers: Vec::new(),
            version: 0,
        };
        let mut mesh = Self { nodes: (0..nodes).map(node).collect(), now: Instant::now(), capacity: None };
        for a in 0..nodes {
            mesh.nodes[a].service.hub.set_node(node_id(a));
            mesh.nodes[a].peers.resize_with(nodes, || None);
            for b in (0..nodes).filter(|b| *b != a) {
                mesh.meet(a, b);
            }
        }
        mesh
    }

    /// Node `a` learns of node `b`, or of its new incarnation.
    pub(crate) fn meet(&mut self, a: usize, b: usize) {
        let hub = &self.nodes[a].service.hub;
        let remote = hub.add_remote(node_id(b));
        let inbound = hub.inbound(&remote);
        self.nodes[a].peers[b] =
            Some(Peer { remote, inbound, outgoing: None, transit: VecDeque::new(), away: false, unheard: Vec::new() });
    }

    pub(crate) fn remote(&self, a: usize, b: usize) -> &Arc<Remote> {
        &self.peer(a, b).remote
    }

    pub(crate) fn inbound(&mut self, a: usize, b: usize) -> &mut Inbound {
        &mut self.peer_mut(a, b).inbound
    }

    fn peer(&self, a: usize, b: usize) -> &Peer {
        self.nodes[a].peers[b].as_ref().expect("they know each other")
    }

    fn peer_mut(&mut self, a: usize, b: usize) -> &mut Peer {
        self.nodes[a].peers[b].as_mut().expect("they know each other")
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        let nodes = self.nodes.len();
        let pairs = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
        let knows = |a: usize, b: usize| self.nodes[a].peers[b].is_some();
        pairs.filter(|(a, b)| knows(*a, *b) && knows(*b, *a)).collect()
    }

    /// Announces each node's interest to all nodes that can reach it.
    pub(crate) fn share_interest(&mut self) {
        for a in 0..self.nodes.len() {
            let changes = self.nodes[a].service.hub.interest().take(usize::MAX);
            for (pattern, interest) in changes {
                self.nodes[a].version += 1;
                let version = self.nodes[a].version;
                self.nodes[a].service.hub.interest().published(version);
                for peer in self.nodes.iter_mut().filter_map(|other| other.peers.get_mut(a)?.as_mut()) {
                    peer.unheard.push((version, pattern.clone(), interest.clone()));
                }
            }
            for other in &mut self.nodes {
                if let Some(peer) = other.peers.get_mut(a).and_then(Option::as_mut).filter(|peer| !peer.away) {
                    peer.hear(&other.service.hub);
                }
            }
        }
    }

    /// Node `a` marks node `b` as away, and their link breaks.
    pub(crate) fn away(&mut self, a: usize, b: usize) {
        self.disconnect(a, b);
        let Node { service, peers, .. } = &mut self.nodes[a];
        let peer = peers[b].as_mut().expect("they know each other");
        peer.away = true;
        service.hub.remote_away(&peer.remote);
    }

    /// Ends the partition between two nodes.
    pub(crate) fn back(&mut self, a: usize, b: usize) {
        for (near, far) in [(a, b), (b, a)] {
            let Node { service, peers, .. } = &mut self.nodes[near];
            let peer = peers[far].as_mut().expect("they know each other");
            if std::mem::take(&mut peer.away) {
                service.hub.remote_back(&peer.remote);
                let mut overlooked = Overlooked::default();
                for (_, pattern, interest) in &peer.unheard {
                    let interest = interest.clone().unwrap_or_default();
                    overlooked.add(&service.hub, &peer.remote, pattern, &interest, Duration::ZERO);
                }
                peer.hear(&service.hub);
                overlooked.report(&service.hub);
            }
        }
    }

    pub(crate) fn is_away(&self, a: usize, b: usize) -> bool {
        self.peer(a, b).away || self.peer(b, a).away
    }

    /// Opens a link between two nodes, replacing any earlier one.
    pub(crate) fn connect(&mut self, a: usize, b: usize) {
        self.disconnect(a, b);
        for (near, far) in [(a, b), (b, a)] {
            let (received, window) = (self.inbound(far, near).received(), self.inbound(far, near).window());
            let peer = self.peer_mut(near, far);
            peer.outgoing = Some(peer.remote.link_up(received, window));
        }
    }

    /// Frames written and not read are lost.
    pub(crate) fn disconnect(&mut self, a: usize, b: usize) {
        for (near, far) in [(a, b), (b, a)] {
            let Some(peer) = self.nodes[near].peers[far].as_mut() else { continue };
            peer.transit.clear();
            if let Some(outgoing) = peer.outgoing.take() {
                peer.remote.link_down(&outgoing);
            }
        }
    }

    /// Writes once what `a` has for `b`. Returns whether there was anything.
    pub(crate) fn write(&mut self, a: usize, b: usize, max_bytes: usize) -> bool {
        let now = self.now;
        let Some(outgoing) = self.peer(a, b).outgoing.clone() else { return false };
        let mut batch = WriteBatch::default();
        batch.capacity = self.capacity;
        let next = outgoing.collect(now, &mut batch, max_bytes);
        assert!(!matches!(next, Next::Finish(_)), "{next:?}");
        let bytes: Vec<u8> = batch.chunks.iter().flat_map(|chunk| chunk.iter().copied()).collect();
        let mut rest = &bytes[..];
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_LEN>() {
            let header = FrameHeader::decode(*header, &FrameLimits::default()).expect("a frame");
            let (body, after) = after.split_at(header.len);
            self.peer_mut(b, a).transit.push_back((header.kind, body.to_vec()));
            rest = after;
        }
        next == Next::Write
    }

    /// Frames that `a` has written and `b` has not read.
    pub(crate) fn on_the_way(&self, a: usize, b: usize) -> usize {
        self.peer(b, a).transit.len()
    }

    pub(crate) fn bytes_on_the_way(&self, a: usize, b: usize) -> usize {
        self.peer(b, a).transit.iter().map(|(_, body)| body.len()).sum()
    }

    /// The size of the frame from `a` that `b` reads next.
    pub(crate) fn next_frame_bytes(&self, a: usize, b: usize) -> Option<usize> {
        self.peer(b, a).transit.front().map(|(_, body)| HEADER_LEN + body.len())
    }

    /// The token of the last run that `a` has written.
    pub(crate) fn token_on_the_way(&self, a: usize, b: usize) -> u64 {
        let (_, body) = self.peer(b, a).transit.back().expect("a frame is on its way");
        ForwardHeader::decode(body).expect("valid").0.ack
    }

    /// Node `b` reads up to so many of the frames that `a` has written.
    pub(crate) fn read(&mut self, a: usize, b: usize, frames: usize) {
        self.try_read(a, b, frames).expect("nodes speak well to each other");
    }

    fn try_read(&mut self, a: usize, b: usize, frames: usize) -> Result<(), Refusal> {
        let now = self.now;
        let Peer { inbound, transit, .. } = self.peer_mut(b, a);
        for _ in 0..frames.min(transit.len()) {
            match transit.pop_front() {
                Some((FrameKind::Forward, body)) => {
                    let (header, entries) = ForwardHeader::decode(&body).expect("valid");
                    inbound.forward(header, entries.to_vec().into(), now)?;
                }
                // These links have no clocks, so a time to live is that of its run's header.
                Some((FrameKind::Control, _)) => {}
                Some((FrameKind::Piece, body)) => inbound.piece(&body, now)?,
                Some((FrameKind::Mesh, body)) => inbound.control(MeshControl::decode(&body).expect("valid"), now)?,
                other => panic!("{other:?}"),
            }
        }
        Ok(())
    }

    /// Carries all pending frames over the links that are up.
    /// Time advances only as far as acknowledgements need.
    pub(crate) fn flow(&mut self) {
        loop {
            let mut moved = false;
            for (a, b) in self.pairs() {
                while self.write(a, b, 64 << 10) {
                    moved = true;
                }
                moved |= self.on_the_way(a, b) > 0;
                self.read(a, b, usize::MAX);
                let now = self.now;
                let inbound = self.inbound(b, a);
                if inbound.is_blocked() || inbound.deadline().is_some_and(|at| at <= now) {
                    inbound.advance(now);
                }
            }
            if !moved {
                break;
            }
        }
    }

    /// As [`Mesh::flow`], with enough time for every acknowledgement.
    pub(crate) fn settle(&mut self) {
        for _ in 0..3 {
            self.flow();
            self.now += Duration::from_millis(25);
        }
        self.flow();
    }

    /// Interest is known, and all links are up.
    pub(crate) fn join(&mut self) {
        self.share_interest();
        for (a, b) in self.pairs() {
            if a < b && self.peer(a, b).outgoing.is_none() && !self.is_away(a, b) {
                self.connect(a, b);
            }
        }
        self.settle();
    }

    /// Node `b` is dead for all the others.
    pub(crate) fn remove(&mut self, b: usize) {
        for a in 0..self.nodes.len() {
            self.disconnect(a, b);
            if let Some(peer) = self.nodes[a].peers[b].take() {
                self.nodes[a].service.hub.remove_remote(&peer.remote);
            }
        }
    }
}
