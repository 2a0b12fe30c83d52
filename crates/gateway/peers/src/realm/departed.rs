//! Frees what the other components keep for members that have gone.
//!
//! Their caches are bounded, but short-lived nodes would fill them with entries that are never used again. So once the
//! membership has forgotten a node, no cache may keep it.

use std::sync::Arc;
use std::time::Duration;

use sinew_membership::{Membership, MembershipConfig};
use sinew_pubsub::PubSub;

use crate::realm::context::Context;

/// The time between two calls of [`release`]: 30 s by default.
pub(super) fn interval(config: &MembershipConfig) -> Duration {
    (config.forget_down / 30).max(Duration::from_millis(10))
}

pub(super) fn release(context: &Arc<Context>, membership: &Membership, pubsub: &PubSub) {
    context.overlay.forget_departed(|peer| membership.remembers(peer));

    // This cache is large, and the membership must not wait for its scan.
    let pubsub = pubsub.clone();
    context.tasks.spawn(async move {
        pubsub.release_removed_nodes().await;
    });
}
