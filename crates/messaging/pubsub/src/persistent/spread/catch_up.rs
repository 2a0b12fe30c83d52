//! Which neighbours have transferred their persistent values. Views and the operator both read this.
//!
//! Only a finished repair or an equal digest is proof. A timer is none, because it runs out on a slow link while the
//! values are still on their way.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;

/// A shorter catch-up is part of an ordinary join, and is not reported.
const ORDINARY_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transfer {
    Running,
    /// This node has missed values since the running repair began, so the end of that repair proves nothing.
    Spoiled,
    /// It brings all values, but may leave out the deletion of a topic that this node has got from another neighbour.
    Unconfirmed,
    Finished,
}

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// At most one for each member. Nothing is known of the values of a member without an entry.
    transfers: HashMap<PeerId, Transfer>,
    /// The members that have sent all their values since they were last doubted, and whether they were asked again.
    complete: HashMap<PeerId, bool>,
    since: Option<Instant>,
}

impl CatchUp {
    /// This node has begun to compare the stamps of all values. No earlier request can end that comparison.
    pub(super) fn compares(&mut self, sender: PeerId, now: Instant) {
        self.transfers.insert(sender, Transfer::Running);
        self.complete.entry(sender).and_modify(|was_asked_again| *was_asked_again = true);
        self.since.get_or_insert(now);
    }

    pub(super) fn repaired(&mut self, sender: PeerId) {
        match self.transfers.get(&sender) {
            Some(Transfer::Running) => _ = self.transfers.insert(sender, Transfer::Finished),
            Some(Transfer::Unconfirmed) => _ = self.transfers.remove(&sender),
            Some(Transfer::Spoiled) => {
                self.transfers.remove(&sender);
                return;
            }
            Some(Transfer::Finished) | None => return,
        }
        self.complete.entry(sender).or_default();
    }

    /// A repair has brought the value of a topic that had none. A digest has no deletions, so a neighbour that has
    /// deleted this topic may have seemed equal, and has to be asked again.
    ///
    /// What a repeated repair brings is a later update. In a realm that keeps adding topics, the asking would never end.
    pub(super) fn got_new_topic(&mut self, from: PeerId) {
        if self.complete.get(&from) == Some(&true) {
            return;
        }

        self.transfers.retain(|sender, transfer| {
            if *sender != from && *transfer == Transfer::Running {
                *transfer = Transfer::Unconfirmed;
            }
            *sender == from || *transfer != Transfer::Finished
        });
    }

    /// A neighbour has the same values as this node.
    pub(super) fn found_equal(&mut self, sender: PeerId) {
        self.transfers.insert(sender, Transfer::Finished);
        self.since = None;
    }

    /// This node may have missed values of the members that are `concerned`.
    pub(super) fn doubt(&mut self, concerned: impl Fn(&PeerId) -> bool) {
        self.complete.retain(|sender, _| !concerned(sender));
        self.transfers.retain(|sender, transfer| {
            !concerned(sender) || std::mem::replace(transfer, Transfer::Spoiled) != Transfer::Finished
        });
    }

    /// A neighbour has not delivered a value that it has offered. Any other neighbour may have offered it too.
    pub(super) fn lacks_value_of(&mut self, sender: PeerId) {
        self.doubt(|_| true);
        self.transfers.insert(sender, Transfer::Spoiled);
    }

    pub(super) fn has_finished(&self, sender: &PeerId) -> bool {
        self.transfers.get(sender) == Some(&Transfer::Finished)
    }

    pub(super) fn has_begun(&self, sender: &PeerId) -> bool {
        self.transfers.get(sender).is_some_and(|transfer| *transfer != Transfer::Finished)
    }

    /// Ends the catch-up if nothing more is to come.
    pub(super) fn review(&mut self, is_neighbour: impl Fn(&PeerId) -> bool, awaits_values: impl FnOnce() -> bool) {
        if self.since.is_none() {
            return;
        }

        let mut unfinished = self.transfers.iter().filter(|(_, transfer)| **transfer != Transfer::Finished);
        if !unfinished.any(|(sender, _)| is_neighbour(sender)) && !awaits_values() {
            self.since = None;
        }
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(&PeerId) -> bool) {
        self.transfers.retain(|sender, _| is_member(sender));
        self.complete.retain(|sender, _| is_member(sender));
    }

    pub(super) fn is_long(&self, now: Instant) -> bool {
        self.since.is_some_and(|since| now >= since + ORDINARY_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn id(number: u8) -> PeerId {
        PeerId::from_public_key([number; 32])
    }

    #[test]
    fn a_repair_whose_values_were_given_up_proves_nothing() {
        let now = sinew_connection::clock::now();
        let mut catch_up = CatchUp::default();
        for sender in [id(1), id(2)] {
            catch_up.compares(sender, now);
        }
        catch_up.repaired(id(2));

        catch_up.lacks_value_of(id(1));
        catch_up.repaired(id(1));
        assert!(!catch_up.has_finished(&id(1)) && !catch_up.has_finished(&id(2)));

        catch_up.compares(id(1), now);
        catch_up.repaired(id(1));
        assert!(catch_up.has_finished(&id(1)));
    }

    #[test]
    fn neighbours_that_keep_bringing_new_topics_are_asked_at_most_twice() {
        let now = sinew_connection::clock::now();
        let mut catch_up = CatchUp::default();
        let mut repairs = Vec::new();
        for number in [1, 2, 3].repeat(5) {
            if !catch_up.has_finished(&id(number)) {
                catch_up.compares(id(number), now);
                catch_up.got_new_topic(id(number));
                catch_up.repaired(id(number));
                repairs.push(number);
            }
        }
        assert_eq!(repairs, [1, 2, 3, 1, 2]);
    }

    #[test]
    fn a_repair_must_finish_however_long_it_takes() {
        let now = sinew_connection::clock::now();
        let mut catch_up = CatchUp::default();
        catch_up.compares(id(1), now);
        catch_up.review(|_| true, || false);
        assert!(!catch_up.has_finished(&id(1)) && catch_up.is_long(now + HOUR));

        catch_up.repaired(id(1));
        catch_up.review(|_| true, || false);
        assert!(catch_up.has_finished(&id(1)) && !catch_up.is_long(now + HOUR));
    }

    #[test]
    fn a_neighbour_with_the_same_values_needs_no_repair_until_it_has_been_away() {
        let mut catch_up = CatchUp::default();
        catch_up.found_equal(id(1));
        catch_up.found_equal(id(2));

        catch_up.doubt(|sender| *sender == id(1));
        assert!(!catch_up.has_finished(&id(1)) && catch_up.has_finished(&id(2)));
    }
}
