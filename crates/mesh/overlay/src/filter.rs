//! How access control takes part in the overlay's connections.

use std::fmt;
use std::net::IpAddr;

use sinew_link::{ByteStream, Link, LinkConfig, Transport};
use sinew_wire::PeerId;
use tokio::io::{copy, duplex, split};
use tokio::sync::oneshot;

const PIPE_BYTES: usize = 64 << 10;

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
    /// A connection that is held back goes on when this is dropped. If a receiver is sent instead, the connection stays
    /// out of the swarm, and lasts until that receiver wakes.
    pub(crate) held: Option<oneshot::Sender<oneshot::Receiver<()>>>,
}

impl Introduction {
    /// Turns the stream into a link, for a peer that is no node. The connection serves nothing else, and ends with the link.
    pub fn into_link(self) -> Link {
        let (alive, ended) = oneshot::channel::<()>();
        if let Some(held) = self.held {
            let _timed_out = held.send(ended);
        }

        // The pipe shows when the link is dropped.
        let (near, far) = duplex(PIPE_BYTES);
        let (mut from_link, mut to_link) = split(far);
        let (mut from_peer, mut to_peer) = split(self.stream);
        tokio::spawn(async move {
            tokio::select! {
                _ = copy(&mut from_link, &mut to_peer) => {}
                _ = copy(&mut from_peer, &mut to_link) => {}
            }
            drop(alive);
        });

        let (read, write) = split(near);
        let remote = self.host.map(|host| host.to_string()).unwrap_or_default();
        Link::over(self.peer, Transport::Overlay, remote, read, write, &LinkConfig::default())
    }
}
