//! Decides which [comparisons](Comparison) run, and which neighbour sends the values.
//!
//! This node cannot tell a slow neighbour from a slow link of its own. So it tries further neighbours while an answer is
//! late, but only one of them is the *supplier*, and the others wait unless they are much faster. The timers here only
//! decide who is asked. None of them ends a comparison.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;

use super::comparison::{Asker, Comparison, Newer};
use super::wanted::Wanted;
use crate::persistent::digest::Sums;

/// How long this node waits, for each neighbour that owes it an answer, before it begins a further comparison.
pub(super) const HEAD_START: Duration = Duration::from_millis(500);

/// How often one of the waiting neighbours gets a turn, because it may have become faster than the supplier.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// A comparison that has not begun.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offered {
    pub(super) by: PeerId,
    /// `None` if this node has asked for the repair itself.
    pub(super) sum: Option<u64>,
    pub(super) with_recent: bool,
}

#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// Both have at most one entry for each member, and the oldest first.
    offered: VecDeque<Offered>,
    running: Vec<Comparison>,
    last_number: u64,
    retry_at: Option<Instant>,
}

impl Comparisons {
    pub(super) fn add(&mut self, new: Offered) {
        // The running comparison may have passed the updates that this one is meant to find.
        self.running.retain(|old| !new.with_recent || old.remote.node() != new.by);
        match self.offered.iter_mut().find(|old| old.by == new.by) {
            Some(old) => *old = Offered { with_recent: old.with_recent || new.with_recent, ..new },
            None => self.offered.push_back(new),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.offered.is_empty() && self.running.is_empty()
    }

    /// The values that this node knows it lacks: at most one page for each neighbour.
    pub(super) fn len(&self) -> usize {
        self.running.iter().map(Comparison::len).sum()
    }

    /// Whether a comparison of all values is running or waiting.
    pub(super) fn covers(&self, peer: PeerId) -> bool {
        self.offered.iter().any(|offered| offered.by == peer && offered.with_recent)
            || self.running.iter().any(|running| running.remote.node() == peer && running.with_recent)
    }

    pub(super) fn has_supplier(&self) -> bool {
        self.running.iter().any(Comparison::is_supplying)
    }

    pub(super) fn with(&mut self, peer: PeerId) -> Option<&mut Comparison> {
        self.running.iter_mut().find(|running| running.remote.node() == peer)
    }

    /// Removes the running comparisons for which `keep` returns `false`.
    pub(super) fn retain(&mut self, keep: impl FnMut(&mut Comparison) -> bool) {
        self.running.retain_mut(keep);
    }

    /// The offer to accept now, if any.
    pub(super) fn next_offer(&mut self, now: Instant) -> Option<Offered> {
        let busy = || self.running.iter().filter(|running| !running.is_idle());
        if busy().any(|running| now < running.begun + HEAD_START * busy().count() as u32) {
            return None;
        }

        let is_free = |offered: &Offered| self.running.iter().all(|running| running.remote.node() != offered.by);
        let index = self.offered.iter().position(is_free)?;
        self.offered.remove(index)
    }

    pub(super) fn begin(&mut self, comparison: Comparison) {
        self.running.push(comparison);
    }

    /// The notes to send now. `updates` has the values that this node has asked for outside of comparisons.
    pub(super) fn requests(
        &mut self,
        sums: &Sums,
        lacks: &impl Fn(&Topic, Stamp) -> bool,
        updates: &Wanted,
        now: Instant,
    ) -> Vec<(PeerId, BytesMut)> {
        let retried = self.next_retry(now);
        let mut requests = Vec::new();
        for index in 0..self.running.len() {
            let supplier = self.supplier(now);
            let mut comparison = self.running.remove(index);
            let pace = comparison.pace(now);
            let may_ask = supplier.is_none_or(|(supplier, to_beat)| supplier == index || outruns(pace, to_beat))
                || comparison.is_untried()
                || retried == Some(index);

            let mut asker = Asker { sums, last_number: &mut self.last_number, notes: BytesMut::new(), now };
            if !comparison.is_idle() {
                comparison.insist(&mut asker);
            } else if may_ask {
                let is_expected = |value: &Newer| {
                    updates.includes(&value.topic, value.stamp) || is_left_to(&self.running, value, pace, now)
                };
                comparison.take_turn(lacks, is_expected, &mut asker);
            }

            if !asker.notes.is_empty() {
                requests.push((comparison.remote.node(), asker.notes));
            }
            self.running.insert(index, comparison);
        }
        requests
    }

    /// Its index and its pace.
    fn supplier(&self, now: Instant) -> Option<(usize, usize)> {
        let supplying = self.running.iter().enumerate().filter(|(_, running)| running.is_supplying());
        let paces = supplying.map(|(index, running)| (index, running.pace(now)));
        paces.reduce(|older, newer| if outruns(newer.1, older.1) { newer } else { older })
    }

    /// The index of the comparison that has waited longest, if it is time for a retry.
    fn next_retry(&mut self, now: Instant) -> Option<usize> {
        if self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        self.retry_at = Some(now + RETRY_EVERY);

        let waiting = self.running.iter().enumerate().filter(|(_, running)| running.is_idle());
        waiting.min_by_key(|(_, running)| running.asked).map(|(index, _)| index)
    }
}

const fn outruns(pace: usize, other: usize) -> bool {
    pace > 2 * other
}

/// Whether a neighbour with this pace leaves a value to the `others` that were asked for it. It stands in for one that is
/// silent, but not for two, because a large value keeps every neighbour silent if this node's own link is thin.
fn is_left_to(others: &[Comparison], value: &Newer, pace: usize, now: Instant) -> bool {
    let mut asked = others.iter().filter(|other| other.wants(value) && !outruns(pace, other.pace(now)));
    asked.next().is_some_and(|first| !first.is_silent() || asked.next().is_some())
}
