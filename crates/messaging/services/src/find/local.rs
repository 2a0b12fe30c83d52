use std::sync::Arc;

use crate::find::facts::is_watching_flag;
use crate::find::state::{DiscoveryState, Tables};

/// Changes to local services that the other nodes have yet to learn. One task takes them and publishes them.
///
/// Holds at most one change for each name that exists or was published.
#[derive(Debug)]
pub struct LocalChanges {
    pub(crate) shared: Arc<DiscoveryState>,
}

impl LocalChanges {
    /// Waits until there is something to take. Cancel safe.
    pub async fn changed(&self) {
        let is_empty = |state: &Tables| {
            state.changes.is_empty()
                && state.departures.unpublished.is_empty()
                && state.successions.unpublished.is_empty()
        };
        while is_empty(&self.shared.state.lock()) {
            self.shared.changed.notified().await;
        }
    }

    /// Adds the changes of metadata that some node may not have been told of yet. Call it before a settle.
    pub fn hurry(&self) {
        self.shared.gossip_unconfirmed();
    }

    /// Takes up to `max` changed names with their latest local instance counts (`None` for zero).
    pub fn take(&self, max: usize) -> Vec<(String, Option<u32>)> {
        let Tables { departures, changes, successions, .. } = &mut *self.shared.state.lock();

        // A departure goes ahead of its service's change, which would otherwise count as a withdrawal.
        let first = departures.unpublished.drain(..departures.unpublished.len().min(max));
        let mut taken: Vec<_> = first.map(|(entry, is_set)| (entry, is_set.then_some(0))).collect();

        let changes = changes.take(max - taken.len());
        for (name, instances) in changes {
            let instances = if is_watching_flag(&name) { instances.and(Some(0)) } else { instances };
            taken.push((name.as_ref().to_owned(), instances));
        }

        // A succession follows the leases that the client has asked for again, which would otherwise count as withdrawn.
        let last = successions.unpublished.drain(..successions.unpublished.len().min(max - taken.len()));
        taken.extend(last.map(|(entry, is_set)| (entry, is_set.then_some(0))));
        taken
    }
}
