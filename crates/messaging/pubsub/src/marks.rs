//! Tells other nodes what all subscriptions to a pattern have in common.
//!
//! A *mark* is a [`Fact`] that is announced beside its pattern.

use std::collections::BTreeSet;

use sinew_topic::Pattern;

use crate::facts::Fact;
use crate::reach::NodeInterest;

/// Marks count against the limits on announced patterns, so a fleet of devices must not get one each. Beyond this
/// many, the longest patterns have none, and other nodes assume nothing of their subscribers.
const MAX_MARKS: usize = 4_096;

type Announcement = (Pattern, Option<NodeInterest>);

/// The patterns that this node has marked with one fact, shortest first.
#[derive(Debug, Default)]
pub(crate) struct Marks(BTreeSet<(usize, Pattern)>);

impl Marks {
    pub(crate) fn add(&mut self, fact: Fact, pattern: &Pattern, out: &mut Vec<Announcement>) {
        if !self.0.contains(&(pattern.as_str().len(), pattern.clone())) {
            self.set(fact, pattern, NodeInterest { direct: 1, ..NodeInterest::default() }, out);
        }
    }

    /// Adds or changes a mark that has a value. An empty value removes it.
    pub(crate) fn set(&mut self, fact: Fact, pattern: &Pattern, value: NodeInterest, out: &mut Vec<Announcement>) {
        if value.is_empty() {
            return self.remove(fact, pattern, out);
        }

        let key = (pattern.as_str().len(), pattern.clone());
        if self.0.len() >= MAX_MARKS && !self.0.contains(&key) {
            let Some((_, longest)) = self.0.last().filter(|longest| longest.0 > key.0).cloned() else { return };
            self.remove(fact, &longest, out);
        }

        self.0.insert(key);
        out.extend(fact.name(pattern).map(|name| (name, Some(value))));
    }

    pub(crate) fn remove(&mut self, fact: Fact, pattern: &Pattern, out: &mut Vec<Announcement>) {
        if self.0.remove(&(pattern.as_str().len(), pattern.clone())) {
            out.extend(fact.name(pattern).map(|name| (name, None)));
        }
    }
}

#[test]
fn a_wide_pattern_takes_the_mark_of_a_device() {
    let mut marks = Marks::default();
    let mut out = Vec::new();
    for device in 0..2 * MAX_MARKS {
        marks.add(Fact::Watched, &Pattern::parse(&format!("devices.{device:05}")).unwrap(), &mut out);
    }
    assert_eq!(std::mem::take(&mut out).len(), MAX_MARKS);

    marks.add(Fact::Watched, &Pattern::parse("devices.>").unwrap(), &mut out);
    let changes: Vec<_> = out.iter().map(|(name, interest)| (name.as_str(), interest.is_some())).collect();
    assert_eq!(changes, [("$watched.devices.04095", false), ("$watched.devices.>", true)]);
}
