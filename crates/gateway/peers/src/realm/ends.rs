//! The members whose processes are known to have ended.
//!
//! Only a node on the same host can know that, from the member's closed Unix socket. It tells the others in a tag of its
//! record, which the gossip also brings to the nodes that join later.

use std::collections::VecDeque;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hashbrown::{HashMap, HashSet};
use sinew_membership::{NodeInfo, Tag, Trait};
use sinew_wire::PeerId;

use crate::realm::config::RECONNECT_TIME;

/// What fits into the tag. A node whose report is dropped too early stays missing, like one whose end nobody has seen.
const MAX_SEEN: usize = 20;

/// The ends that this node has seen, and the missing nodes that it is about to forget.
#[derive(Debug, Default)]
pub(super) struct Ends {
    seen: VecDeque<String>,
    /// When each of these nodes stops counting. Bounded by the missing nodes.
    due: HashMap<PeerId, Instant>,
}

/// The ends that this node or a member has seen.
#[derive(Debug)]
pub(super) struct Reports(HashSet<String>);

impl Ends {
    /// Adds a member whose socket is closed. Returns the new value of this node's tag.
    pub(super) fn see(&mut self, info: &NodeInfo) -> String {
        self.seen.push_front(code(info.peer, Trait::SavedKey.is_in(info).then_some(info.epoch)));
        self.seen.truncate(MAX_SEEN);
        self.seen.make_contiguous().join(",")
    }

    pub(super) fn reports<'a>(&self, members: impl Iterator<Item = &'a NodeInfo>) -> Reports {
        let theirs = members.filter_map(|info| Tag::Ended.of(info)).flat_map(|codes| codes.split(','));
        Reports(theirs.map(str::to_owned).chain(self.seen.iter().cloned()).collect())
    }

    /// Those of the `missing` nodes that can never return, once their clients have had time to move to other nodes.
    pub(super) fn gone_for_good(&mut self, missing: &[PeerId], reports: &Reports, now: Instant) -> Vec<PeerId> {
        let due = |node: PeerId| {
            let first = || reports.has(node, None).then(|| now + RECONNECT_TIME);
            Some((node, self.due.get(&node).copied().or_else(first)?))
        };
        self.due = missing.iter().copied().filter_map(due).collect();

        self.due.iter().filter(|(_, due)| **due <= now).map(|(node, _)| *node).collect()
    }
}

impl Reports {
    /// Whether the process of this incarnation has ended.
    pub(super) fn has_ended(&self, node: PeerId, epoch: u64) -> bool {
        self.has(node, None) || self.has(node, Some(epoch))
    }

    fn has(&self, node: PeerId, epoch: Option<u64>) -> bool {
        !self.0.is_empty() && self.0.contains(&code(node, epoch))
    }
}

/// The 64-bit FNV-1a hash of the node's key, and of the epoch if the key outlives the process. This is part of the protocol.
fn code(node: PeerId, epoch: Option<u64>) -> String {
    let hash = sinew_wire::stable_hash(&[node.public_key(), &epoch.unwrap_or(0).to_le_bytes()]);
    URL_SAFE_NO_PAD.encode(hash.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use sinew_membership::Tags;

    use super::*;

    fn record(number: u8, tags: &Tags) -> NodeInfo {
        let (peer, data) = (PeerId::from_public_key([number; 32]), tags.after(Vec::new()));
        NodeInfo { peer, epoch: 7, data, mesh: Vec::new(), region: String::new(), features: 0 }
    }

    #[test]
    fn only_a_reported_node_without_a_saved_key_is_gone_for_good() {
        let mut saved_key = Tags::default();
        saved_key.set_trait(Trait::SavedKey, true);
        let [daemon, script, frozen] =
            [record(1, &saved_key), record(2, &Tags::default()), record(3, &Tags::default())];

        let (mut witness, mut tags) = (Ends::default(), Tags::default());
        (10..50).for_each(|number| _ = witness.see(&record(number, &saved_key)));
        witness.see(&daemon);
        tags.set(Tag::Ended, Some(witness.see(&script)));

        let mut ends = Ends::default();
        let reports = ends.reports([&record(4, &tags)].into_iter());
        assert!(reports.has_ended(daemon.peer, 7) && reports.has_ended(script.peer, 7));
        assert!(!reports.has_ended(daemon.peer, 8) && !reports.has_ended(frozen.peer, 7));

        let (missing, now) = ([daemon.peer, script.peer, frozen.peer], Instant::now());
        assert!(ends.gone_for_good(&missing, &reports, now).is_empty());

        // The witness may leave meanwhile.
        let reports = ends.reports(std::iter::empty());
        assert_eq!(ends.gone_for_good(&missing, &reports, now + RECONNECT_TIME), [script.peer]);
    }
}
