//! What the log needs from the mesh.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use sinew_membership::view::RealmView;
use sinew_store::Vote;
use sinew_wire::PeerId;
use tokio::sync::watch;

/// The other nodes of the realm.
pub trait Network: Debug + Send + Sync + 'static {
    /// Opens a link, which the other node passes to its `Log::acceptor`.
    fn open(&self, node: PeerId) -> BoxFuture<'_, Result<sinew_connection::Channel, String>>;
    /// The members that support the log, including those that have failed.
    fn peers(&self) -> Vec<Peer>;
    /// The members that have a tag, including those that have failed.
    fn tagged(&self, tag: Tag) -> Vec<(Peer, String)>;
    /// The members that are known to have no data directory, including those that have failed.
    fn without_disk(&self) -> Vec<PeerId>;
    /// Signals changes of the members and their tags.
    fn changes(&self) -> watch::Receiver<()>;
    /// Sets a tag in this node's membership record.
    fn set_tag(&self, tag: Tag, value: Option<String>);
    /// How this node stands with its realm.
    fn view(&self) -> watch::Receiver<Arc<RealmView>>;
    /// The paths to the members that are up.
    fn paths(&self) -> Vec<PeerPath>;
    /// Where this node and the members that are up are.
    fn locations(&self) -> Vec<NodeLocation>;
}

/// The log's tags in a membership record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tag {
    /// The log that the node has a replica of.
    Replica,
    /// What the node says about the store.
    Notice,
    /// Whether a node that knows no streams takes the realm to have none.
    Catalog,
    /// Why the node is against creating a store.
    Hold,
}

/// How this node reaches a member.
#[derive(Debug, Clone, Copy)]
pub struct PeerPath {
    /// The member.
    pub node: PeerId,
    /// Since when it has been up without a break.
    pub since: Instant,
    /// Whether the path leads through a third node.
    pub is_relayed: bool,
}

/// Where a node is.
#[derive(Debug, Clone, Copy)]
pub struct NodeLocation {
    /// The node.
    pub node: PeerId,
    /// Whether all members can dial it.
    pub is_public: bool,
    /// The outer address of the NAT that it is behind.
    pub router: Option<IpAddr>,
    /// Whether it is this node, or this node is connected to it within a local network. The pods of one cluster may
    /// each have another router.
    pub is_nearby: bool,
}

impl NodeLocation {
    pub(crate) fn shares_site(&self, other: &Self) -> bool {
        (self.is_nearby && other.is_nearby) || (self.router.is_some() && self.router == other.router)
    }
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its identity.
    pub node: PeerId,
    /// Its name.
    pub name: String,
    /// False if it has failed.
    pub up: bool,
}

/// The names for a message. `None` if there are none.
pub(crate) fn names<'a>(peers: impl Iterator<Item = &'a Peer>) -> Option<String> {
    let mut names: Vec<_> = peers.map(|peer| peer.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| names.join(","))
}

/// Whether an operator means this node: by its name, its id, or the short form of its id.
pub(crate) fn is_named(node: PeerId, name: &str, text: &str) -> bool {
    let text = text.trim();
    text == name || text == node.short() || text == node.to_string()
}

/// Replicas work together only if both numbers match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub(crate) log: u64,
    pub(crate) generation: u64,
}

impl LogId {
    pub(crate) const fn of(vote: Vote) -> Self {
        Self { log: vote.label.log, generation: vote.generation }
    }

    pub(crate) fn tag(self) -> String {
        format!("{:016x}.{}", self.log, self.generation)
    }

    pub(crate) fn from_tag(tag: &str) -> Option<Self> {
        let (log, generation) = tag.split_once('.')?;
        Some(Self { log: u64::from_str_radix(log, 16).ok()?, generation: generation.parse().ok()? })
    }

    /// Whether this is `other` after a forced recovery.
    pub(crate) const fn supersedes(self, other: Self) -> bool {
        self.log == other.log && self.generation > other.generation
    }
}

/// The first message on a link.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    Application,
    Calls,
    Copy(LogId),
    Backup,
    /// `run` is random, and changes when the sender's replica restarts.
    Raft {
        id: LogId,
        run: u64,
    },
}
