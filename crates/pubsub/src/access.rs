//! Applies a new access list to routes and retained values.
//!
//! The checks themselves are in `publisher/access.rs` and `subscription/access.rs`.

use sinew_access::{Preview, SharedAccess};
use sinew_topic::Topic;
use sinew_wire::PeerId;

use crate::hub::PubSub;
use crate::run::Run;

impl PubSub {
    /// The publishers and topics of the retained values that a list would remove.
    pub fn retained_refused_by(&self, preview: &Preview) -> Vec<(PeerId, Topic)> {
        let mut values = Vec::new();
        for shard in &self.0.shards {
            let state = shard.state.lock();
            let runs = state.retained.runs().chain(state.persistent.runs());
            values.extend(runs.map(|run| (run.origin.peer, run.topic.clone())));
        }
        values.retain(|(publisher, topic)| !preview.may_retain(*publisher, topic.as_str()));
        values
    }

    /// Rebuilds all routes, and removes the retained values that their publishers may no longer publish.
    ///
    /// Call it at startup and after the permits of the clients were replaced, always with the same `access`. Each
    /// session must also [recheck](crate::Subscription::recheck) its subscriptions.
    pub fn access_changed(&self, access: &SharedAccess) {
        self.0.shared.access.get_or_init(|| access.clone());
        let mut removed = 0_u64;
        for shard in &self.0.shards {
            shard.revise(|subscription| self.renew_claim(subscription));
            let mut is_allowed = |run: &Run| {
                let is_allowed = access.may_retain(run.origin.peer, run.topic.as_str());
                removed += u64::from(!is_allowed);
                is_allowed
            };
            let mut state = shard.state.lock();
            state.retained.retain(&mut is_allowed);
            state.persistent.retain(is_allowed);
        }
        self.0.followers.touch_all();
        if removed > 0 {
            tracing::warn!(removed, "removed retained values that the access list does not allow their publishers");
        }
    }
}
