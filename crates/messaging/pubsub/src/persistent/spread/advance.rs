//! What the node calls to keep the values spreading.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::spread::{Cause, Note};
use tokio::task::yield_now;
use tokio::time::timeout_at;

use super::comparison::Comparison;
use super::comparisons::{HEAD_START, Offered};
use super::held::Version;
use super::state::{Contact, Replicas, Spread, is_gone};
use crate::hub::{Hub, PubSub};
use crate::retained::value::Value;

/// How often a node looks whether the messages ahead of a flush have left.
const FLUSH_POLL: Duration = Duration::from_millis(100);

/// How often it looks for requests that have no answer.
const WANTED_POLL: Duration = Duration::from_secs(1);

impl PubSub {
    /// Sets the nodes that keep persistent values. Returns the neighbours that are new or back, and so need a repair.
    pub fn set_replicas(&self, replicas: &Replicas, now: Instant) -> Vec<PeerId> {
        let remotes = self.remotes().into_iter().map(|remote| (remote.node(), remote)).collect();
        self.0.spread.lock().set_replicas(replicas, &remotes, now)
    }

    /// Offers a repair to a neighbour. `with_recent` includes the updates that may still be spreading. Returns the
    /// bytes that repairs have sent to that node since the last call.
    pub fn offer_retained_repair(&self, peer: PeerId, with_recent: bool, now: Instant) -> u64 {
        let mut spread = self.0.spread.lock();
        let Some(contact) = spread.contacts.get_mut(&peer) else { return 0 };

        contact.offer_repair(self.0.persistence.sums.total(), with_recent, now);
        std::mem::take(&mut contact.outbox.repair_bytes)
    }

    /// Calls [`PubSub::advance_retained`] whenever that is due. It never returns, and only one task may run it.
    pub async fn spread_retained(self) {
        let work = Arc::clone(&self.0.spread.lock().work);
        loop {
            let now = clock::now();
            match self.advance_retained(now) {
                Some(at) if at <= now => yield_now().await,
                Some(at) => _ = timeout_at(at.into(), work.notified()).await,
                None => work.notified().await,
            }
        }
    }

    /// Whether this node has been receiving the persistent values that it missed for seconds, and may still lack some.
    pub fn is_catching_up_on_retained(&self, now: Instant) -> bool {
        let mut spread = self.0.spread.lock();
        spread.review_catch_up();
        spread.catch_up.is_long(now)
    }

    /// Sends the copies and repairs that are due and have room. Returns when to call it again at the latest.
    pub fn advance_retained(&self, now: Instant) -> Option<Instant> {
        let hub = &self.0;
        let mut spread = hub.spread.lock();
        let read = hub.reader(&spread);

        let deadlines = [
            spread.ask_heir(&read, now),
            hub.advance_contacts(&mut spread, now),
            hub.advance_comparisons(&mut spread, now),
            hub.review_progress(&mut spread, now),
            hub.offer_onward(&mut spread, now),
            advance_wanted(&mut spread, now),
        ];
        let released = std::mem::take(&mut spread.released);
        drop(spread);

        released.iter().for_each(|version| hub.accept(version, now));
        deadlines.into_iter().flatten().min()
    }
}

