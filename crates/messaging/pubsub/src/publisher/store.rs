//! Passes a client's runs on stored topics to the intake. This is the one place that decides who waits for the store.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use sinew_core::Batch;
use sinew_wire::Features;
use sinew_wire::stream::DURABLE_INSTANCE;

use super::{Publisher, Sender};
use crate::client::ClientState;
use crate::route::Stored;
use crate::run::Slice;
use crate::stored::capture::Acknowledge;
use crate::stored::intake::{Account, Withdrawal};
use crate::stored::losses::Loss;
use crate::stored::wait::{Fate, Patience, Refusals, StoreWait};
use crate::wants::Wants;

impl Publisher {
    /// Sets how long results wait for the store. Call it for each new connection of a session.
    ///
    /// After [`sinew_wire::RefusedRun::StoreUnavailable`], the connection of a client without a deadline must be closed:
    /// none of its later messages that ask for a result is stored.
    pub fn set_patience(&mut self, patience: Patience) {
        self.patience = patience;
        self.account.iter().for_each(|account| account.cut_at.store(u64::MAX, Relaxed));
    }

    /// Sets the number, other than 0, that streams record with its messages to tell it from other publishers with its id.
    /// Call it before anything is published.
    pub const fn set_mark(&mut self, mark: u32) {
        self.mark = Some(mark);
    }

    /// The number that [`Self::set_mark`] has set.
    pub const fn mark(&self) -> Option<u32> {
        self.mark
    }

    /// Waits until none of its messages is in the intake. Runs that are [blocked](Self::is_blocked) do not count.
    pub fn stored(&mut self) -> impl Future<Output = ()> + Send + Sync + use<> {
        self.account().emptied()
    }

    /// Whether some of its messages wait for the store, and not just for room in a stream.
    pub fn awaits_store(&self) -> bool {
        self.account.as_ref().is_some_and(|account| !account.is_empty())
    }

    /// The handle with which its messages in the intake are paused or withdrawn.
    pub fn withdrawal(&mut self) -> Withdrawal {
        Withdrawal(self.account())
    }

    /// Keeps the messages from `seq` on out of the store, because a patient client will send them again.
    pub(super) fn cut(&mut self, seq: u64) {
        self.account().cut_at.fetch_min(seq, Relaxed);
    }

    fn account(&mut self) -> Arc<Account> {
        Arc::clone(self.account.get_or_insert_with(|| self.hub.intake.account(self.mark)))
    }

    /// Queues a run for its stream. `fresh` are its parts without duplicates, which subscribers get next.
    #[inline(never)]
    pub(super) fn store(&mut self, stored: &Stored, whole: Slice, fresh: &mut [Slice]) {
        let Sender::Client(client) = &self.sender else { return };
        if self.origin.instance == DURABLE_INSTANCE {
            return;
        }

        let refusals = refusals_of(client);
        let names_doubt = stored.is_guess && (self.shows_reports || self.flushes.is_some());
        let ack = whole.run().ack.clone();
        let messages = whole.messages() as u64;
        let deliveries: u64 = fresh.iter().map(|slice| slice.messages() as u64).sum();

        fresh.iter_mut().for_each(Slice::mark_stored);
        if whole.run().is_stored {
            return;
        }

        let (account, span) = (self.account(), self.spans.current());
        let intake = &self.hub.intake;

        // The store takes one topic at a time. A run with a result has only one.
        let parts = fresh.iter().flat_map(|slice| slice.clone().unmixed(&self.hub.shared.budget));

        // The SDK's report at level fire says only that a message is queued. Other protocols have no second answer.
        let waits = |wants| {
            stored.acknowledge == Acknowledge::WhenStored && (wants == Wants::Confirmed || refusals == Refusals::All)
        };
        match ack {
            Some(ack) if waits(ack.wants) => {
                ack.await_store(
                    StoreWait::new(messages, deliveries, self.patience, refusals).naming_doubt(names_doubt),
                );
                // Duplicates go too, since their first copy may not be stored. The stream knows their ids.
                intake.push(whole, (&account, &span), (Some(self.patience), None), stored.is_guess);
            }
            _ if stored.is_guess => {
                let flush = self.guesses.upgrade().or_else(|| Some(Arc::new(self.flushes.as_ref()?.begin_unawaited())));
                self.guesses = flush.as_ref().map(Arc::downgrade).unwrap_or_default();
                parts.for_each(|part| _ = intake.push(part, (&account, &span), (None, flush.clone()), true));
            }
            ack => {
                let flushes = self.flushes.as_ref().filter(|_| stored.acknowledge == Acknowledge::WhenStored);
                let flush = flushes.map(|flushes| Arc::new(flushes.begin()));
                let push = |part| intake.push(part, (&account, &span), (None, flush.clone()), false);

                // A flush vouches for duplicates too, whose first copy the stream may have refused.
                let lost = match flush.is_some() && deliveries < messages {
                    true => whole.unmixed(&self.hub.shared.budget).map(push).sum::<u64>().min(deliveries),
                    false => parts.map(push).sum(),
                };
                let mut queued = StoreWait::new(lost, deliveries, Patience::Deadline, Refusals::None);
                queued.settle(0, lost, Fate::Lost(Loss::QueueFull));
                if let Some(ack) = ack {
                    ack.await_store(queued);
                }
            }
        }
        self.delivery.wait_for_store(account);
    }
}

fn refusals_of(client: &ClientState) -> Refusals {
    if client.queue.is_some() && !client.is_far.load(Relaxed) {
        Refusals::All
    } else if client.features.contains(Features::PLAIN_WRITES) {
        Refusals::UnknownOutcome
    } else {
        Refusals::None
    }
}
