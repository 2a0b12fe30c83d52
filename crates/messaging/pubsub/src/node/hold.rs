//! What another node's hold on a publisher stops.

use std::time::Instant;

use sinew_core::Batch;
use sinew_topic::Pattern;

use crate::node_queue::Forwarded;
use crate::subscriber::Waiters;

/// A publisher that the other node has put on hold.
#[derive(Debug, Default)]
pub(super) struct OnHold {
    /// The block timeout has passed: the runs that it stops are dropped until it is released.
    pub(super) lagging: bool,
    /// When the node last repeated the hold.
    pub(super) renewed: Option<Instant>,
    /// Woken on release, and when the patterns change.
    pub(super) waiters: Waiters,
    /// The patterns whose subscribers are behind. Empty if all runs wait there.
    patterns: Vec<Pattern>,
    /// Set while the publisher is paused on the patterns: the bytes on them that may still pass.
    allowance: Option<isize>,
}

impl OnHold {
    /// Returns whether they are new. If so, the hold stops everything until it is passed on again.
    pub(super) fn set_patterns(&mut self, patterns: Vec<Pattern>) -> bool {
        let are_new = self.patterns != patterns;
        if are_new {
            (self.patterns, self.allowance) = (patterns, None);
        }
        are_new
    }

    /// Notes that the publisher is paused. Returns `false` if it was already, or if the hold names no patterns.
    pub(super) fn pass_on(&mut self, allowance: usize) -> bool {
        let is_due = self.allowance.is_none() && !self.patterns.is_empty();
        if is_due {
            self.allowance = Some(allowance.try_into().unwrap_or(isize::MAX));
        }
        is_due
    }

    pub(super) fn patterns(&self) -> &[Pattern] {
        &self.patterns
    }

    /// What a paused publisher had sent before its pause has to pass, or its other runs would overtake that on their way
    /// to the node's other subscribers. A share of a queue group has no other recipient, and may go to another member.
    pub(super) fn stops(&self, item: &Forwarded) -> bool {
        let Some(allowance) = self.allowance else { return true };
        self.matches(item) && (allowance < 0 || !item.to.groups.as_groups().is_empty())
    }

    pub(super) fn count(&mut self, item: &Forwarded) {
        self.allowance = self.allowance.map(|allowance| allowance.saturating_sub_unsigned(self.cost(item)));
    }

    /// Takes back the count of a part that has found no room.
    pub(super) fn uncount(&mut self, item: &Forwarded) {
        self.allowance = self.allowance.map(|allowance| allowance.saturating_add_unsigned(self.cost(item)));
    }

    fn cost(&self, item: &Forwarded) -> usize {
        if self.matches(item) { item.slice.bytes() } else { 0 }
    }

    /// All topics of a mixed run match the same patterns.
    fn matches(&self, item: &Forwarded) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(item.slice.first_topic()))
    }
}
