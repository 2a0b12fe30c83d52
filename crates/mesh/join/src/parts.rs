//! What a [`Join`](crate::Join) needs from the rest of the node.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use sinew_access::{Invite, Version};
use sinew_membership::Record;
use sinew_membership::Tags;
use sinew_membership::knowledge::{Knowledge, Memory, Standing};
use sinew_overlay::Overlay;
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::invitation::Invitation;

/// Where a node expects to find others, besides the hosts of its invite.
#[derive(Debug, Clone, Default)]
pub struct JoinConfig {
    /// The overlay's bootstrap addresses.
    pub seeds: Vec<String>,
    /// The invite that the node has started with.
    pub invite: Option<InviteAtStart>,
    /// Whether the node has a data directory.
    pub has_data_dir: bool,
    /// Whether the overlay searches the local network by multicast DNS.
    pub uses_mdns: bool,
    /// The members that this node knew in its last run.
    pub remembered: Vec<FormerMember>,
    /// Set if this node meets the other programs on its host.
    pub local_nodes: Option<Arc<dyn LocalNodes>>,
}

impl JoinConfig {
    pub(crate) const fn has_seeds(&self) -> bool {
        !self.seeds.is_empty()
    }
}

/// What an invite says of its realm.
#[derive(Debug, Clone, Copy)]
pub struct InviteAtStart {
    pub(crate) hosts: usize,
    /// Whether it is newer than the realm's first list, which shows that the realm has run before.
    pub(crate) is_later: bool,
}

impl From<&Invite> for InviteAtStart {
    fn from(invite: &Invite) -> Self {
        Self { hosts: invite.addresses().len(), is_later: invite.version() > Version::FIRST }
    }
}

/// A member from this node's last run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerMember {
    /// Its identity.
    pub peer: PeerId,
    /// Its epoch, if it was unreachable when that run ended. The counts of what it has missed are lost.
    pub lost_epoch: Option<u64>,
    /// What that run knew of it.
    pub memory: Memory,
}

/// The other programs on this host that share a meeting port with this node.
pub trait LocalNodes: Debug + Send + Sync {
    /// The nodes that are running, without the holder of the port.
    fn list(&self) -> Vec<PeerId>;

    /// Whether one of the nodes that were running at the start has yet to become a member.
    fn are_awaited(&self) -> bool;

    /// The multiaddresses of the meeting port, if another node held it when this one started.
    fn holder_addresses(&self) -> Vec<String>;
}

/// The membership task of the joining node, and the components that it informs.
pub trait Host: Debug + Send + Sync {
    /// The records of the members that are up.
    fn members(&self) -> Vec<Arc<Record>>;

    /// The record of a member that is up.
    fn member(&self, peer: &PeerId) -> Option<Arc<Record>>;

    /// How many members are up.
    fn member_count(&self) -> usize;

    /// Signals when a member comes, goes or changes.
    fn members_changed(&self) -> watch::Receiver<()>;

    /// Tells the publishers of a standing, before the knowledge has it.
    fn announce(&self, standing: Standing);

    /// Waits up to `limit` until the members know this node, unless its news may travel slowly.
    fn settle(&self, limit: Duration) -> BoxFuture<'_, ()>;

    /// Starts a task that asks a member, if there is one, which nodes are unreachable.
    fn learn_absent(&self, member: Option<PeerId>) -> JoinHandle<()>;
}

/// The parts of a node that its join reads and changes.
#[derive(Debug)]
pub struct JoinParts {
    /// Where the node expects others.
    pub config: JoinConfig,
    /// What has come of its invite.
    pub invitation: Arc<Invitation>,
    /// The overlay.
    pub overlay: Overlay,
    /// The join sets its standing.
    pub knowledge: watch::Sender<Knowledge>,
    /// The tags for the node's record.
    pub tags: watch::Sender<Tags>,
    /// When the mesh has started.
    pub started: Instant,
    /// The membership task.
    pub host: Box<dyn Host>,
}
