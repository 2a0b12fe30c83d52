use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_link::{ByteStream, Identity, Listener, MeshQuic};
use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot, watch};

use crate::shared::{COMMANDS, Command, Key, Shared};
use crate::task::Task;
use crate::{
    Approach, Ask, Beat, DhtError, Event, Links, MAX_MESSAGE, MAX_REQUEST, OverlayConfig, OverlayError, OverlayPeer,
    Path, Purpose, RequestError, SendError, Status, address,
};

/// Capacity of the event queue.
const EVENTS: usize = 256;

/// Capacity of the queue of discovery requests.
const ASKS: usize = 256;

/// Extra wait beyond the timeout of a DHT query, because the task returns the partial result at the deadline.
const GRACE: Duration = Duration::from_secs(2);

/// A started overlay and its output queues. Read or drop each queue: requests are refused while it is full.
#[derive(Debug)]
pub struct Started {
    /// The handle.
    pub overlay: Overlay,
    /// Events for the membership.
    pub events: mpsc::Receiver<Event>,
    /// Requests of [`Purpose::Discovery`].
    pub asks: mpsc::Receiver<Ask>,
    /// The links that come on the paths of the overlay, with a connection of their own. No filter has judged their peers.
    pub links: Listener,
}

/// Handle of the overlay. Cheap to clone. The overlay ends on [`Overlay::shutdown`], or when the last handle is dropped.
#[derive(Clone)]
pub struct Overlay {
    shared: Arc<Shared>,
    commands: mpsc::Sender<Command>,
    links: Arc<Links>,
    is_relay: bool,
}

impl fmt::Debug for Overlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overlay").field("peer", &self.shared.peer).finish_non_exhaustive()
    }
}

impl Overlay {
    /// Starts listening and dialling, and returns when the listeners are bound. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// [`OverlayError::Realm`], [`OverlayError::Address`], [`OverlayError::Listen`] and [`OverlayError::Setup`].
    /// Unreachable bootstrap addresses are not an error: they are retried forever.
    pub async fn start(identity: &Identity, config: OverlayConfig) -> Result<Started, OverlayError> {
        Self::starting(identity, config).await
    }

