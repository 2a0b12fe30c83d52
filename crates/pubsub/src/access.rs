//! Applies a new access list to routes and retained values.
//!
//! The checks themselves are in `publisher/access.rs` and `subscription/access.rs`.

use sinew_access::SharedAccess;

use crate::hub::PubSub;

impl PubSub {
    /// Rebuilds all routes, and removes the retained values that their publishers may no longer publish.
    ///
    /// Call it at startup and after the permits of the clients were replaced, always with the same `access`. Each
    /// session must also [recheck](crate::Subscription::recheck) its subscriptions.
    pub fn access_changed(&self, access: &SharedAccess) {
        self.0.shared.access.get_or_init(|| access.clone());
        for shard in &self.0.shards {
            shard.invalidate_routes();
            shard.state.lock().retained.retain(|run| access.may_retain(run.origin.peer, run.topic.as_str()));
        }
        self.0.followers.touch_all();
    }
}
