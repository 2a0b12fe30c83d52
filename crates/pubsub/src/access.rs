//! Applies a new access list to routes and retained values.
//!
//! The checks themselves are in `publisher/access.rs` and `subscription/access.rs`.

use sinew_access::SharedAccess;

use crate::hub::PubSub;
use crate::run::Run;

impl PubSub {
    /// Rebuilds all routes, and removes the retained values that their publishers may no longer publish.
    ///
    /// Call it at startup and after the permits of the clients were replaced, always with the same `access`. Each
    /// session must also [recheck](crate::Subscription::recheck) its subscriptions.
    pub fn access_changed(&self, access: &SharedAccess) {
        self.0.shared.access.get_or_init(|| access.clone());
        for shard in &self.0.shards {
            shard.invalidate_routes();
            let is_allowed = |run: &Run| access.may_retain(run.origin.peer, run.topic.as_str());
            let mut state = shard.state.lock();
            state.retained.retain(is_allowed);
            state.persistent.retain(is_allowed);
        }
        self.0.followers.touch_all();
    }
}
