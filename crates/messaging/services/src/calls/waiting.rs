//! The calls to one procedure that wait in the queue of a provider, and could move to another provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::calls::id::Attempt;
use crate::choice::InstanceId;

/// How many of the oldest calls are considered for one slot.
const CONSIDERED: usize = 64;

/// The most offers that wait for the task. Further offers are declined.
const MAX_OFFERS: usize = 4_096;

/// Slots that a provider has offered. See [`sinew_wire::call::Notice::Offer`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    pub(crate) from: InstanceId,
    pub(crate) slots: u32,
    pub(crate) after: Duration,
}

/// The list on the caller's node. It has at most one entry for each open call. No other lock is taken under its lock.
#[derive(Debug, Default)]
pub(crate) struct WaitingCalls {
    state: Mutex<State>,
    /// Wakes the task that moves the calls.
    pub(crate) changed: Notify,
}

/// Sorts the calls by the time at which they were made.
type Key = (Instant, u64);

#[derive(Debug, Default)]
struct State {
    calls: BTreeMap<Key, Waiting>,
    /// The calls that were recalled from their providers, each with the slot that it is to take.
    recalled: HashMap<Key, Offer>,
    offers: Vec<Offer>,
    has_task: bool,
}

#[derive(Debug)]
struct Waiting {
    /// Since when the call has been in its present queue.
    since: Instant,
    /// Its present provider, and those that it has already tried.
    avoided: Vec<InstanceId>,
    /// The weight of its present provider. If calls moved to another weight, an idle canary would get more than its share.
    weight: u16,
}

/// What the task that moves the calls has to do.
#[derive(Debug)]
pub(crate) enum Demand {
    /// Ask for slots for so many calls, of which the first has waited for this long.
    Slots { calls: u32, waited: Duration },
    /// Wait for the answers to recalls.
    Nothing,
    /// End.
    Over,
}

/// Keeps a call on the list until it is dropped, so that no way of starting or ending the call can leave it there.
#[derive(Debug)]
pub(crate) struct Listed {
    list: Arc<WaitingCalls>,
    key: Key,
}

impl WaitingCalls {
    /// Adds a call that was made at `opened`. Also returns whether a task must be started to move it.
    pub(crate) fn add(
        self: &Arc<Self>,
        attempt: Attempt,
        opened: Instant,
        avoided: Vec<InstanceId>,
        weight: u16,
        now: Instant,
    ) -> (Listed, bool) {
        let key = (opened, attempt.number());
        let mut state = self.state.lock();
        if state.calls.is_empty() {
            self.changed.notify_one();
        }
        state.calls.insert(key, Waiting { since: now, avoided, weight });

        let had_task = std::mem::replace(&mut state.has_task, true);
        (Listed { list: Arc::clone(self), key }, !had_task)
    }

    /// Passes an offer to the task. Returns `false` if the offer must be declined instead.
    pub(crate) fn offer(&self, offer: Offer) -> bool {
        let mut state = self.state.lock();
        let is_taken = state.has_task && state.offers.len() < MAX_OFFERS;
        if is_taken {
            state.offers.push(offer);
            self.changed.notify_one();
        }
        is_taken
    }

    pub(crate) fn take_offers(&self) -> Vec<Offer> {
        std::mem::take(&mut self.state.lock().offers)
    }

    /// Assigns one slot of an offer to the oldest call that can use it, and returns that call.
    pub(crate) fn assign(&self, offer: Offer, weight: u16, now: Instant) -> Option<Attempt> {
        let fits = |call: &Waiting| {
            now.saturating_duration_since(call.since) >= offer.after
                && call.weight == weight
                && !call.avoided.contains(&offer.from)
        };

        let mut state = self.state.lock();
        let (&key, _) = state.calls.iter().take(CONSIDERED).find(|(_, call)| fits(call))?;
        state.calls.remove(&key);
        state.recalled.insert(key, Offer { slots: 1, ..offer });
        Some(Attempt::of_number(key.1))
    }

    /// After [`Demand::Over`], the task must end.
    pub(crate) fn demand(&self, now: Instant) -> Demand {
        let mut state = self.state.lock();
        if let Some(first) = state.calls.values().next() {
            let calls = u32::try_from(state.calls.len()).unwrap_or(u32::MAX);
            return Demand::Slots { calls, waited: now.saturating_duration_since(first.since) };
        }

        state.has_task = !state.recalled.is_empty() || !state.offers.is_empty();
        if state.has_task { Demand::Nothing } else { Demand::Over }
    }

    pub(crate) fn len(&self) -> usize {
        let state = self.state.lock();
        state.calls.len() + state.recalled.len()
    }
}

impl Listed {
    /// Removes a call that has left its queue. Returns the provider that has offered it a slot, if there is one.
    pub(crate) fn into_offered(self) -> Option<InstanceId> {
        let offer = self.list.state.lock().recalled.remove(&self.key);
        offer.map(|offer| offer.from)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut state = self.list.state.lock();
        state.calls.remove(&self.key);

        // The call has started or ended in spite of its recall, so the next call gets the slot.
        if let Some(offer) = state.recalled.remove(&self.key) {
            state.offers.push(offer);
            self.list.changed.notify_one();
        }
    }
}
