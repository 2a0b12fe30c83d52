//! Plain streams of the protocols in [`Kind`], on a connection that the caller chooses.
//!
//! It differs from `libp2p-stream` in three ways. The caller picks the connection, and so can prefer a direct one.
//! Inbound streams that arrive together are not dropped. Closed connections leave no state behind. It never dials.

mod behaviour;
mod handler;

pub(crate) use behaviour::Behaviour;
use libp2p::PeerId;
use libp2p::swarm::{ConnectionId, Stream, StreamProtocol};

/// What happened to a stream.
#[derive(Debug)]
pub(crate) enum Event {
    /// The peer opened a stream.
    Inbound { peer: PeerId, connection: ConnectionId, kind: Kind, stream: Stream },
    /// An outgoing stream is open.
    Opened { token: u64, connection: ConnectionId, stream: Stream },
    /// An outgoing stream could not be opened.
    Failed { token: u64, problem: Problem },
}

/// What a stream is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Message,
    Link,
    Detour,
    /// Carries nothing. Opening it tells the peer that another running node has its identity.
    Cloned,
    /// Exchanges observed addresses, at which both ends then dial each other.
    Punch,
    Ping,
    /// Opened by the dialer's transport: see [`crate::introductions`].
    Introduction,
}

impl Kind {
    pub(crate) const ALL: [Self; 7] =
        [Self::Message, Self::Link, Self::Detour, Self::Cloned, Self::Punch, Self::Ping, Self::Introduction];
}

/// The protocol names, indexed by [`Kind`].
pub(crate) type Names = [StreamProtocol; Kind::ALL.len()];

/// Why a stream was not opened.
#[derive(Debug)]
pub(crate) enum Problem {
    /// The peer does not speak the protocol.
    Unsupported,
    /// The connection broke, or the peer did not answer in time.
    Io(std::io::Error),
    /// Too many are being opened on this connection.
    Busy,
}
