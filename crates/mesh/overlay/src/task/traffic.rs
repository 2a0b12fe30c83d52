//! Sends and receives messages, and opens and accepts links.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::{AsyncRead, AsyncReadExt, AsyncWrite};
use libp2p::PeerId as Libp2pId;
use libp2p::swarm::{ConnectionId, Stream};
use sinew_link::{Link, Transport};
use sinew_wire::PeerId;
use tokio::sync::oneshot;
use tokio_util::compat::FuturesAsyncReadCompatExt;
use tokio_util::sync::CancellationToken;

use super::messages::{self, Inbound, Slot, State, Written};
use super::peer::{EARLY, Early, Operation, Peer, QUEUED, WAITING};
use super::{Opening, SentRequest, Task, TaskResult, count, pings};
use crate::behaviour::REQUESTS_PER_PEER;
use crate::filter::Introduction;
use crate::introductions::direct_host;
use crate::mailbox::Outgoing;
use crate::streams::{Event as StreamEvent, Kind, Problem};
use crate::{Event, OverlayError, peer_id};

/// Maximum outgoing links being opened.
const OPENING: usize = 1024;

/// Maximum links per connection.
const LINKS_PER_CONNECTION: usize = 64;

/// Maximum incoming message streams per connection, and maximum streams of pings. Normally there is one, and briefly two.
const READERS_PER_CONNECTION: usize = 4;

/// Delay before reopening a broken message stream.
const REOPEN: Duration = Duration::from_millis(200);

/// Delay before retrying a message stream that failed to open.
const REFUSED: Duration = Duration::from_secs(1);

impl Task {
    pub(super) fn peer_mut(&mut self, peer: PeerId, now: Instant) -> &mut Peer {
        self.peers.entry(peer).or_insert_with(|| Peer::new(peer, now))
    }

    pub(super) fn send(&mut self, to: PeerId, message: Outgoing, now: Instant) {
        let peer = self.peer_mut(to, now);
        peer.used = now;
        pings::sent(peer, now);
        let dropped = peer.messages.mailbox.push(message);
        let member = peer.is_member();
        count!(self, dropped_queue_full, dropped);
        if member {
            self.open_message_stream(to, now);
        } else {
            self.connect(to, now);
        }
    }

    pub(super) fn open_link(&mut self, to: PeerId, reply: oneshot::Sender<Result<Link, OverlayError>>, now: Instant) {
        if self.opening.len() >= OPENING {
            let _gone = reply.send(Err(OverlayError::Busy));
            return;
        }
        // A link is often wanted because the previous one broke, and the overlay may have used the same path.
        self.probe(to, now);
        self.submit(to, Operation::Link { reply }, now);
    }

    /// Starts an operation, or queues it until the peer is connected.
    pub(super) fn submit(&mut self, to: PeerId, operation: Operation, now: Instant) {
        let peer = self.peer_mut(to, now);
        peer.used = now;
        if peer.is_member() {
            self.serve(to, operation);
            return;
        }
        peer.waiting.retain(|operation| !operation.is_cancelled());
        if peer.waiting.len() < WAITING {
            peer.waiting.push_back(operation);
        } else {
            operation.refuse();
        }
        self.connect(to, now);
    }

    /// Starts an operation on a connected peer.
    fn serve(&mut self, to: PeerId, operation: Operation) {
        let Some(peer) = self.peers.get_mut(&to) else { return operation.unreachable(to) };
        let (libp2p_id, best) = (peer.libp2p_id, peer.best(self.own).map(|connection| connection.id));
        match operation {
            Operation::Request { purpose, body, reply } => {
                if reply.is_closed() {
                    return;
                }
                if peer.asked >= REQUESTS_PER_PEER {
                    let operation = Operation::Request { purpose, body, reply };
                    return if peer.waiting.len() < QUEUED {
                        peer.waiting.push_back(operation)
                    } else {
                        operation.refuse()
                    };
                }
                peer.asked += 1;
                count!(self, requests_sent);
                let id = self.swarm.behaviour_mut().requests(purpose).send_request(&libp2p_id, body.into());
                self.requests.insert((purpose, id), SentRequest { peer: to, reply });
            }
            Operation::Link { reply } => {
                let Some(connection) = best else { return Operation::Link { reply }.unreachable(to) };
                self.open_stream_on(to, connection, Kind::Link, Opening::Link(to, connection, reply));
            }
        }
    }

    /// Opens a stream on the best connection to a peer. Without a connection, `opening` is dropped.
    pub(super) fn open_stream(&mut self, to: PeerId, kind: Kind, opening: Opening) {
        if let Some(connection) = self.peers.get(&to).and_then(|peer| peer.best(self.own)).map(|best| best.id) {
            self.open_stream_on(to, connection, kind, opening);
        }
    }

    pub(super) fn open_stream_on(&mut self, to: PeerId, connection: ConnectionId, kind: Kind, opening: Opening) {
        let token = self.number();
        self.opening.insert(token, opening);
        self.swarm.behaviour_mut().streams.open(peer_id::to_libp2p(&to), connection, kind, token);
    }

