//! Merges the subscriptions in a route that feed the same queue, so that it gets one copy of each message.

use std::sync::Arc;

use super::Subscription;
use crate::shared_queue::item::Feed;
use crate::subscription::spec::Kind;

/// Replaces the direct subscriptions of each shared queue with a stand-in that exists only in this route.
pub(crate) fn merge_shared(direct: &mut Vec<Arc<Subscription>>) {
    if direct.iter().filter_map(merge_key).nth(1).is_none() {
        return;
    }
    direct.sort_unstable_by_key(|subscription| (merge_key(subscription), subscription.key));
    let same_queue = direct.chunk_by(|a, b| merge_key(a).is_some() && merge_key(a) == merge_key(b));
    *direct = same_queue.map(stand_in).collect();
}

impl Subscription {
    /// Its number, or those of all that it stands in for.
    pub(crate) fn numbers(&self) -> &[u32] {
        self.feed.as_ref().map_or_else(|| std::slice::from_ref(&self.spec.number), |(_, feed)| &feed.numbers)
    }
}

fn merge_key(subscription: &Arc<Subscription>) -> Option<(u64, Option<u32>)> {
    let (queue, _) = subscription.feed.as_ref().filter(|_| subscription.every().is_zero())?;
    Some((queue.key, subscription.worker))
}

fn stand_in(same_queue: &[Arc<Subscription>]) -> Arc<Subscription> {
    let first = &same_queue[0];
    if same_queue.len() == 1 {
        return Arc::clone(first);
    }
    let (shared, client) = (Arc::clone(&first.shared), Arc::clone(&first.client));
    let mut merged = Subscription::new(first.key, first.since_version, 0, first.spec.clone(), shared, client);
    merged.spec.last = same_queue.iter().any(|subscription| subscription.spec.last);
    if let Some((_, feed)) = &mut merged.feed {
        let numbers = same_queue.iter().map(|subscription| subscription.number()).collect();
        let is_checked = same_queue.iter().all(|subscription| subscription.kind() == Kind::Topics);
        *feed = Arc::new(Feed { numbers, group: None, is_checked });
    }
    Arc::new(merged)
}
