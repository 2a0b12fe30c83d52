//! The caller's side of moving a call: asks the providers for slots, and recalls waiting calls to take them.
//!
//! ```text
//!  busy provider's node            caller's node            other provider's node
//!          │────── Waiting ─────────────►│─────── Want ─────────────►│
//!          │◄───── Recall ───────────────│◄────── Offer ─────────────│  when a slot is free
//!          │────── NotSent ─────────────►│─────── Request ──────────►│
//! ```
//!
//! Any two of the three nodes may be the same. A call that finds a free slot causes none of these notices.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_wire::PeerId;
use sinew_wire::call::Notice;

use crate::calls::call::{Call, Stage};
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::procedure::Procedure;
use crate::calls::replies::millis;
use crate::calls::router::Router;
use crate::calls::waiting::{Demand, Offer};
use crate::calls::wants::{self, Asker};
use crate::choice::InstanceId;

/// How often the task looks for providers that have appeared, or whose nodes have got a link.
const ROUND: Duration = Duration::from_millis(50);

/// The most providers that are asked in one round.
const WANTS_PER_ROUND: usize = 128;

/// The timeout of a lookup of the providers. Offers wait meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// The time between two attempts to get a link to the same node.
const REDIAL: Duration = Duration::from_secs(2);

/// What the task has asked for, and when it may ask for the same again.
#[derive(Debug, Default)]
struct Asked {
    providers: HashMap<InstanceId, Instant>,
    nodes: HashMap<PeerId, Instant>,
}

impl Router {
    /// Handles the news that a call is waiting at another node, or has stopped waiting.
    pub(crate) fn set_waiting(self: &Arc<Self>, link: &CallLink, attempt: Attempt, is_waiting: bool, now: Instant) {
        self.table.with(attempt, |call| match call.stage().is_at(link) {
            true if is_waiting => self.list_as_waiting(call, now),
            true => call.on_started(),
            false => {}
        });
    }

    /// Lists a waiting call of a local client, if the call may move.
    pub(crate) fn list_as_waiting(self: &Arc<Self>, call: &mut Call, now: Instant) {
        if let Some(procedure) = call.on_waiting(self.config.attempts, now) {
            tokio::spawn(move_calls(Arc::downgrade(self), Arc::clone(procedure)));
        }
    }

    /// Handles the offer of a provider on this node or on another.
    pub(crate) fn offered(&self, name: &str, offer: Offer, now: Instant) {
        let is_taken = self.procedures.get(name, now).is_some_and(|procedure| procedure.offer(offer, now));
        if !is_taken {
            self.decline(offer.from, offer.slots, now);
        }
    }

    fn decline(&self, from: InstanceId, slots: u32, now: Instant) {
        if from.node == self.node {
            self.declined(from.id, &Asker::ThisNode, slots, now);
        } else if let Some(link) = self.nodes.link(&from.node) {
            link.advise(&Notice::Decline { instance: from.id, slots });
        }
    }

    /// Recalls a waiting call for each slot of an offer, and declines the slots that are left.
    fn use_offer(self: &Arc<Self>, procedure: &Procedure, offer: Offer, asked: &mut Asked, now: Instant) {
        let mut left = offer.slots;
        if let Some(weight) = procedure.weight_of_taker(&offer.from, now) {
            while left > 0
                && let Some(attempt) = procedure.waiting.assign(offer, weight, now)
            {
                left -= 1;
                self.recall(attempt, now);
            }
        }

        asked.providers.remove(&offer.from);
        if left > 0 {
            self.decline(offer.from, left, now);
        }

        // The provider would answer the next want with the same useless offer, without a pause.
        if left == offer.slots && offer.after.is_zero() && procedure.waiting.len() > 0 {
            asked.providers.insert(offer.from, now + ROUND);
        }
    }

    /// Asks for a waiting call to be returned. The call moves when the answer confirms that it has not started.
    fn recall(self: &Arc<Self>, attempt: Attempt, now: Instant) {
        match self.table.with(attempt, |call| call.stage().clone()) {
            Some(Stage::AtNode(link)) => {
                link.queue.push_always(|out| Notice::Recall { call: attempt.number() }.encode(out))
            }
            Some(_) => self.give_back(attempt, now),
            None => {}
        }
    }

    /// Sends a want to each provider that does not have one.
    fn ask(&self, providers: Vec<InstanceId>, calls: u32, waited: Duration, asked: &mut Asked, now: Instant) {
        asked.providers.retain(|_, again| *again > now);
        asked.nodes.retain(|_, again| *again > now);

        let mut sent = 0;
        let mut has_dialled = false;
        for provider in providers {
            if sent == WANTS_PER_ROUND {
                break;
            }
            if asked.providers.contains_key(&provider) {
                continue;
            }

            if provider.node == self.node {
                self.wanted(provider.id, Asker::ThisNode, calls, waited, now);
            } else if let Some(link) = self.nodes.link(&provider.node) {
                link.advise(&Notice::Want { instance: provider.id, calls, waited_ms: millis(waited) });
            } else {
                // One node in a round, so that a short wait does not open links to a whole realm.
                if !has_dialled && !asked.nodes.contains_key(&provider.node) {
                    has_dialled = true;
                    asked.nodes.insert(provider.node, now + REDIAL);
                    self.nodes.dial(provider.node);
                }
                continue;
            }

            sent += 1;
            asked.providers.insert(provider, now + wants::LIFETIME / 2);
        }
    }
}

/// Moves the waiting calls of a procedure to free slots, until no call waits.
async fn move_calls(router: Weak<Router>, procedure: Arc<Procedure>) {
    let mut asked = Asked::default();
    loop {
        let Some(router) = router.upgrade() else { return };
        let now = clock::now();
        for offer in procedure.waiting.take_offers() {
            router.use_offer(&procedure, offer, &mut asked, now);
        }

        match procedure.waiting.demand(now) {
            Demand::Over => return,
            Demand::Nothing => {}
            Demand::Slots { calls, waited } => match procedure.takers(router.node_and_directory(), now) {
                Some(providers) => {
                    // The short waits of fast calls are no reason to contact further nodes.
                    if waited >= ROUND {
                        router.list_others(&procedure);
                    }
                    router.ask(providers, calls, waited, &mut asked, now);
                }
                // The next round uses the result.
                None => _ = router.directory.providers(&procedure.name, LOOKUP_TIMEOUT).await,
            },
        }
        drop(router);

        let _is_next_round = tokio::time::timeout(ROUND, procedure.waiting.changed.notified()).await;
        tokio::task::consume_budget().await;
    }
}
