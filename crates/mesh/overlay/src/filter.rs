//! How access control takes part in the overlay's connections.

use std::fmt;
use std::net::IpAddr;

use sinew_link::ByteStream;
use sinew_wire::PeerId;
use tokio::sync::oneshot;

/// Decides which peers may have a connection, whichever side dials. No method may block.
///
/// A refused peer reaches no protocol. It gets only an [`Introduction`], in which it can change the filter's mind.
pub trait PeerFilter: fmt::Debug + Send + Sync {
    /// Whether the peer may have a connection now.
    fn admits(&self, peer: PeerId) -> bool;

    /// Reports that the overlay has denied a connection or a dial because of [`admits`](Self::admits).
    fn count_refusal(&self) {}

    /// Whether this node takes part in introductions.
    fn introduces(&self) -> bool {
        false
    }

    /// Starts an introduction. The filter must bound its time, and ends it by dropping it.
    fn introduce(&self, _introduction: Introduction) {}
}

/// A stream on a new connection, on which the filters of two nodes talk before they judge each other.
#[derive(Debug)]
pub struct Introduction {
    /// The key that the other end has proven.
    pub peer: PeerId,
    /// The IP address of the other end, unless the connection is relayed.
    pub host: Option<IpAddr>,
    /// Both ends may write at once.
    pub stream: Box<dyn ByteStream>,
    /// A connection that is held back goes on when this is dropped.
    pub(crate) _held: Option<oneshot::Sender<()>>,
}