    /// Starts queued operations after a request has ended.
    pub(super) fn serve_next(&mut self, id: PeerId) {
        while let Some(peer) = self.peers.get_mut(&id)
            && peer.is_member()
            && peer.asked < REQUESTS_PER_PEER
            && let Some(operation) = peer.waiting.pop_front()
        {
            self.serve(id, operation);
        }
    }

    /// Starts the work that was waiting for this member to connect.
    pub(super) fn now_connected(&mut self, peer: PeerId, now: Instant) {
        let waiting = self.peers.get_mut(&peer).map(|peer| std::mem::take(&mut peer.waiting)).unwrap_or_default();
        for operation in waiting {
            self.serve(peer, operation);
        }
        self.open_message_stream(peer, now);
    }

    /// Fails all work that is queued for an unreachable peer.
    pub(super) fn give_up(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.dialling = false;
        for operation in peer.waiting.drain(..) {
            operation.unreachable(id);
        }
        let dropped = peer.messages.mailbox.clear();
        if peer.connections.is_empty() {
            self.peers.remove(&id);
        }
        count!(self, dropped_unreachable, dropped);
    }

    /// Opens the stream for messages to a peer, if there is something to send and none is open.
    pub(super) fn open_message_stream(&mut self, id: PeerId, now: Instant) {
        let token = self.number();
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !peer.is_member()
            || peer.messages.is_empty()
            || !matches!(peer.messages.state, State::Closed(from) if from <= now)
        {
            return;
        }
        let Some(connection) = peer.best(self.own).map(|connection| connection.id) else { return };
        peer.messages.state = State::Opening(token);
        let libp2p_id = peer.libp2p_id;
        self.opening.insert(token, Opening::MessageStream(id));
        self.swarm.behaviour_mut().streams.open(libp2p_id, connection, Kind::Message, token);
    }

    /// A writer ended.
    pub(super) fn on_written(&mut self, written: Written, now: Instant) {
        let Written { peer, token, problem } = written;
        if let Some(problem) = &problem {
            tracing::debug!(%peer, %problem, "message stream failed");
        }
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if matches!(entry.messages.state, State::Open { token: current, .. } if current == token) {
            entry.messages.state = State::Closed(if problem.is_some() { now + REOPEN } else { now });
            self.open_message_stream(peer, now);
        }
    }

    /// Stops each writer after its current message.
    pub(super) fn stop_writers(&mut self) {
        for peer in self.peers.values() {
            if let State::Open { stop, .. } = &peer.messages.state {
                stop.cancel();
            }
        }
    }

    pub(super) fn on_stream(&mut self, event: StreamEvent, now: Instant) {
        match event {
            StreamEvent::Inbound { peer, connection, kind, stream } => {
                self.on_inbound_stream(peer, connection, kind, stream);
            }
            StreamEvent::Opened { token, connection, stream } => match self.opening.remove(&token) {
                Some(Opening::MessageStream(peer)) => self.on_message_stream_open(peer, token, connection, stream),
                Some(Opening::Link(peer, _, reply)) => {
                    let link = self.link(peer, connection, stream);
                    let result = link.ok_or(OverlayError::Unreachable(peer));
                    if result.is_ok() {
                        count!(self, links_opened);
                    }
                    let _gone = reply.send(result);
                }
                Some(Opening::Probe(peer, _)) => self.on_probed(peer, connection, true, now),
                Some(Opening::Ping(peer, _)) => self.ping(peer, connection, stream),
                Some(Opening::Detour { carrier, to }) => self.ask_for_detour(carrier, to, stream),
                Some(Opening::Punch(peer)) => self.exchange_holes(peer, stream),
                Some(Opening::Carry(request)) => self.carry(request, stream),
                Some(Opening::Refusal(_)) => {
                    self.tasks.spawn(async move {
                        // The peer drops the stream once it has taken note.
                        let mut stream = stream;
                        let _in_time = tokio::time::timeout(REFUSED, stream.read(&mut [0])).await;
                        TaskResult::Refused(connection)
                    });
                }
                None => {}
            },
            StreamEvent::Failed { token, problem } => match self.opening.remove(&token) {
                Some(Opening::MessageStream(peer)) => self.on_message_stream_refused(peer, token, &problem, now),
                Some(Opening::Link(peer, _, reply)) => {
                    let error = match problem {
                        Problem::Unsupported => OverlayError::Unsupported(peer),
                        Problem::Io(source) => OverlayError::Broken { peer, source },
                        Problem::Busy => OverlayError::Busy,
                    };
                    let _gone = reply.send(Err(error));
                }
                Some(Opening::Probe(peer, connection)) => {
                    self.on_probed(peer, connection, matches!(problem, Problem::Unsupported), now);
                }
                Some(Opening::Ping(peer, connection)) => self.on_pinged(peer, connection, None, now),
                Some(Opening::Refusal(connection)) => _ = self.swarm.close_connection(connection),
                Some(Opening::Detour { .. } | Opening::Carry(_) | Opening::Punch(_)) | None => {}
            },
        }
    }

