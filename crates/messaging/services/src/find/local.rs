use std::sync::Arc;

use crate::find::state::DiscoveryState;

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
        while self.shared.state.lock().changes.is_empty() {
            self.shared.changed.notified().await;
        }
    }

    /// Takes up to `max` changed names with their latest local instance counts (`None` for zero).
    pub fn take(&self, max: usize) -> Vec<(String, Option<u32>)> {
        let changes = self.shared.state.lock().changes.take(max);
        changes.into_iter().map(|(name, instances)| (name.as_ref().to_owned(), instances)).collect()
    }
}