impl Hub {
    /// Reads a topic's value without the lock of its shard.
    pub(super) fn reader<'a>(&'a self, spread: &Spread) -> impl Fn(&Topic) -> Option<Value> + use<'a> {
        let tables = Arc::clone(&spread.tables);
        move |topic| tables[self.shard_index(topic.as_str())].get(topic.as_str().as_bytes())
    }

    fn advance_contacts(&self, spread: &mut Spread, now: Instant) -> Option<Instant> {
        let read = self.reader(spread);
        let is_missing = |version: &Version| read(&version.topic).is_none_or(|last| last.stamp() < version.stamp);
        let Spread { contacts, last_flush, released, .. } = spread;

        let mut next = None;
        contacts.retain(|_, contact| {
            if is_gone(&contact.outbox.flight.remote) {
                released.extend(contact.held.take_all());
                return false;
            }

            let deadlines = [
                next,
                confirm_flush(contact, now),
                contact.held.advance(&contact.outbox.flight, is_missing, last_flush, released, now),
                contact.outbox.advance_listing(&self.persistence.history, now),
                contact.outbox.advance(&read, now),
            ];
            next = deadlines.into_iter().flatten().min();
            contact.is_needed()
        });
        next
    }

    fn advance_comparisons(&self, spread: &mut Spread, now: Instant) -> Option<Instant> {
        if spread.comparisons.is_empty() {
            return None;
        }

        let read = self.reader(spread);
        let lacks = |topic: &Topic, stamp| read(topic).is_none_or(|last| last.stamp() < stamp);
        let sums = &self.persistence.sums;
        let Spread { comparisons, members, catch_up, wanted, is_closing, .. } = spread;

        let mut confirmed = Vec::new();
        comparisons.retain(|comparison| {
            let (by, with_recent) = (comparison.remote.node(), comparison.with_recent);
            let is_member = members.get(&by).is_some_and(|member| member.number == comparison.remote.number);
            if !is_member || is_gone(&comparison.remote) {
                return false;
            }

            let is_finished = comparison.review(&lacks);
            if is_finished && with_recent {
                catch_up.repaired(by);
            }
            if is_finished && self.persistence.lacking.is_empty() {
                confirmed.extend(comparison.confirmation().map(|notes| (by, notes)));
            }
            !is_finished
        });
        if *is_closing {
            return None;
        }

        while let Some(Offered { by, sum, with_recent }) = comparisons.next_offer(now) {
            let is_useful = sum != Some(sums.total()) || (with_recent && catch_up.has_begun(&by));
            let Some(remote) = members.get(&by).filter(|remote| is_useful && !is_gone(remote)) else { continue };

            comparisons.begin(Comparison::new(Arc::clone(remote), with_recent, now));
            if with_recent {
                catch_up.compares(by, now);
            }
        }

        for (peer, notes) in confirmed.into_iter().chain(comparisons.requests(sums, &lacks, wanted, now)) {
            if let Some(contact) = spread.contact_of(peer, now) {
                contact.outbox.flight.send_notes(&notes, now);
            }
        }
        (!spread.comparisons.is_empty()).then_some(now + HEAD_START / 2)
    }

    /// Offers the neighbours a repair, once this node has got the values that it lacked itself.
    fn offer_onward(&self, spread: &mut Spread, now: Instant) -> Option<Instant> {
        spread.review_catch_up();
        if spread.wanted.has_repairs() || spread.comparisons.has_supplier() {
            return None;
        }

        if spread.compare_at.take_if(|at| *at <= now).is_some() {
            let neighbours = spread.contacts.values().filter(|contact| contact.is_neighbour);
            neighbours.for_each(|contact| contact.offer_repair(self.persistence.sums.total(), false, now));
        }
        spread.compare_at
    }
}

fn confirm_flush(contact: &mut Contact, now: Instant) -> Option<Instant> {
    let (number, asked) = contact.owed_flush?;
    let flight = &contact.outbox.flight;
    if flight.remote.oldest_unsent().is_some_and(|oldest| oldest <= asked) {
        return Some(now + FLUSH_POLL);
    }

    flight.send_note(&Note::Flushed(number), now);
    contact.owed_flush = None;
    None
}

fn advance_wanted(spread: &mut Spread, now: Instant) -> Option<Instant> {
    if spread.check_wanted_at.take_if(|at| *at <= now).is_some() {
        for request in spread.wanted.give_up(|peer| spread.members.contains_key(peer), now) {
            if request.cause == Cause::Repair {
                spread.catch_up.lacks_value_of(request.to);
            } else {
                spread.catch_up.doubt(|_| true);
            }
            spread.work.notify_one();
            spread.released.extend(request.next);
        }
    }

    if spread.wanted.len() > 0 {
        spread.check_wanted_at.get_or_insert(now + WANTED_POLL);
    }
    spread.check_wanted_at
}
