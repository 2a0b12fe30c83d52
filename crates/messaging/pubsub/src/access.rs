//! Applies a new access list to routes and retained values.
//!
//! The checks themselves are in `publisher/access.rs` and `subscription/access.rs`.

use sinew_access::{Preview, SharedAccess};
use sinew_topic::Topic;
use sinew_wire::PeerId;

use crate::hub::PubSub;
use crate::retained::value::Value;
use crate::retained::values::Values;
use crate::shard::Shard;

/// The local and the persistent values of a shard.
pub(crate) fn tables(shard: &Shard) -> [Values; 2] {
    let state = shard.state.lock();
    [state.retained.values.clone(), state.persistent.values.clone()]
}

fn refused(values: &Values, may_retain: impl Fn(PeerId, &str) -> bool) -> impl Iterator<Item = Value> {
    let all = values.walk().select(|value| !value.is_deletion());
    all.filter(move |value| !may_retain(value.record().publisher, value.topic()))
}

impl PubSub {
    /// The publishers and topics of the retained values that a list would remove.
    pub fn retained_refused_by(&self, preview: &Preview) -> Vec<(PeerId, Topic)> {
        let tables: Vec<_> = self.0.shards.iter().flat_map(tables).collect();
        let values = tables.iter().flat_map(|values| refused(values, |peer, topic| preview.may_retain(peer, topic)));
        values.filter_map(|value| Some((value.record().publisher, Topic::parse(value.topic()).ok()?))).collect()
    }

    /// Rebuilds all routes, after one client has got other permissions under the same list.
    pub fn permit_changed(&self) {
        for shard in &self.0.shards {
            shard.revise(|subscription| self.renew_claim(subscription));
        }
        self.0.followers.touch_all();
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
            let [local, persistent] = tables(shard);
            let may_retain = |peer, topic: &str| access.may_retain(peer, topic);
            for value in refused(&local, may_retain) {
                shard.state.lock().retained.discard(&value);
                removed += 1;
            }
            for value in refused(&persistent, may_retain) {
                shard.state.lock().persistent.discard(&value);
                removed += 1;
            }
        }
        self.0.followers.touch_all();
        if removed > 0 {
            tracing::warn!(removed, "removed retained values that the access list does not allow their publishers");
        }
    }
}
