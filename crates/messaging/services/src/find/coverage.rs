//! What the directory lacks, and whether the DHT is needed for it.
//!
//! Nodes tell each other through a reserved name among their services.

use std::hash::{BuildHasher, RandomState};

use hashbrown::{HashMap, HashSet};
use sinew_wire::PeerId;

/// Each operation of the DHT talks to this many nodes. In a larger realm they differ by name, and cost handshakes.
const SMALL_REALM: usize = 20;

/// The size of a Bloom filter of one node's dropped names. With 1,000 names, 1 in 450 other names matches too.
const FILTER_BYTES: usize = 2_048;

/// Bounded by the members that the mesh knows.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// The number of other nodes that are up.
    pub(crate) members: usize,
    /// The nodes with a name for which the directory had no room, each with a Bloom filter of those names. The DHT
    /// cannot prove that a node lacks a service, but the filter can.
    partial: HashMap<PeerId, Vec<u8>>,
    hasher: RandomState,
    wanting: HashSet<PeerId>,
}

impl Coverage {
    /// Records whether another node asks for the names in the DHT.
    pub(crate) fn set_wanting(&mut self, node: PeerId, is_wanting: bool) {
        if is_wanting {
            self.wanting.insert(node);
        } else {
            self.wanting.remove(&node);
        }
    }

    pub(crate) fn left_out(&mut self, node: PeerId, name: &str) {
        let bits = self.bits(name);
        let filter = self.partial.entry(node).or_insert_with(|| vec![0; FILTER_BYTES]);
        for (byte, mask) in bits {
            filter[byte] |= mask;
        }
    }

    pub(crate) fn remove(&mut self, node: &PeerId) {
        self.partial.remove(node);
        self.wanting.remove(node);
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
        self.partial.keys().copied()
    }

    /// Every node whose entry for this name was dropped, and rarely another.
    pub(crate) fn may_have(&self, name: &str) -> impl Iterator<Item = PeerId> {
        let bits = self.bits(name);
        let matches = move |filter: &[u8]| bits.iter().all(|(byte, mask)| filter[*byte] & mask != 0);
        self.partial.iter().filter(move |(_, filter)| matches(filter)).map(|(node, _)| *node)
    }

    /// The bits of a name in a filter, each as the index of a byte and a mask.
    fn bits(&self, name: &str) -> [(usize, u8); 4] {
        let hash = self.hasher.hash_one(name);
        [0, 16, 32, 48].map(|shift| (hash >> shift) as usize).map(|bit| (bit / 8 % FILTER_BYTES, 1 << (bit % 8)))
    }
}