    /// Boxed to save build time: otherwise each crate that awaits this future would compile the swarm again.
    fn starting(identity: &Identity, config: OverlayConfig) -> BoxFuture<'_, Result<Started, OverlayError>> {
        Box::pin(async move {
            let shared = Shared::new(identity.peer_id());
            let (commands, receiver) = mpsc::channel(COMMANDS);
            let (event_sender, events) = mpsc::channel(EVENTS);
            let (ask_sender, asks) = mpsc::channel(ASKS);
            let is_relay = config.relay_server;
            let sockets = MeshQuic::new(identity, &config.link);
            let (quic, listener) = sockets.map_err(|source| OverlayError::Setup { what: "QUIC", source })?;
            let quic = Arc::new(quic);
            let links =
                Arc::new(Links::new(identity, &config, (Arc::clone(&shared), commands.clone()), Arc::clone(&quic)));

            let queues = (receiver, event_sender, ask_sender);
            let mut task = Task::new(identity, config, Arc::clone(&shared), quic, queues)?;
            task.listen().await?;
            tokio::spawn(task.run());
            Ok(Started { overlay: Self { shared, commands, links, is_relay }, events, asks, links: listener })
        })
    }

    /// Registers the heartbeat callback of the overlay task. Only the first call has an effect.
    pub fn on_beat(&self, beat: Beat) {
        let _others_came_first = self.shared.beat.set(beat);
    }

    /// This node.
    pub fn peer_id(&self) -> PeerId {
        self.shared.peer
    }

    /// Multiaddresses at which peers can dial this node: its listen, external and relayed addresses, each with the
    /// actual port and `/p2p/ID`. Loopback addresses are included only if there are no others.
    pub fn listen_addresses(&self) -> Vec<String> {
        self.shared.addresses.load().to_vec()
    }

    /// Whether this node has [`OverlayConfig::relay_server`].
    pub const fn is_relay(&self) -> bool {
        self.is_relay
    }

    /// The public address of the NAT that this node is behind, once a peer outside has seen it there.
    pub fn router(&self) -> Option<IpAddr> {
        *self.shared.router.lock()
    }

    /// Dials the links of the data plane.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The path that a new link over the overlay would take, if the peer is connected.
    pub fn path(&self, peer: &PeerId) -> Option<Path> {
        self.shared.remote(peer).path()
    }

    /// A recent snapshot of the connected peers of the realm.
    pub fn peers(&self) -> Arc<Vec<OverlayPeer>> {
        self.shared.peers.load_full()
    }

    /// Signals when the [status](Self::status) has news of a bootstrap address, or the first or no more peers or
    /// connections.
    pub fn contacts_changed(&self) -> watch::Receiver<()> {
        self.shared.contacts.subscribe()
    }

    /// A recent snapshot of the overlay's state, with current counters.
    pub fn status(&self) -> Status {
        let address_book = self.shared.remotes.lock().len();

        Status {
            address_book,
            provided: self.shared.provided.lock().due.len(),
            links: self.shared.links.load(Ordering::Relaxed),
            carried: self.shared.carried.load(Ordering::Relaxed),
            commands_queued: self.commands.max_capacity() - self.commands.capacity(),
            commands_capacity: self.commands.max_capacity(),
            messages_queued_bytes: self.shared.budget.used(),
            messages_capacity_bytes: self.shared.budget.limit(),
            counters: self.shared.counters.read(),
            ..Status::clone(&self.shared.status.load())
        }
    }

    /// Queues a message without blocking, and dials the peer if necessary. Delivery is at most once, and in order
    /// within one connection. A message that is dropped after this call is counted.
    ///
    /// # Errors
    ///
    /// See [`SendError`].
    pub fn send(&self, to: PeerId, message: Bytes) -> Result<(), SendError> {
        if message.len() > MAX_MESSAGE {
            return Err(SendError::TooLarge { size: message.len(), limit: MAX_MESSAGE });
        }
        if to == self.shared.peer {
            return Err(SendError::Ourselves);
        }
        let message = self.shared.budget.admit(message).ok_or(SendError::Busy)?;
        self.command(Command::Send { to, message }, SendError::Busy, SendError::Closed)
    }

    /// Sends a request, and dials the peer if necessary. `timeout` includes the dial. Dropping the future cancels the
    /// request, but the peer may still receive it. Each peer can have 64 requests in flight and 960 more queued.
    ///
    /// # Errors
    ///
    /// See [`RequestError`].
    pub fn request(
        &self,
        to: PeerId,
        purpose: Purpose,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, RequestError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        let queued = if body.len() > MAX_REQUEST {
            Err(RequestError::TooLarge { size: body.len(), limit: MAX_REQUEST })
        } else if to == self.shared.peer {
            Err(RequestError::Ourselves)
        } else {
            self.command(Command::Request { to, purpose, body, reply }, RequestError::Busy, RequestError::Closed)
        };
        async move {
            queued?;
            let answered = tokio::time::timeout(timeout, answer).await.map_err(|_| RequestError::TimedOut)?;
            answered.unwrap_or(Err(RequestError::Closed))
        }
    }

    /// Replaces a peer's addresses with those from its signed record. The overlay holds 16 addresses each for the
    /// members and for 4096 other peers. Invalid addresses are counted and skipped.
    pub fn add_addresses(&self, peer: PeerId, addresses: &[String]) {
        if peer != self.shared.peer {
            let refused = self.shared.remote_mut(peer).set_addresses(peer, addresses);
            self.shared.counters.refused_addresses.fetch_add(refused, Ordering::Relaxed);
        }
    }

    /// Reports that a member is up, or that its record has changed.
    pub fn member_up(&self, peer: PeerId, approach: Approach) {
        self.shared.remotes.lock().set_member(peer, Some(approach));
    }

    /// Reports that a member is down, for whatever reason.
    pub fn member_down(&self, peer: PeerId) {
        self.shared.remotes.lock().set_member(peer, None);
    }

    /// Drops the addresses of the members that are [down](Overlay::member_down), unless `is_remembered` says that they may
    /// be dialled again. `is_remembered` must not call the overlay.
    pub fn forget_departed(&self, is_remembered: impl Fn(&PeerId) -> bool) {
        self.shared.remotes.lock().forget_departed(is_remembered, Instant::now());
    }

    /// Names the members that this node stays in contact with, or `None` if the realm is so small that these are all.
    /// Connections to other live members close soon after their use, even those to bootstrap nodes.
    pub fn set_neighbours(&self, neighbours: Option<Vec<PeerId>>) {
        if self.shared.neighbours.load().as_deref() != neighbours.as_ref() {
            self.shared.neighbours.store(neighbours.map(Arc::new));
        }
    }

    /// What [`Overlay::set_neighbours`] has set.
    pub fn neighbours(&self) -> Option<Arc<Vec<PeerId>>> {
        self.shared.neighbours.load_full()
    }

    /// The budget that the dials of both planes share.
    pub fn handshake_budget(&self) -> &sinew_link::HandshakeBudget {
        &self.shared.dials.budget
    }

    /// Whether this node's new connections have shown that its link is thin. The other nodes should learn that, as
    /// [`Approach::is_thin`].
    pub fn is_link_thin(&self) -> bool {
        self.shared.is_link_thin()
    }

    /// Whether the link of this node or that of a member is thin.
    pub fn is_path_thin(&self, peer: PeerId) -> bool {
        self.shared.is_path_thin(&peer)
    }

    /// Whether the path to a member is thin, or the member has recently answered a dial slowly.
    pub fn is_congested(&self, peer: PeerId) -> bool {
        self.shared.is_congested(&peer)
    }

    /// Runs a dial of these addresses outside the overlay, once it has a turn in the budget of handshakes.
    ///
    /// # Errors
    ///
    /// The error of `dial`. After a failure, later calls repeat that error without dialling, until one of the addresses
    /// answers a small probe. A `peer` that has failed gets such a probe from the first call on. These probes count
    /// against the bytes that all retries share.
    pub async fn within_budgets<T>(
        &self,
        peer: Option<PeerId>,
        addresses: &[sinew_link::Address],
        dial: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let is_lost = peer.is_some_and(|peer| self.shared.remote(&peer).is_gone());
        self.shared.dials.within_budgets(addresses, is_lost, dial).await
    }

    /// Reports that this node is short of CPU. It then waits `factor` times as long for answers, and dials less.
    pub fn set_slowness(&self, factor: u32) {
        self.shared.slowness.store(factor.max(1), Ordering::Relaxed);
    }

    /// Reports that a peer has answered outside the overlay: at `IP:PORT`, or at an address that the overlay can dial as
    /// it is. Call it after [`Overlay::add_addresses`], whose ports are tried at that IP address from then on.
    pub fn add_answered(&self, peer: PeerId, at: &str) {
        if let Ok(socket) = at.parse::<SocketAddr>() {
            self.shared.remote_mut(peer).addresses.host_answered(socket.ip().to_canonical());
        } else if let Ok(at) = address::parse(at) {
            self.shared.remote_mut(peer).addresses.answered(at);
        }
    }

    /// The IP address at which a peer last answered a dial.
    pub fn answering_host(&self, peer: PeerId) -> Option<IpAddr> {
        self.shared.remote(&peer).addresses.host()
    }

    /// A line for each address at which a peer was tried in vain since its last direct connection, with the reason.
    pub fn tried(&self, peer: PeerId) -> Vec<String> {
        self.shared.remote(&peer).addresses.failures()
    }

    /// Publishes in the DHT that this node provides a 32-byte key, and republishes it periodically. Returns after the
    /// first publication. If no other node is known, returns at once and publishes when one joins.
    ///
    /// # Errors
    ///
    /// [`DhtError::Key`], [`DhtError::TooMany`], [`DhtError::Busy`], [`DhtError::Closed`]. Dropping the future does not
    /// withdraw the key.
    pub async fn provide(&self, key: &[u8]) -> Result<(), DhtError> {
        let key = Key::try_from(key).map_err(|_| DhtError::Key(key.len()))?;
        let (reply, answer) = oneshot::channel();
        self.command(Command::Provide { key, reply }, DhtError::Busy, DhtError::Closed)?;
        answer.await.unwrap_or(Err(DhtError::Closed))
    }

    /// Stops republishing a key. The DHT cannot withdraw records, so other nodes keep theirs for
    /// [`OverlayConfig::provider_ttl`]. A lookup must therefore confirm its result with the provider.
    pub fn stop_providing(&self, key: &[u8]) {
        if let Ok(key) = Key::try_from(key) {
            self.shared.provided.lock().remove(key);
        }
    }

    /// Looks up the providers of a key, including this node. Returns a partial result when `timeout` expires. Waits at
    /// most 2 s for silent nodes, once at least as many others have answered.
    ///
    /// # Errors
    ///
    /// [`DhtError::NoPeers`] if no other node is known and this one does not provide the key. [`DhtError::TimedOut`] if
    /// the query timed out without a result. Also the errors of [`Overlay::provide`]. An empty list means that the
    /// nodes closest to the key know no provider.
    pub async fn providers(&self, key: &[u8], timeout: Duration) -> Result<Vec<PeerId>, DhtError> {
        let key = Key::try_from(key).map_err(|_| DhtError::Key(key.len()))?;
        let (reply, answer) = oneshot::channel();
        let deadline = Instant::now() + timeout.min(Duration::from_secs(3600));
        self.command(Command::Providers { key, deadline, reply }, DhtError::Busy, DhtError::Closed)?;
        match tokio::time::timeout(timeout.saturating_add(GRACE), answer).await {
            Ok(answered) => answered.unwrap_or(Err(DhtError::Closed)),
            Err(_) => Err(DhtError::TimedOut),
        }
    }

    /// Makes the payload of a WebSocket an incoming connection. If too many wait, it is closed and counted.
    pub fn accept_websocket(&self, stream: Box<dyn ByteStream>, remote: SocketAddr) {
        if self.shared.websockets.get().is_none_or(|arrivals| arrivals.try_send((stream, remote)).is_err()) {
            tracing::debug!(%remote, "refused a WebSocket: too many wait");
            self.shared.counters.refused_connections.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Dials a node that may belong to the realm, unless it is connected or its last dial has just failed.
    pub fn dial(&self, peer: PeerId, addresses: &[String]) {
        if self.shared.remote(&peer).addresses.iter().next().is_none() {
            self.add_addresses(peer, addresses);
        }

        // If the queue is full, the caller's next attempt has to do.
        let _busy = self.commands.try_send(Command::Dial(peer));
    }

    /// Dials a multiaddress once, at which a node of the realm may listen. An invalid address is ignored.
    pub fn dial_address(&self, at: &str) {
        if let Ok(at) = address::parse(at) {
            // If the queue is full, the caller's next attempt has to do.
            let _busy = self.commands.try_send(Command::DialAddress(at));
        }
    }

    /// Reports that a connected peer does not answer. It may have restarted or its path may be broken, so the overlay
    /// probes its connections and dials it again. The new connection replaces those that stay silent.
    pub fn doubt(&self, peer: PeerId) {
        // If the queue is full, pings detect the problem later.
        let _busy = self.commands.try_send(Command::Doubt { peer, gone: false });
    }

    /// Reports that a peer has answered later than usual. If others do too, the overlay tests this node's link.
    pub fn note_late_answer(&self, peer: PeerId) {
        let _busy = self.commands.try_send(Command::Late(peer));
    }

    /// Closes the connections to a peer that is considered dead. Messages for it dial again, within the budget that all
    /// such peers share until [`Overlay::add_addresses`] is called for them.
    pub fn disconnect(&self, peer: PeerId) {
        self.shared.remote_mut(peer).set_gone();
        let _busy = self.commands.try_send(Command::Doubt { peer, gone: true });
    }

    /// Closes the connections to the peers that [`OverlayConfig::filter`] no longer admits.
    pub async fn apply_filter(&self) {
        let _ended = self.commands.send(Command::ApplyFilter).await;
    }

    /// Closes all connections and listeners, and returns when the task has ended. Messages that wait for connected peers
    /// still go out, for half a second at most; everything else that is under way fails.
    pub async fn shutdown(self) {
        let (reply, answer) = oneshot::channel();
        // Waiting is safe: the task either drains the queue or is already ending.
        if self.commands.send(Command::Shutdown { reply }).await.is_ok() {
            let _ended = answer.await;
        }
    }

    /// Queues a command. Fails with `busy` if the queue is full, and with `closed` if the task has ended.
    fn command<E>(&self, command: Command, busy: E, closed: E) -> Result<(), E> {
        self.commands.try_send(command).map_err(|_| if self.commands.is_closed() { closed } else { busy })
    }
}
