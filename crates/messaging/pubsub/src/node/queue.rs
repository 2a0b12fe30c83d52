//! The queue for one other node. Runs leave in the order of their arrival, which is the cheapest, until the link falls
//! behind, or a run has a priority or leaves in pieces. Then publishers take turns until the queue is empty.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use sinew_connection::Capacity;
use sinew_core::{Batch, Budget, Limits};
use sinew_observe::DropReason;
use sinew_topic::Pattern;

use crate::fair_queue::{FairQueue, Kind, TURN_BYTES};
use crate::node_queue::{ArrivalQueue, Forwarded};

/// The link has fallen behind when a run has waited this long.
pub(super) const BEHIND: Duration = Duration::from_millis(500);

/// A run may take this many times as long as the link's measured capacity suggests.
const TRAVEL_MARGIN: f64 = 2.0;

/// The link counts as overloaded for this long after a run was too late.
const OVERLOAD: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct NodeQueue {
    /// Empty while there is a `fair` queue. It has the limits of both.
    arrivals: ArrivalQueue,
    fair: Option<Box<FairQueue>>,
    /// The node's patterns whose direct subscriptions all have the policy `latest`.
    pub(super) latest: HashSet<Pattern>,
    overloaded_until: Option<Instant>,
}

impl NodeQueue {
    /// The limits apply separately to droppable and to waiting runs.
    pub(super) fn new(limits: Limits) -> Self {
        Self { arrivals: ArrivalQueue::new(limits), fair: None, latest: HashSet::new(), overloaded_until: None }
    }

    /// Queues a droppable run. Evicted and replaced messages, which may be its own, go to `dropped`.
    #[inline]
    pub(super) fn push(
        &mut self,
        item: Forwarded,
        budget: &Arc<Budget>,
        mut dropped: impl FnMut(Forwarded, DropReason),
    ) {
        let Some(fair) = &mut self.fair else {
            return self.arrivals.push(item, |gone| dropped(gone, DropReason::ForwardQueueFull));
        };

        if is_replaceable(&item, &self.latest) {
            fair.push_latest(item, budget, |gone| dropped(gone, DropReason::Conflated));
        } else {
            fair.push(item, Kind::Droppable);
        }
        while let Some(gone) = fair.evict(self.arrivals.limits()) {
            dropped(gone, DropReason::ForwardQueueFull);
        }
    }

    /// Queues as much of a waiting run as fits, and fails with the rest.
    #[inline]
    pub(super) fn push_waiting(&mut self, item: Forwarded) -> Result<(), Forwarded> {
        match &mut self.fair {
            Some(fair) => fair.push_waiting(item, self.arrivals.limits()),
            None => self.arrivals.push_waiting(item),
        }
    }

    /// Takes up to `bytes` of the next run, but at least one message. The caller sends at most `piece` bytes of it.
    #[inline]
    pub(super) fn pop(&mut self, bytes: usize, piece: usize) -> Option<Forwarded> {
        let Some(fair) = &mut self.fair else { return self.arrivals.pop(bytes) };
        let item = fair.pop(bytes, piece);
        self.fair.take_if(|fair| fair.messages() == 0);
        item
    }

    /// Takes back the run that has just left, because it has more pieces. Call [`Self::take_turns`] first.
    pub(super) fn put_back(&mut self, item: Forwarded) {
        self.fair.get_or_insert_default().put_back(item);
    }

    /// Makes the started runs begin again, for a node that has lost their pieces.
    pub(super) fn forget_pieces(&mut self) {
        if let Some(fair) = &mut self.fair {
            fair.forget_pieces();
        }
    }

    /// Whether to drop the run that has just left because of its time to live.
    #[inline]
    pub(super) fn is_too_late(&mut self, left: &Forwarded, link: Option<Capacity>, now: Instant) -> bool {
        // The capacity of a new or idle link is underestimated, so it counts only once a run has really expired.
        let is_overloaded = self.overloaded_until.is_some_and(|until| now < until);
        let is_late = left.slice.is_expired(now) || (is_overloaded && self.would_expire(left, link, now));
        if is_late {
            self.overloaded_until = Some(now + OVERLOAD);
        }
        is_late
    }

