//! What the directory lacks, and whether the DHT is needed for it.
//!
//! Nodes tell each other through two reserved names among their services, which earlier releases ignore.

use hashbrown::HashSet;
use sinew_wire::PeerId;

/// The node's directory is incomplete, so it asks all others to publish their names in the DHT.
pub(crate) const WANTED: &str = "$dht.wanted";

/// All names of the node are in the DHT. It says so only while somebody wants them.
pub(crate) const COMPLETE: &str = "$dht.complete";

/// Each operation of the DHT talks to this many nodes. In a larger realm they differ by name, and cost handshakes.
const SMALL_REALM: usize = 20;

/// Bounded by the members that the mesh knows.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// The number of other nodes that are up.
    pub(crate) members: usize,
    /// The nodes with a name for which the directory had no room.
    partial: HashSet<PeerId>,
    wanting: HashSet<PeerId>,
    complete: HashSet<PeerId>,
}

impl Coverage {
    /// Records a flag of another node. Returns `false` if `name` is no flag.
    pub(crate) fn set_flag(&mut self, node: PeerId, name: &str, is_set: bool) -> bool {
        let nodes = match name {
            WANTED => &mut self.wanting,
            COMPLETE => &mut self.complete,
            _ => return false,
        };

        if is_set {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
        true
    }

    pub(crate) fn left_out(&mut self, node: PeerId) {
        self.partial.insert(node);
    }

    pub(crate) fn remove(&mut self, node: &PeerId) {
        self.partial.remove(node);
        self.wanting.remove(node);
        self.complete.remove(node);
    }

    /// Whether the directory has every name that this node was told of.
    pub(crate) fn is_whole(&self) -> bool {
        self.partial.is_empty()
    }

    pub(crate) fn is_wanted(&self) -> bool {
        !self.wanting.is_empty()
    }

    pub(crate) const fn is_small_realm(&self) -> bool {
        self.members < SMALL_REALM
    }

    /// The nodes that may have any service, whatever the directory says.
    pub(crate) fn partial(&self) -> impl Iterator<Item = PeerId> {
        self.partial.iter().copied()
    }

    /// Whether the DHT has all names of a node.
    pub(crate) fn is_complete(&self, node: &PeerId) -> bool {
        self.complete.contains(node)
    }
}
