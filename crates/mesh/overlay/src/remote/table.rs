//! The [`Remote`] of each peer.

use std::time::Instant;

use hashbrown::HashSet;
use lru::LruCache;
use sinew_wire::PeerId;

use super::Remote;
use crate::rank::{Approach, Rank};
use crate::status::Unreached;

/// Maximum number of peers beside the live members, which the membership bounds. The least recently used one is evicted.
const PEERS: usize = 4096;

pub(crate) struct Remotes {
    entries: LruCache<PeerId, Remote>,
    /// Stands for every peer without an entry.
    stranger: Remote,
    members: u32,
    /// Members that have come, moved or gone since the routing table was told. At most [`PEERS`].
    changed: HashSet<PeerId>,
}

impl Remotes {
    pub(crate) fn new() -> Self {
        Self { entries: LruCache::unbounded(), stranger: Remote::default(), members: 0, changed: HashSet::new() }
    }

    /// Makes no entry, so the caller must only read.
    pub(crate) fn peek(&mut self, peer: &PeerId) -> &mut Remote {
        self.entries.peek_mut(peer).unwrap_or(&mut self.stranger)
    }

    pub(crate) fn entry(&mut self, peer: PeerId) -> &mut Remote {
        if self.entries.len() >= PEERS + self.members as usize && !self.entries.contains(&peer) {
            let oldest = self.entries.iter().rev().find(|(_, remote)| !remote.is_live()).map(|(peer, _)| *peer);
            oldest.and_then(|peer| self.entries.pop(&peer));
        }
        self.entries.get_or_insert_mut(peer, Remote::default)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Remote> {
        self.entries.iter_mut().map(|(_, remote)| remote)
    }

    /// `approach` is `None` for a member that is down.
    pub(crate) fn set_member(&mut self, peer: PeerId, approach: Option<Approach>) {
        let (is_live, remote) = (approach.is_some(), self.entry(peer));
        let was_live = remote.is_live();
        remote.set_member(approach);
        self.members = self.members + u32::from(is_live) - u32::from(was_live);

        if self.changed.len() < PEERS {
            self.changed.insert(peer);
        }
    }

    /// The number of live members.
    pub(crate) const fn members(&self) -> u32 {
        self.members
    }

    /// Removes the members that have gone down, except those that are remembered, and the peers of which nothing is left.
    pub(crate) fn forget_departed(&mut self, is_remembered: impl Fn(&PeerId) -> bool, now: Instant) {
        let needless = self.entries.iter().filter(|(peer, remote)| remote.is_needless(now) && !is_remembered(peer));

        for peer in needless.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.entries.pop(&peer);
            self.changed.remove(&peer);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn take_changed(&mut self, most: usize) -> Vec<PeerId> {
        self.changed.extract_if(|_| true).take(most).collect()
    }

    /// The first of the members that all can dial, in an order on which all nodes agree.
    pub(crate) fn best_carriers(&self, most: usize) -> Vec<PeerId> {
        let ranked = self.entries.iter().map(|(peer, remote)| (remote.approach().rank, *peer));
        let mut public: Vec<_> = ranked.filter(|(rank, _)| *rank <= Rank::Public).collect();
        public.sort_unstable();
        public.into_iter().take(most).map(|(_, peer)| peer).collect()
    }

    /// The peers whose latest dial has failed, if that is recent.
    pub(crate) fn unreached(&self, now: Instant) -> impl Iterator<Item = Unreached> {
        self.entries.iter().filter_map(move |(peer, remote)| {
            remote.dials.recent(now).map(|(since, last)| Unreached { peer: *peer, since, last })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_are_bounded_and_evict_no_member() {
        let (mut remotes, now) = (Remotes::new(), Instant::now());
        let member = PeerId::from_public_key([0xff; 32]);
        remotes.set_member(member, Some(Approach::default()));

        for index in 0..2 * PEERS {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&index.to_le_bytes());
            remotes.entry(PeerId::from_public_key(key)).dials.failed(now);
        }
        assert_eq!((remotes.len(), remotes.members()), (PEERS + 1, 1));
        assert!(remotes.peek(&member).is_live());
    }
}
