use std::fmt;

use bytes::Bytes;
use libp2p::request_response::ResponseChannel;
use sinew_link::Link;
use sinew_wire::PeerId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::OwnedPermit;

use crate::MAX_REQUEST;
use crate::codec::Body;

/// Which protocol a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// `/sinew/<realm>/membership/1`: arrives as [`Event::Request`].
    Membership,
    /// `/sinew/<realm>/discovery/1`: arrives at [`Started::asks`](crate::Started::asks).
    Discovery,
}

/// An event of the overlay. Only peers of the realm cause events. A peer's first event is `Connected`. After
/// `Disconnected`, only messages that were already in flight can follow until it reconnects.
///
/// The event queue is bounded. While it is full, senders queue their messages and drop the oldest, and requests are
/// refused and counted. Connection changes are never lost, but those of one peer are merged into the latest.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "few events wait, and a link is moved once")]
pub enum Event {
    /// There is a connection to this peer, and it belongs to the realm.
    Connected {
        /// The peer.
        peer: PeerId,
        /// Whether there is a direct connection, and not only a relayed one.
        direct: bool,
    },
    /// The path to a connected peer has changed from relayed to direct, or back.
    Path {
        /// The peer.
        peer: PeerId,
        /// Whether there is a direct connection now.
        direct: bool,
    },
    /// The last connection to this peer is gone.
    Disconnected {
        /// The peer.
        peer: PeerId,
    },
    /// A message arrived.
    Message {
        /// The authenticated sender.
        from: PeerId,
        /// At most [`MAX_MESSAGE`](crate::MAX_MESSAGE) bytes.
        body: Bytes,
    },
    /// A request of [`Purpose::Membership`] arrived.
    Request(Ask),
    /// A peer has opened a link to us. It carries the frames of the data plane, and begins with a hello of the peer.
    Link(Link),
    /// The value of [`Overlay::listen_addresses`](crate::Overlay::listen_addresses) has changed.
    ListenAddresses(Vec<String>),
}

/// A request from another node. Answer it with [`Ask::reply`]. If it is dropped instead, the peer gets
/// [`RequestError::Refused`](crate::RequestError::Refused).
pub struct Ask {
    /// The authenticated sender.
    pub from: PeerId,
    /// At most [`MAX_REQUEST`] bytes.
    pub body: Bytes,
    pub(crate) answer: ReplySlot,
    /// Its share of the memory limit for requests.
    pub(crate) _memory: Option<OwnedSemaphorePermit>,
}

/// A reserved slot in the task's reply queue, so that replying never blocks or fails.
pub(crate) struct ReplySlot {
    pub(crate) permit: OwnedPermit<Reply>,
    pub(crate) channel: ResponseChannel<Body>,
    pub(crate) purpose: Purpose,
}

/// A reply on its way to the task.
pub(crate) struct Reply {
    pub(crate) channel: ResponseChannel<Body>,
    pub(crate) purpose: Purpose,
    pub(crate) body: Bytes,
}

impl Ask {
    /// Sends the reply without blocking. A body larger than [`MAX_REQUEST`] refuses the request instead.
    pub fn reply(self, body: Bytes) {
        if body.len() <= MAX_REQUEST {
            let ReplySlot { permit, channel, purpose } = self.answer;
            permit.send(Reply { channel, purpose, body });
        }
    }
}

impl fmt::Debug for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask").field("from", &self.from).field("bytes", &self.body.len()).finish_non_exhaustive()
    }
}
