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
    /// Woken on release, on credit, and when the patterns change.
    pub(super) waiters: Waiters,
    /// The patterns whose subscribers are behind. Empty if all runs wait there.
    patterns: Vec<HeldPattern>,
    /// Set while the publisher is paused on the patterns: the bytes on each that may pass without credit.
    allowance: Option<usize>,
}

#[derive(Debug)]
struct HeldPattern {
    pattern: Pattern,
    /// The node's credit, less the bytes that have passed the hold.
    balance: isize,
    /// The credit that the paused publisher has not been given yet.
    ungranted: usize,
}

impl OnHold {
    /// Returns whether they are new. If so, the hold stops all runs on them until it is passed on again.
    pub(super) fn set_patterns(&mut self, patterns: Vec<Pattern>) -> bool {
        let are_new = !self.patterns().eq(&patterns);
        if are_new {
            let held = |pattern| HeldPattern { pattern, balance: 0, ungranted: 0 };
            (self.patterns, self.allowance) = (patterns.into_iter().map(held).collect(), None);
        }
        are_new
    }

    /// Notes that the publisher is paused. Returns `false` if it was already, or if the hold names no patterns.
    pub(super) fn pass_on(&mut self, allowance: usize) -> bool {
        let is_due = self.allowance.is_none() && !self.patterns.is_empty();
        if is_due {
            self.allowance = Some(allowance);
            // Until now, the publisher's runs have used the credit directly.
            self.patterns.iter_mut().for_each(|held| held.ungranted = held.balance.try_into().unwrap_or(0));
        }
        is_due
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.patterns.iter().map(|held| &held.pattern)
    }

    pub(super) fn add_credit(&mut self, pattern: &str, bytes: usize) {
        for held in self.patterns.iter_mut().filter(|held| held.pattern.as_str() == pattern) {
            held.balance = held.balance.saturating_add_unsigned(bytes);
            held.ungranted = held.ungranted.saturating_add(bytes);
        }
    }

    /// The credit that the publisher may be given on a pattern, if the hold names that pattern.
    pub(super) fn ungranted(&mut self, pattern: &Pattern) -> Option<&mut usize> {
        self.patterns.iter_mut().find(|held| held.pattern == *pattern).map(|held| &mut held.ungranted)
    }

    /// What a paused publisher had sent before its pause has to pass, or its other runs would overtake that on their way
    /// to the node's other subscribers. A share of a queue group has no other recipient, and may go to another member.
    pub(super) fn stops(&self, item: &Forwarded) -> bool {
        let allowance = self.allowance.filter(|_| item.to.groups.as_groups().is_empty()).unwrap_or(0);
        let is_spent = |held: &HeldPattern| held.balance.saturating_add_unsigned(allowance) <= 0;
        self.patterns.is_empty() || self.patterns.iter().any(|held| held.matches(item) && is_spent(held))
    }

    pub(super) fn count(&mut self, item: &Forwarded) {
        self.change_balance(item, isize::saturating_sub_unsigned);
    }

    /// Takes back the count of a part that has found no room.
    pub(super) fn uncount(&mut self, item: &Forwarded) {
        self.change_balance(item, isize::saturating_add_unsigned);
    }

    fn change_balance(&mut self, item: &Forwarded, change: fn(isize, usize) -> isize) {
        for held in self.patterns.iter_mut().filter(|held| held.matches(item)) {
            held.balance = change(held.balance, item.bytes());
        }
    }
}

impl HeldPattern {
    /// All topics of a mixed run match the same patterns.
    fn matches(&self, item: &Forwarded) -> bool {
        self.pattern.matches(item.slice.first_topic())
    }
}
