//! The queue for one other node. Runs leave in the order of their arrival, which is the cheapest, until the link falls
//! behind. Then publishers take turns until the queue is empty.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashSet;
use sinew_core::{Budget, Limits};
use sinew_observe::DropReason;
use sinew_topic::Pattern;

use crate::fair_queue::{FairQueue, Kind, TURN_BYTES};
use crate::node_queue::{ArrivalQueue, Forwarded};

/// The link has fallen behind when a run has waited this long.
const BEHIND: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct NodeQueue {
    /// Empty while there is a `fair` queue. It has the limits of both.
    arrivals: ArrivalQueue,
    fair: Option<Box<FairQueue>>,
    /// The node's patterns whose direct subscriptions all have the policy `latest`.
    pub(super) latest: HashSet<Pattern>,
}

impl NodeQueue {
    /// The limits apply separately to droppable and to waiting runs.
    pub(super) fn new(limits: Limits) -> Self {
        Self { arrivals: ArrivalQueue::new(limits), fair: None, latest: HashSet::new() }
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

    /// Takes up to `bytes` of the next run, but at least one message.
    #[inline]
    pub(super) fn pop(&mut self, bytes: usize) -> Option<Forwarded> {
        let Some(fair) = &mut self.fair else { return self.arrivals.pop(bytes) };
        let item = fair.pop(bytes);
        self.fair.take_if(|fair| fair.messages() == 0);
        item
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
        std::iter::from_fn(|| self.pop(usize::MAX)).collect()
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
