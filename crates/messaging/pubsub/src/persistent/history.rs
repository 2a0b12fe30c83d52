//! Tells a value whose deletion this node has forgotten from a value that it has never had.
//!
//! A value leaves a node's table only through a deletion. So if a node has had a value, and now has nothing for its topic,
//! the value was deleted. Each node therefore keeps track of which of its values each neighbour has had, and says so
//! when that neighbour compares. Age alone proves nothing: the value may have been set during a partition.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::Shared;

use crate::retained::value::wall_clock;

/// Beyond this many nodes, the one with the oldest confirmation is dropped. It then deletes nothing on this node.
const MAX_NODES: usize = 256;

/// What a node has to save beside its persistent values. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RetainedHistory {
    /// Before this time, the node may have lost values without deleting them.
    pub intact_since: u64,
    /// The latest stamp of a deletion that it has forgotten.
    pub forgotten: u64,
    /// The values that other nodes have had, sorted by node.
    pub shared: Vec<(PeerId, Shared)>,
}

#[derive(Debug)]
pub(crate) struct History {
    intact_since: AtomicU64,
    forgotten: AtomicU64,
    /// The latest stamp of any value so far.
    newest: AtomicU64,
    /// The earliest stamp of the values that were stored since `nodes` was last locked.
    oldest_unshared: AtomicU64,
    nodes: Mutex<HashMap<PeerId, Node>>,
}

#[derive(Debug, Default)]
struct Node {
    shared: Shared,
    /// The last request of the node's running comparison, and what the end of that comparison confirms.
    comparing: Option<(u64, Shared)>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            intact_since: wall_clock().into(),
            forgotten: 0.into(),
            newest: 0.into(),
            oldest_unshared: u64::MAX.into(),
            nodes: Mutex::default(),
        }
    }
}

impl History {
    /// A value was stored. Its stamp may be old, as that of a last will, a backup or a wrong clock is.
    pub(super) fn stored(&self, time: u64) {
        self.newest.fetch_max(time, Relaxed);
        self.oldest_unshared.fetch_min(time, Relaxed);
    }

    pub(super) fn forgot(&self, time: u64) {
        self.forgotten.fetch_max(time, Relaxed);
    }

    /// Takes the digest of another node, which has all values if it `is_equal`.
    pub(super) fn offered(&self, by: PeerId, is_equal: impl FnOnce() -> bool) {
        let mut nodes = self.nodes();
        let all = self.older_than(Duration::ZERO);
        if is_equal() {
            entry(&mut nodes, by).shared = all;
        }
    }

    /// Another node has asked for the first page of the stamps that are older than `min_age`.
    pub(super) fn begin_comparison(&self, by: PeerId, request: u64, min_age: Duration) {
        let mut nodes = self.nodes();
        let comparing = &mut entry(&mut nodes, by).comparing;

        // A repeated request may get the page that was made for the first one.
        if comparing.is_none_or(|(last, _)| last != request) {
            *comparing = Some((request, self.older_than(min_age)));
        }
    }

    pub(super) fn continue_comparison(&self, by: PeerId, request: u64) {
        if let Some((last, _)) = self.nodes().get_mut(&by).and_then(|node| node.comparing.as_mut()) {
            *last = request;
        }
    }

    pub(super) fn end_comparison(&self, by: PeerId, request: u64) {
        if let Some(node) = self.nodes().get_mut(&by)
            && let Some((_, shared)) = node.comparing.take_if(|(last, _)| *last == request)
        {
            node.shared = shared;
        }
    }

    pub(super) fn shared_with(&self, node: PeerId) -> Shared {
        self.nodes().get(&node).map(|node| node.shared).unwrap_or_default()
    }

    /// Whether this node, `own`, has deleted a value of whose topic it has nothing. `shared` comes from a node that has it.
    pub(super) fn has_deleted(&self, stamp: Stamp, own: Option<PeerId>, shared: Shared) -> bool {
        let intact_since = self.intact_since.load(Relaxed);
        let has_accepted = Some(stamp.node) == own && intact_since < stamp.time;
        let has_confirmed = stamp.time < shared.before && intact_since < shared.confirmed;

        (has_accepted || has_confirmed) && stamp.time <= self.forgotten.load(Relaxed)
    }

