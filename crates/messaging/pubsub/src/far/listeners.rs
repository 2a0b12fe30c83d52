//! Who in the realm listens to which pattern, and how they learn of a gap in what another realm sends.

use std::sync::Arc;

use hashbrown::HashSet;
use sinew_core::Interval;
use sinew_topic::Pattern;

use super::FarSide;
use crate::hub::PubSub;
use crate::reach::{Listener, Recipients};
use crate::subscription::spec::Kind;

/// Some subscriptions to one pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listening {
    /// Their queue group.
    pub group: Option<Arc<str>>,
    /// Their shortest interval.
    pub every: Interval,
    /// The [number](FarSide::number) of the far side on this node that they belong to, or 0.
    pub far_side: u64,
    /// They answer no request. A stream may answer those of another realm.
    pub is_watcher: bool,
}

impl PubSub {
    /// Waits until [`PubSub::changed_patterns`] may have some. Only one task may wait. Cancel safe.
    pub async fn patterns_changed(&self) {
        self.0.followers.for_far_sides.changed.notified().await;
    }

    /// The patterns whose [listeners](PubSub::listening) may have changed since the last call. `None` stands for all.
    pub fn changed_patterns(&self) -> Option<Vec<Pattern>> {
        let touched = &self.0.followers.for_far_sides;
        let is_first = touched.start();
        touched.take().filter(|_| !is_first)
    }

    /// All patterns that are subscribed in the realm.
    pub fn patterns(&self) -> Vec<Pattern> {
        let all: HashSet<Pattern> = self.0.shards.iter().flat_map(|shard| shard.patterns()).collect();
        all.into_iter().collect()
    }

    /// The subscriptions to exactly this pattern in the realm, without inboxes, sorted. Each group has at most two rows
    /// of watchers and two of others: enough for every far side to find the shortest interval of the others.
    pub fn listening(&self, pattern: &Pattern) -> Vec<Listening> {
        let Some(shard) = self.0.shards_of(pattern).first() else { return Vec::new() };
        let mut all = Vec::new();
        for local in shard.listeners(pattern).iter().filter(|local| local.kind() == Kind::Topics) {
            let (group, far_side) = (local.group().cloned(), local.client.far_number());
            all.push(Listening { group, every: local.every(), far_side, is_watcher: local.is_watcher() });
        }
        for other in shard.interested(pattern).iter().filter(|other| other.owner.is_none()) {
            let is_watcher = other.is_watched && !shard.is_captured_elsewhere(pattern);
            let mut to = Recipients::default();
            to.add_direct(pattern, &other.interest);
            all.extend((to.direct > 0).then(|| Listening {
                group: None,
                every: other.remote.every(&to),
                far_side: 0,
                is_watcher,
            }));
            // A job for a member that is away would be lost, while the other realm may have members too.
            let groups = other.interest.groups.iter().filter(|_| !other.remote.is_away());
            all.extend(groups.map(|(name, _)| Listening {
                group: Some(name.clone()),
                every: Interval::ZERO,
                far_side: 0,
                is_watcher,
            }));
        }
        all.sort_unstable();
        let mut kept: Vec<Listening> = Vec::new();
        for next in all {
            let same = kept.iter().rev().take_while(|before| before.group == next.group);
            let same = same.filter(|before| before.is_watcher == next.is_watcher);
            if same.clone().count() < 2 && same.clone().all(|before| before.far_side != next.far_side) {
                kept.push(next);
            }
        }
        kept
    }
}

impl FarSide {
    /// Tells the subscriptions to exactly this pattern, or one member of a group, that the other realm has dropped
    /// messages for them. With `None`, their number is unknown.
    pub fn report_missed(&self, pattern: &Pattern, group: Option<&Arc<str>>, messages: Option<u64>) {
        let Some(shard) = self.pubsub.0.shards_of(pattern).first() else { return };
        let mut left = if group.is_some() { 1 } else { usize::MAX };
        let mut local = shard.listeners(pattern);
        local.retain(|local| local.group() == group && !Arc::ptr_eq(&local.client, self.queue.client()));
        for local in local.iter().take(left) {
            match messages {
                Some(messages) => local.missed_elsewhere(messages),
                None => local.missed_some(),
            }
            left -= 1;
        }
        let mut others = shard.interested(pattern);
        others.retain(|other| other.interest.has(group));
        for other in others.iter().take(left) {
            other.remote.missed_beyond(Listener { pattern: pattern.clone(), group: group.cloned() }, messages);
        }
    }
}
