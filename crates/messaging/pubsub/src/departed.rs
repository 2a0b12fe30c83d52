//! Frees the nodes that were removed, and the subscriptions that have ended.
//!
//! A stale route is replaced only by the next message on its topic, which may never come. Until then it would keep each
//! node and subscription that it leads to, with that node's queues and that client's state. It would also keep a plan of
//! its own, where current routes share one.

use std::sync::atomic::Ordering;

use tokio::runtime::Handle;

use crate::hub::PubSub;

/// Fewer ended subscriptions than this, which keep about 2 MiB, are not worth rebuilding the routes.
const MIN_ENDED: usize = 1_024;

impl PubSub {
    /// Rebuilds the stale routes in the cache, if a node was [removed](Self::remove_remote) since the last call. Their
    /// topics and counts stay.
    ///
    /// This may match every cached topic again, so call it periodically and not for each node.
    pub async fn release_removed_nodes(&self) {
        if self.0.has_removed_nodes.swap(false, Ordering::AcqRel) {
            self.rebuild_stale_routes().await;
        }
    }

    /// Counts a subscription that has left its shards, and rebuilds the stale routes once enough have left.
    ///
    /// Rebuilding costs more with each route and subscription, so the threshold grows with both. That spreads the cost
    /// over the ended subscriptions, even if all clients leave at once.
    pub(crate) fn release_ended_subscription(&self) {
        let hub = &self.0;
        let ended = hub.ended_subscriptions.fetch_add(1, Ordering::Relaxed) + 1;
        if ended < MIN_ENDED + (hub.route_totals.routes() + hub.subscriptions.load(Ordering::Relaxed)) / 4 {
            return;
        }

        // A subscription may be dropped outside of the runtime.
        let Ok(runtime) = Handle::try_current() else { return };
        if hub.is_releasing.swap(true, Ordering::AcqRel) {
            return;
        }

        hub.ended_subscriptions.store(0, Ordering::Relaxed);
        let pubsub = self.clone();
        runtime.spawn(async move {
            pubsub.rebuild_stale_routes().await;
            pubsub.0.is_releasing.store(false, Ordering::Release);
        });
    }

    async fn rebuild_stale_routes(&self) {
        for shard in &self.0.shards {
            let routes: Vec<_> = shard.state.lock().routes.iter().cloned().collect();

            // Looking a route up counts as a use, so the oldest goes first.
            for route in routes.into_iter().rev() {
                let was_slow = self.0.find(&route.topic).was_slow;
                if was_slow {
                    tokio::task::yield_now().await;
                } else {
                    tokio::task::consume_budget().await;
                }
            }
        }
    }
}
