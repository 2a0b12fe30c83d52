//! Chooses a node's neighbours in a large realm.
//!
//! The members are sorted into two rings, each by another hash of their identities. A node's neighbours are those next
//! to it. So both ends agree without a message, the graph is connected, its paths have about log N hops, and a joining
//! node changes the neighbours of four others.

use std::collections::BTreeSet;

use sinew_wire::PeerId;

use crate::hash;

/// Each ring is sorted by the distance from this node, so its two ends are the neighbours.
#[derive(Debug)]
pub(super) struct Rings {
    own: PeerId,
    rings: [BTreeSet<(u64, PeerId)>; 2],
}

fn distance(from: &PeerId, to: &PeerId, ring: u64) -> u64 {
    hash::of_peer(to, ring).wrapping_sub(hash::of_peer(from, ring))
}

impl Rings {
    pub(super) fn new(own: PeerId) -> Self {
        Self { own, rings: Default::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.rings[0].len()
    }

    pub(super) fn insert(&mut self, peer: PeerId) {
        for (number, ring) in (1..).zip(&mut self.rings) {
            ring.insert((distance(&self.own, &peer, number), peer));
        }
    }

    pub(super) fn remove(&mut self, peer: PeerId) {
        for (number, ring) in (1..).zip(&mut self.rings) {
            ring.remove(&(distance(&self.own, &peer, number), peer));
        }
    }

    /// Whether a node that is not on the rings would be a neighbour.
    pub(super) fn would_adjoin(&self, peer: PeerId) -> bool {
        (1..).zip(&self.rings).any(|(number, ring)| {
            let place = (distance(&self.own, &peer, number), peer);
            ring.first().is_none_or(|first| place < *first) || ring.last().is_none_or(|last| *last < place)
        })
    }

    /// The neighbours, sorted. Members behind silent ones count too, because all their own neighbours may have failed.
    pub(super) fn neighbours(&self, is_silent: impl Fn(&PeerId) -> bool) -> Vec<PeerId> {
        // The reach grows fast, so that a node that is cut off learns it in a few steps.
        let reach = |silent: usize| 1 + silent * silent;

        let mut found = Vec::new();
        for ring in &self.rings {
            let ahead = || ring.iter().map(|(_, peer)| *peer);
            found.extend(ahead().take(reach(ahead().take_while(&is_silent).count())));
            found.extend(ahead().rev().take(reach(ahead().rev().take_while(&is_silent).count())));
        }

        found.sort_unstable();
        found.dedup();
        found
    }
}
