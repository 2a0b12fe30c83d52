//! The subscriptions to `$demand.TOPIC`. They are in no route, and other nodes don't know of them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_core::Advice;
use sinew_topic::{Pattern, Topic};

use super::touched::Touched;
use crate::subscription::Subscription;

/// The node's limit on subscriptions bounds this table.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// Sorted, to find the topics under a pattern's literal prefix. Locked before a shard.
    pub(super) topics: Mutex<BTreeMap<Topic, Followed>>,
    pub(super) for_demand: Touched,
    pub(crate) for_far_sides: Touched,
}

#[derive(Debug, Default)]
pub(super) struct Followed {
    pub(super) subscriptions: Vec<Arc<Subscription>>,
    /// The last advice, and its sequence number.
    pub(super) advice: Option<Advice>,
    pub(super) seq: u64,
}

impl Followers {
    pub(crate) fn remove(&self, topic: &str, subscription: &Subscription) {
        let mut topics = self.topics.lock();
        let Some(followed) = topics.get_mut(topic) else { return };
        followed.subscriptions.retain(|other| other.key != subscription.key);
        if followed.subscriptions.is_empty() {
            topics.remove(topic);
        }
    }

    /// Notes that the demand for the topics of a pattern may have changed.
    pub(crate) fn touch(&self, pattern: &Pattern) {
        self.for_demand.touch(pattern);
        self.for_far_sides.touch(pattern);
    }

    pub(crate) fn touch_all(&self) {
        self.for_demand.touch_all();
        self.for_far_sides.touch_all();
    }

    /// The followed topics that a change concerns.
    pub(super) fn matching(&self, pattern: Option<&Pattern>) -> Vec<Topic> {
        let prefix = pattern.map_or("", Pattern::literal_prefix);
        let end = if pattern.is_some_and(Pattern::is_literal) { Bound::Included(prefix) } else { Bound::Unbounded };
        let topics = self.topics.lock();
        let candidates = topics.range::<str, _>((Bound::Included(prefix), end)).map(|(topic, _)| topic);
        candidates
            .take_while(|topic| topic.as_str().starts_with(prefix))
            .filter(|topic| pattern.is_none_or(|pattern| pattern.matches(topic.as_str())))
            .cloned()
            .collect()
    }
}
