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

/// The neighbours of `own` for something that only the `members` marked with `true` pass on: in each direction of each
/// ring, the members up to the first of those. Sorted.
pub fn neighbours_among(own: PeerId, members: &[(PeerId, bool)]) -> Vec<PeerId> {
    let mut found = BTreeSet::new();
    for ring in 1..=2 {
        let places: Vec<_> = members.iter().map(|(peer, _)| distance(&own, peer, ring)).collect();
        let placed = || places.iter().copied().zip(members);
        let passing = || placed().filter_map(|(place, (_, passes_on))| passes_on.then_some(place));

        let first = passing().min().unwrap_or(0);
        let last = passing().max().unwrap_or(0);
        found.extend(placed().filter_map(|(place, (peer, _))| (place <= first || place >= last).then_some(*peer)));
    }
    found.into_iter().collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_that_pass_on_are_neighbours_of_each_other_and_reach_all() {
        for every in [1, 5, 40] {
            let all: Vec<_> =
                (0..40).map(|number| (PeerId::from_public_key([number; 32]), number % every == 0)).collect();
            let mut reached = BTreeSet::new();

            for &(own, _) in all.iter().filter(|(_, passes_on)| *passes_on) {
                let others: Vec<_> = all.iter().copied().filter(|(peer, _)| *peer != own).collect();
                let mut rings = Rings::new(own);
                others.iter().filter(|(_, passes_on)| *passes_on).for_each(|(peer, _)| rings.insert(*peer));

                let mut found = neighbours_among(own, &others);
                reached.extend(found.iter().copied().chain([own]));
                found.retain(|peer| all.contains(&(*peer, true)));
                assert_eq!(found, rings.neighbours(|_| false));
            }
            assert_eq!(reached.len(), all.len());
        }
    }
}
