//! The handle that listeners, the overlay and the membership consult.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_access::{Access, Invite, Origin, Refusal, SharedAccess};
use sinew_connection::Greeting;
use sinew_join::Invitation;
use sinew_link::Transport;
use sinew_membership::{Tag, Tags};
use sinew_observe::{Counter, TrustLoopback};
use sinew_overlay::PeerFilter;
use sinew_wire::{Control, Features, PeerId};
use tokio::sync::mpsc;

use crate::admission::Admissions;
use crate::denials::Denials;
use crate::nodes::{NodeGate, certify};
use crate::tokens::Tokens;

/// Admits the clients and nodes of one node. Clones share their state. The `AccessService` of `sinew-peers`
/// supplies the list.
#[derive(Debug, Clone)]
pub struct AccessControl {
    shared: SharedAccess,
    /// What has been refused.
    pub denials: Arc<Denials>,
    /// The admitted clients.
    pub clients: Arc<Admissions>,
    /// The keys of identity providers.
    pub tokens: Arc<Tokens>,
    /// The admitted nodes.
    pub nodes: Arc<NodeGate>,
    /// This node's [`Control::NodeProof`], or why the list does not admit this node.
    pub proof: Arc<Mutex<Result<Control, Refusal>>>,
    /// What has come of the node's invite.
    pub invitation: Arc<Invitation>,
    /// The tags for the node's first record, which other nodes would refuse without them.
    pub first_tags: Tags,
    /// Set when the service starts.
    pub inbox: Arc<OnceLock<Inbox>>,
    /// Links and messages that were dropped because the service was busy. Their senders retry.
    pub dropped: Counter,
    /// How far connections from loopback are trusted.
    pub trust_loopback: TrustLoopback,
    /// Whether the node was started with `--open`.
    is_open: bool,
}

/// The queues of the service.
#[derive(Debug)]
pub struct Inbox {
    /// Links that have requested the access channel.
    pub links: mpsc::Sender<(Box<Greeting>, Features)>,
    /// Messages that came over the overlay.
    pub messages: mpsc::Sender<(PeerId, Bytes)>,
}

impl AccessControl {
    /// For a node that has not joined a realm with a list. It admits everybody.
    pub fn unrestricted() -> Self {
        let control = Self::new(Access::unrestricted());
        control.invitation.started.cancel();
        control
    }

    /// For a node that has joined. It admits nobody until it has a list.
    pub fn closed(invite: &Invite, name: &str, node: PeerId) -> Self {
        let (certificate, root) = (certify(invite, name, node).to_string(), invite.realm().root().to_string());
        let mut first_tags = Tags::default();
        first_tags.set(Tag::Certificate, Some(certificate));
        first_tags.set(Tag::Realm, Some(root));
        Self { first_tags, ..Self::new(Access::closed()) }
    }

    fn new(access: Access) -> Self {
        let (shared, denials) = (SharedAccess::new(access), Arc::<Denials>::default());
        let dropped = Counter::default();
        Self {
            clients: Admissions::new(shared.clone(), Arc::clone(&denials)),
            tokens: Tokens::new(shared.clone()),
            nodes: NodeGate::new(shared.clone(), Arc::clone(&denials), dropped.clone()),
            proof: Arc::new(Mutex::new(Err(Refusal::NoList))),
            invitation: Arc::default(),
            first_tags: Tags::default(),
            inbox: Arc::default(),
            dropped,
            trust_loopback: TrustLoopback::default(),
            is_open: false,
            shared,
            denials,
        }
    }

    /// Sets how far connections from loopback are trusted. `is_open` says whether the node was started with `--open`.
    #[must_use]
    pub fn trusting(self, trust_loopback: TrustLoopback, is_open: bool) -> Self {
        Self { trust_loopback, is_open, ..self }
    }

    /// The origin by which a client of any protocol is admitted.
    pub fn trusted(&self, origin: Origin) -> Origin {
        match (origin, self.trust_loopback) {
            // Encryption is the proxy's job, so logins still work.
            (Origin::Loopback, TrustLoopback::Never) => Origin::Encrypted,
            _ => origin,
        }
    }

    /// A node without a list and without `--open` admits everybody because only its own host can reach it. If a proxy
    /// may bring in other hosts unnoticed, only the node's owner remains.
    pub fn check_protection(&self, origin: Origin) -> Result<(), Refusal> {
        let may_be_stranger = self.trust_loopback == TrustLoopback::Never && origin != Origin::Owner;
        if may_be_stranger && !self.is_open && self.shared.load().is_unrestricted() {
            return Err(Refusal::OnlyUnixSocket);
        }
        Ok(())
    }

    /// The current list.
    pub const fn shared(&self) -> &SharedAccess {
        &self.shared
    }

    /// The filter for the overlay's connections.
    pub fn peer_filter(&self) -> Arc<dyn PeerFilter> {
        self.nodes.clone()
    }

    /// Passes on a link that has requested the access channel, with the features in its hello.
    pub fn accept(&self, greeting: Box<Greeting>, features: Features) {
        if self.inbox.get().is_none_or(|inbox| inbox.links.try_send((greeting, features)).is_err()) {
            self.dropped.inc();
        }
    }

    /// Passes on a message that came over the overlay.
    pub fn receive(&self, from: PeerId, message: Bytes) {
        if self.nodes.is_listed(from)
            && self.inbox.get().is_some_and(|inbox| inbox.messages.try_send((from, message)).is_err())
        {
            self.dropped.inc();
        }
    }
}

/// Where a Sinew link comes from.
pub fn origin_of_link(greeting: &Greeting) -> Origin {
    match (greeting.transport, greeting.remote.parse()) {
        (Transport::Unix | Transport::Memory, _) => Origin::Owner,
        (Transport::Local, _) => Origin::Loopback,
        (Transport::Quic | Transport::Tls, Ok(remote)) => origin_of_socket(remote, true),
        // A WebSocket from loopback may come from anywhere, through a proxy on this host.
        _ => Origin::Encrypted,
    }
}

/// Where a connection of any protocol comes from.
pub const fn origin_of_socket(remote: SocketAddr, encrypted: bool) -> Origin {
    match (remote.ip().to_canonical().is_loopback(), encrypted) {
        (true, _) => Origin::Loopback,
        (false, true) => Origin::Encrypted,
        (false, false) => Origin::Plaintext,
    }
}