    /// Whether the run that has just left is likely to expire on its way, while newer ones wait behind it.
    ///
    /// On an overloaded link, the oldest run that is still valid is always about to expire. If such runs were sent,
    /// none would ever arrive in time.
    fn would_expire(&self, left: &Forwarded, link: Option<Capacity>, now: Instant) -> bool {
        let run = left.slice.run();
        let Some((expires, link)) = run.expires.zip(link) else { return false };
        let (newest, lanes) = match &self.fair {
            Some(fair) => (fair.newest_beside(left), fair.started_beside(left) + 1),
            None => (self.arrivals.newest(), 1),
        };

        // A run that is part of one burst with the newest has as good a chance.
        let gain =
            newest.map_or(Duration::ZERO, |item| item.slice.run().received.saturating_duration_since(run.received));
        let needed = link.wait + (left.bytes() * lanes) as f64 / link.bytes_per_second;
        !left.has_started()
            && self.bytes() > link.piece
            && gain > expires.saturating_duration_since(run.received) / 8
            && expires.saturating_duration_since(now).as_secs_f64() < TRAVEL_MARGIN * needed
    }

    /// Removes the runs that are unwanted. Call [`Self::take_turns`] first.
    pub(super) fn remove(&mut self, is_unwanted: impl Fn(&Forwarded) -> bool) -> Vec<Forwarded> {
        self.fair.as_mut().map_or_else(Vec::new, |fair| fair.remove(is_unwanted))
    }

    /// All runs, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Forwarded> {
        self.arrivals.kinds().into_iter().flatten().chain(self.fair.iter().flat_map(|fair| fair.iter()))
    }

    pub(super) fn longest_wait(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.oldest().unwrap_or(now))
    }

    /// When the oldest of the runs that are next was published, not counting those in the background.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let fronts = self.arrivals.kinds().into_iter().filter_map(|mut runs| runs.next());
        let in_lanes = self.fair.as_ref().and_then(|fair| fair.waiting_since());
        fronts.map(|item| item.slice.run().received).chain(in_lanes).min()
    }

    /// Whether it is time for [`Self::take_turns`], judging by the run that has just left.
    #[inline]
    pub(super) fn has_fallen_behind(&self, left: &Forwarded, now: Instant) -> bool {
        self.arrivals.bytes() > TURN_BYTES && now >= left.slice.run().received + BEHIND
    }

    #[cold]
    pub(super) fn take_turns(&mut self, budget: &Arc<Budget>, mut dropped: impl FnMut(Forwarded, DropReason)) {
        let fair = self.fair.get_or_insert_default();
        loop {
            let kind = if self.arrivals.is_next_waiting() { Kind::Waiting } else { Kind::Droppable };
            let Some(item) = self.arrivals.pop(usize::MAX) else { return };

            if kind == Kind::Droppable && is_replaceable(&item, &self.latest) {
                fair.push_latest(item, budget, |gone| dropped(gone, DropReason::Conflated));
            } else {
                fair.push(item, kind);
            }
        }
    }

    /// Empties it, in order.
    pub(super) fn drain(&mut self) -> Vec<Forwarded> {
        std::iter::from_fn(|| self.pop(usize::MAX, usize::MAX)).collect()
    }

    pub(super) const fn set_byte_limit(&mut self, bytes: usize) {
        self.arrivals.set_byte_limit(bytes);
    }

    pub(super) fn messages(&self) -> usize {
        self.arrivals.messages() + self.fair.as_ref().map_or(0, |fair| fair.messages())
    }

    pub(super) fn bytes(&self) -> usize {
        self.arrivals.bytes() + self.fair.as_ref().map_or(0, |fair| fair.bytes())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.arrivals.is_empty() && self.fair.as_ref().is_none_or(|fair| fair.messages() == 0)
    }

    /// Whether a waiting run is likely to fit.
    pub(super) fn has_room(&self) -> bool {
        match &self.fair {
            Some(fair) => fair.has_room(self.arrivals.limits()),
            None => self.arrivals.has_room(),
        }
    }

    /// Whether at least one message of this waiting run fits.
    pub(super) fn fits_waiting(&self, item: &Forwarded) -> bool {
        match &self.fair {
            Some(fair) => fair.fitting(item, self.arrivals.limits()) > 0,
            None => self.arrivals.fits_waiting(item),
        }
    }

    /// Bytes allocated for its own tables.
    pub(super) fn memory(&self) -> usize {
        self.arrivals.memory() + self.fair.as_ref().map_or(0, |fair| fair.memory())
    }
}

/// Whether all recipients want only the newest message.
fn is_replaceable(item: &Forwarded, latest: &HashSet<Pattern>) -> bool {
    let listeners = &item.to.listeners;
    !listeners.is_empty()
        && item.to.groups.as_groups().is_empty()
        && listeners.iter().all(|listener| latest.contains(&listener.pattern))
}
