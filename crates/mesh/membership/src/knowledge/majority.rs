//! Whether this node is cut off from half of its realm.
//!
//! Waiting never ends that state, because a partition may last for any time. A lost member stops counting when most of
//! the realm has answered since its failure, because this node then belongs to the larger side.

use std::time::{Duration, Instant};

use super::facts::{Knowledge, Verdict};
use super::member::KeyStorage;

/// In a large realm, each member answers only its neighbours, and these tell all others within seconds if it does not.
/// So if none of the members has failed for this long, and this node still hears its neighbours, all have answered.
const NEIGHBOURS_TIME: Duration = Duration::from_secs(30);

/// What the failure detector sees now.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probes {
    /// The members that have not answered this node's own probes, and are not declared failed yet.
    pub silent: usize,
    /// Whether this node probes only its four neighbours.
    pub is_large: bool,
}

impl Knowledge {
    /// Draws the conclusions from the facts so far. Call it after members have come or gone, and about twice a second.
    /// Returns whether a conclusion has changed.
    pub fn review(&mut self, probes: Probes, now: Instant) -> bool {
        let before = (self.verdict, self.lost.len(), self.counted_losses().count());

        self.discount_losses(probes, now);
        for (peer, _) in self.lost.iter().filter(|(_, loss)| !loss.is_missing(now)) {
            self.awaited.remove(peer);
        }
        self.lost.retain(|_, loss| loss.counts || loss.is_missing(now));

        if !self.lacks_saved_key() {
            self.up.values_mut().for_each(|contact| contact.counts = true);
        }

        let lost = self.counted_losses().count();
        let members = self.counted_members();
        let doubting = self.up.values().filter(|contact| contact.passes_doubt_on).count();
        self.verdict = Verdict {
            lacks_half: 2 * lost >= members,
            is_out_of_contact: 2 * (lost + probes.silent) >= members || (probes.is_large && probes.silent >= 3),
            has_joined_minority: doubting > 0 && 2 * doubting >= self.up.len(),
        };

        before != (self.verdict, self.lost.len(), lost)
    }

    /// Whether this node has lost contact with half of its realm, or with most of its four neighbours.
    pub const fn is_cut_off(&self) -> bool {
        self.verdict.is_out_of_contact || self.verdict.has_joined_minority
    }

    /// For retained values and lists: whether it was paused, is cut off, or would be if the unsteady members were lost.
    pub fn may_lack_values(&self, now: Instant) -> bool {
        let counts = |peer| self.up.get(peer).is_some_and(|contact| contact.counts);
        let unsteady = self.unsteady.members(now).filter(|(peer, _)| counts(peer)).count();
        self.is_cut_off()
            || self.is_rechecking
            || 2 * (self.counted_losses().count() + unsteady) >= self.counted_members()
    }

    /// Whether this node has itself lost half of its realm. Unlike [`Self::is_cut_off`], a suspicion is not enough.
    pub const fn lacks_half(&self) -> bool {
        self.verdict.lacks_half
    }

    /// Whether this node still reaches half of the nodes that were up within `period` before `event`. It may then act for
    /// a node that has failed. Unlike [`Self::lacks_half`], exactly half is enough, so that a realm of two has a failover.
    pub fn reaches_half_since(&self, event: Instant, period: Duration) -> bool {
        let lost = self.failures().filter(|(_, since)| event.saturating_duration_since(*since) < period);
        lost.count() <= self.up.len() + 1
    }

    fn discount_losses(&mut self, probes: Probes, now: Instant) {
        if self.counted_losses().next().is_none() {
            return;
        }

        // This node and so many others are more than half of the members.
        let needed = self.counted_members() / 2;
        let witnesses = || self.up.values().filter(|contact| contact.counts);
        let mut answers: Vec<Instant> = witnesses().filter_map(|contact| contact.heard).collect();
        answers.sort_unstable_by(|a, b| b.cmp(a));

        let answered_since = answers.get(needed - 1).copied();
        let can_rely_on_neighbours = probes.is_large && probes.silent == 0 && witnesses().count() >= needed;
        let last_answer = answers.first().copied().filter(|_| can_rely_on_neighbours);
        let neighbours_time = NEIGHBOURS_TIME * self.requests.slowness.max(1);

        // The members of a realm of embedded nodes seldom have saved keys, and such a node often moves out of range.
        let keeps_unsaved = self.is_embedded && self.up.is_empty();

        for loss in self.lost.values_mut() {
            let is_witnessed = answered_since.is_some_and(|at| loss.since < at)
                || last_answer.is_some_and(|at| loss.last_failure + neighbours_time < at);
            let has_expired =
                loss.traits.key == KeyStorage::Unsaved && !keeps_unsaved && loss.since + self.missing_time <= now;
            loss.counts &= !is_witnessed && !has_expired;
        }
    }

    /// With this node.
    fn counted_members(&self) -> usize {
        1 + self.up.values().filter(|contact| contact.counts).count() + self.counted_losses().count()
    }
}
