//! Gives the waiting calls of a draining node to providers on other nodes, because the drain might cut them off here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;

use crate::calls::call::{Call, Stage};
use crate::calls::provider::LocalProvider;
use crate::calls::router::Router;
use crate::find::Providers;

/// The pause between checks whether another node has listed a provider.
const LISTING_POLL: Duration = Duration::from_millis(10);

impl Router {
    /// Does nothing for a procedure that no other node provides, since the drain is the best chance of its calls.
    pub(crate) fn hand_over_queues(self: &Arc<Self>) {
        let instances: Vec<_> = self.instances.read().by_id.values().cloned().collect();
        for instance in instances.into_iter().filter(|instance| instance.load().queued > 0) {
            let router = Arc::clone(self);
            tokio::spawn(async move {
                if router.is_provided_elsewhere(&instance.name).await {
                    router.hand_over(&instance, clock::now());
                }
            });
        }
    }

    /// Only listed providers count, because a node that has the name may be frozen, or may only announce it.
    async fn is_provided_elsewhere(&self, name: &str) -> bool {
        let has_other =
            |set: Arc<Providers>| set.instances.iter().any(|one| one.node != self.node && one.takes_calls());

        // One provider is enough, so a silent node must not delay the answer.
        let first = async {
            while !self.directory.providers_now(name).is_some_and(has_other) {
                tokio::time::sleep(LISTING_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = first => true,
            all = self.directory.all_providers(name) => all.is_ok_and(has_other),
        }
    }

    fn hand_over(self: &Arc<Self>, from: &Arc<LocalProvider>, now: Instant) {
        // The calls of this node's own clients would otherwise go to its other providers.
        let instances: Vec<_> =
            self.instances.read().by_id.values().filter(|one| one.name == from.name).cloned().collect();
        instances.iter().for_each(|instance| instance.close());

        let ticket = |call: &Call| match call.stage() {
            Stage::Queued { instance, ticket } if instance.id == from.id => {
                call.may_move(self.config.attempts, now).then_some(*ticket)
            }
            _ => None,
        };
        let movable = self.table.find(|call| ticket(call).is_some()).into_iter();
        let mut movable: Vec<_> =
            movable.filter_map(|attempt| Some((self.table.with(attempt, |call| ticket(call))??, attempt))).collect();
        movable.sort_unstable_by_key(|(ticket, _)| *ticket);
        movable.retain(|(ticket, _)| from.unqueue(*ticket));

        for (_, attempt) in movable {
            self.not_sent(attempt, "the node is shutting down", now);
        }
    }
}
