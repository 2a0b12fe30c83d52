use std::time::{Duration, Instant};

use sinew_membership::NodeInfo;
use sinew_overlay::Path;
use sinew_wire::PeerId;

/// A link to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkInfo {
    /// What it runs over.
    pub path: Path,
    /// The peer's address, for display.
    pub remote: String,
    /// Whether this node dialled.
    pub dialled: bool,
    /// Since when it is up.
    pub since: Instant,
}

/// A member that is up and has work waiting, but cannot be dialled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The node.
    pub peer: PeerId,
    /// When the current series of failed dials began.
    pub since: Instant,
    /// Why the last dial failed.
    pub reason: String,
}

/// A member that is up, for listings. Its counters start at [`PeerInfo::since`], and restart when it returns from a
/// failure.
#[derive(Debug, Clone)]
pub struct PeerInfo {
    /// Its name, if it has one.
    pub name: Option<String>,
    /// Its identity, addresses and region, from its record.
    pub info: NodeInfo,
    /// Version of its published state that it last signed.
    pub version: u64,
    /// Since when it has been known to be up.
    pub since: Instant,
    /// It does not answer, and will be declared failed within seconds.
    pub suspect: bool,
    /// The link to it, if there is one. Links are opened on demand.
    pub link: Option<LinkInfo>,
    /// Whether the overlay has a connection to it, and if so whether a direct one.
    pub overlay: Option<bool>,
    /// The last round trip that was measured, over the link or the overlay.
    pub rtt: Option<Duration>,
    /// Patterns that its subscribers listen to.
    pub interest: usize,
    /// Messages forwarded to it. Retransmissions are not counted.
    pub sent_messages: u64,
    /// Messages that it forwarded to this node, each counted once.
    pub received_messages: u64,
    /// Bytes written to links with it, frames of calls and keep-alives included, handshakes not.
    pub sent_bytes: u64,
    /// Bytes of the frames that came over links with it, counted likewise.
    pub received_bytes: u64,
    /// Messages that wait to be forwarded to it.
    pub queued: usize,
    /// Frames sent and not yet acknowledged.
    pub in_flight: usize,
    /// Messages for it that were dropped.
    pub dropped: u64,
}

/// A member that has failed without a goodbye. The membership keeps trying to reach it for some minutes.
#[derive(Debug, Clone)]
pub struct LostPeer {
    /// Its name, if it has one.
    pub name: Option<String>,
    /// Its identity, addresses and region, from its last record.
    pub info: NodeInfo,
    /// When it was declared failed.
    pub since: Instant,
}

/// Answer of [`crate::Mesh::settle`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settled {
    /// Other nodes that are up.
    pub nodes: u32,
    /// Those of them that may not know of our interest yet.
    pub missing: u32,
}

/// The pool, for listings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PoolInfo {
    /// Open links.
    pub links: usize,
    /// Dials under way.
    pub dialling: usize,
    /// The limit for links and dials together.
    pub max: usize,
    /// What happened since the start.
    pub counters: crate::pool::Counters,
}

/// Another node and the value of one of its tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tagged {
    /// The node.
    pub peer: PeerId,
    /// Its name.
    pub name: Option<String>,
    /// The value of the tag.
    pub value: String,
    /// False if the node has failed.
    pub up: bool,
}