    fn on_message_stream_open(&mut self, id: PeerId, token: u64, connection: ConnectionId, stream: Stream) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !matches!(peer.messages.state, State::Opening(current) if current == token) {
            return;
        }
        let stop = CancellationToken::new();
        peer.messages.state = State::Open { token, connection, stop: stop.clone() };
        let (mailbox, counters) = (Arc::clone(&peer.messages.mailbox), Arc::clone(&self.shared.counters));
        self.tasks.spawn(async move {
            TaskResult::Written(messages::write(id, token, stream, mailbox, stop, counters).await)
        });
    }

    fn on_message_stream_refused(&mut self, id: PeerId, token: u64, problem: &Problem, now: Instant) {
        tracing::debug!(peer = %id, ?problem, "cannot open a message stream");
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !matches!(peer.messages.state, State::Opening(current) if current == token) {
            return;
        }
        peer.messages.state = State::Closed(now + REFUSED);
        if matches!(problem, Problem::Unsupported) {
            let dropped = peer.messages.mailbox.clear();
            count!(self, dropped_unreachable, dropped);
        }
    }

    fn on_inbound_stream(&mut self, libp2p_id: Libp2pId, connection: ConnectionId, kind: Kind, stream: Stream) {
        let Some(id) = peer_id::from_libp2p(&libp2p_id) else { return };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        // A refusal can't wait, because its connection is about to close. A peer identifies itself only after its
        // introduction.
        if !peer.admits(connection) && !matches!(kind, Kind::Cloned | Kind::Introduction) {
            if peer.early.len() < EARLY {
                peer.early.push(Early::Stream { connection, kind, stream });
            } else {
                count!(self, refused_streams);
            }
            return;
        }
        match kind {
            Kind::Message => {
                let readers = peer.connection(connection).map(|connection| Arc::clone(&connection.readers));
                let Some(permit) = readers.and_then(|readers| Slot::take(&readers, READERS_PER_CONNECTION)) else {
                    count!(self, refused_streams);
                    return;
                };
                let (inbox, counters) = (self.inbox.0.clone(), Arc::clone(&self.shared.counters));
                self.tasks.spawn(async move {
                    messages::read(id, connection, stream, inbox, permit, counters).await;
                    TaskResult::Read
                });
            }
            Kind::Ping => {
                match peer.connection(connection).and_then(|on| Slot::take(&on.echoes, READERS_PER_CONNECTION)) {
                    Some(slot) => self.answer_pings(stream, slot),
                    None => count!(self, refused_streams),
                }
            }
            Kind::Introduction => {
                let host = peer.connection(connection).and_then(|connection| direct_host(&connection.remote));
                if let Some(filter) = self.config.filter.as_ref().filter(|filter| filter.introduces()) {
                    filter.introduce(Introduction { peer: id, host, stream: Box::new(stream.compat()), held: None });
                }
            }
            Kind::Detour => self.on_detour_stream(id, stream),
            Kind::Punch => self.on_punch_stream(id, stream, Instant::now()),
            Kind::Cloned => self.on_refused_as_clone(id, Instant::now()),
            Kind::Link => {
                peer.used = Instant::now();
                let link = if self.event_queue.has_room() { self.link(id, connection, stream) } else { None };
                match link {
                    Some(link) => {
                        count!(self, links_accepted);
                        self.event_queue.push(Event::Link(link));
                    }
                    None => count!(self, refused_links_busy),
                }
            }
        }
    }

    /// Wraps a stream in a link. Returns `None` if the connection has closed or has too many links.
    fn link(&mut self, id: PeerId, connection: ConnectionId, stream: Stream) -> Option<Link> {
        let connection = self.peers.get_mut(&id)?.connection(connection)?;
        let here = Slot::take(&connection.links, LINKS_PER_CONNECTION)?;
        let all = Slot::take(&self.shared.links, usize::MAX)?;
        let remote = connection.remote.to_string();
        let stream = LinkStream { stream, _here: here, _all: all };
        let (read, write) = tokio::io::split(stream.compat());
        Some(Link::over(id, Transport::Overlay, remote, read, write, &self.config.link))
    }

    /// A message was read.
    pub(super) fn on_message(&mut self, (from, on, body): Inbound) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.used = Instant::now();
            peer.last_received = peer.used;
            pings::received(peer, on);
        }
        // A peer sends nothing to a node that it refuses.
        self.refused.take_if(|(by, _)| *by == from);
        self.event_queue.push(Event::Message { from, body });
    }

    /// Handles a stream or request that arrived before the peer was identified.
    pub(super) fn on_early(&mut self, peer: PeerId, early: Early, now: Instant) {
        let Some(libp2p_id) = self.peers.get(&peer).map(|peer| peer.libp2p_id) else { return };
        match early {
            Early::Stream { connection, kind, stream } => self.on_inbound_stream(libp2p_id, connection, kind, stream),
            Early::Request { connection, purpose, body, channel } => {
                self.on_request(libp2p_id, connection, purpose, body, channel, now)
            }
        }
    }
}

/// The stream of a link. While it exists, it counts as one link of its connection and as one link of the node.
struct LinkStream {
    stream: Stream,
    _here: Slot,
    _all: Slot,
}

impl AsyncRead for LinkStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, room)
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
