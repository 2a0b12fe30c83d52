//! Keeps the order between a remote client's plain and durable messages, which arrive under two origins.
//!
//! The other node sends them in order. But each origin has a publisher of its own here, and one of them may be behind.

use std::collections::BTreeSet;

use sinew_wire::PeerId;
use sinew_wire::stream::DURABLE_INSTANCE;

use crate::run::Origin;

/// The origins whose runs may not be in their subscribers' queues yet. It has at most one entry for each publisher.
#[derive(Debug, Default)]
pub(super) struct Lagging(BTreeSet<(PeerId, u64)>);

impl Lagging {
    pub(super) fn add(&mut self, origin: &Origin) {
        self.0.insert((origin.peer, origin.instance));
    }

    pub(super) fn remove(&mut self, origin: &Origin) {
        self.0.remove(&(origin.peer, origin.instance));
    }

    /// Those that a run of `origin` must not overtake. Durable messages don't name their client's instance, so all
    /// clients with the same key count.
    #[inline]
    pub(super) fn ahead_of(&self, origin: &Origin) -> Vec<Origin> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let Origin { peer, instance } = *origin;
        let (first, last) =
            if instance == DURABLE_INSTANCE { (0, u64::MAX) } else { (DURABLE_INSTANCE, DURABLE_INSTANCE) };
        let others = self.0.range((peer, first)..=(peer, last)).filter(|(_, other)| *other != instance);
        others.map(|&(peer, instance)| Origin { peer, instance }).collect()
    }
}
