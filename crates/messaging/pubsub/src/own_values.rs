//! Values that each node works out for itself. They reach only its own clients, so no value outlives its node.

use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use sinew_topic::Topic;
use sinew_wire::entry::{Entry, Summary};

use crate::hub::PubSub;
use crate::run::{Origin, Run, Slice};
use crate::shard::LockedRoute;

impl PubSub {
    /// Retains a local value, and gives it to this node's subscribers outside of queue groups. An empty one clears the
    /// topic. `seq` numbers the calls.
    pub fn set_own_value(&self, topic: &Topic, payload: &[u8], seq: u64, now: Instant) {
        let mut entries = BytesMut::new();
        Entry { id: &[], headers: &[], payload }.encode(&mut entries);

        let origin = Arc::new(Origin { peer: self.node(), instance: 0 });
        let summary = Summary { messages: 1, any_id: false, any_headers: false };
        let run = Run::new(topic.clone(), &origin, entries.freeze(), summary, seq, now);
        let slice = Slice::whole(Arc::new(run.admitted(0, &self.0.shared.budget)));

        let LockedRoute { route, mut state, .. } = self.0.find(topic);
        state.retained.keep(&slice, false, now);
        for subscription in &route.direct {
            if !route.count_thinned(&slice, subscription.thin(&slice)) {
                subscription.push([slice.clone()]);
            }
        }

        drop(state);
        self.0.bound_retained(now);
    }
}