    pub(super) fn export(&self) -> RetainedHistory {
        let mut shared: Vec<_> = self.nodes().iter().map(|(peer, node)| (*peer, node.shared)).collect();
        shared.retain(|(_, shared)| shared.before > 0);
        shared.sort_unstable_by_key(|(peer, _)| *peer);

        let (intact_since, forgotten) = (self.intact_since.load(Relaxed), self.forgotten.load(Relaxed));
        RetainedHistory { intact_since, forgotten, shared }
    }

    /// `saved` covers the values that were stored so far.
    pub(super) fn restore(&self, saved: &RetainedHistory) {
        self.intact_since.store(saved.intact_since, Relaxed);
        self.forgot(saved.forgotten);

        let mut nodes = self.nodes();
        saved.shared.iter().for_each(|(peer, shared)| entry(&mut nodes, *peer).shared = *shared);
    }

    /// The present values, without those that are younger than `min_age`.
    fn older_than(&self, min_age: Duration) -> Shared {
        let confirmed = wall_clock();
        let limit = if min_age.is_zero() { u64::MAX } else { confirmed.saturating_sub(min_age.as_micros() as u64) };
        Shared { before: self.newest.load(Relaxed).saturating_add(1).min(limit), confirmed }
    }

    /// No node has confirmed the values that have come since the last call, whatever their stamps.
    fn nodes(&self) -> MutexGuard<'_, HashMap<PeerId, Node>> {
        let mut nodes = self.nodes.lock();
        let oldest = self.oldest_unshared.swap(u64::MAX, Relaxed);

        for Node { shared, comparing } in nodes.values_mut() {
            for shared in comparing.iter_mut().map(|(_, shared)| shared).chain([shared]) {
                shared.before = shared.before.min(oldest);
            }
        }
        nodes
    }
}

fn entry(nodes: &mut HashMap<PeerId, Node>, peer: PeerId) -> &mut Node {
    if nodes.len() >= MAX_NODES
        && !nodes.contains_key(&peer)
        && let Some((&oldest, _)) = nodes.iter().min_by_key(|(_, node)| node.shared.confirmed)
    {
        nodes.remove(&oldest);
    }
    nodes.entry(peer).or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLDER: PeerId = PeerId::from_public_key([1; 32]);
    const DELETER: PeerId = PeerId::from_public_key([2; 32]);

    fn deleter(intact_since: u64) -> History {
        let history = History::default();
        history.restore(&RetainedHistory { intact_since, forgotten: 1_000, shared: Vec::new() });
        history
    }

    fn is_dropped(holder: &History, time: u64) -> bool {
        deleter(0).has_deleted(Stamp { time, node: HOLDER }, Some(DELETER), holder.shared_with(DELETER))
    }

    #[test]
    fn only_a_confirmed_value_that_is_older_than_a_forgotten_deletion_is_dropped() {
        let holder = History::default();
        [100, 2_000].into_iter().for_each(|time| holder.stored(time));
        holder.offered(DELETER, || false);
        assert!(!is_dropped(&holder, 100));

        holder.offered(DELETER, || true);
        assert!(is_dropped(&holder, 100) && !is_dropped(&holder, 2_000));
    }

    #[test]
    fn a_later_value_with_an_old_stamp_is_not_confirmed() {
        let holder = History::default();
        [100, 500].into_iter().for_each(|time| holder.stored(time));
        holder.begin_comparison(DELETER, 1, Duration::ZERO);
        holder.stored(300);
        holder.begin_comparison(DELETER, 1, Duration::ZERO);
        holder.continue_comparison(DELETER, 2);

        holder.end_comparison(DELETER, 1);
        assert!(!is_dropped(&holder, 100));
        holder.end_comparison(DELETER, 2);
        assert!(is_dropped(&holder, 100) && !is_dropped(&holder, 300));

        holder.stored(50);
        assert!(!is_dropped(&holder, 50));
    }

    #[test]
    fn a_node_that_has_lost_its_values_drops_none_that_it_had_before() {
        let (own, other) = (Stamp { time: 100, node: DELETER }, Stamp { time: 100, node: HOLDER });
        let shared = Shared { before: 101, confirmed: 200 };

        assert!(deleter(50).has_deleted(own, Some(DELETER), Shared::default()));
        assert!(deleter(150).has_deleted(other, Some(DELETER), shared));
        assert!([own, other].iter().all(|stamp| !deleter(250).has_deleted(*stamp, Some(DELETER), shared)));
    }
}
