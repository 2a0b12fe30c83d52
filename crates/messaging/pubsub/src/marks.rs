//! Tells other nodes what all subscriptions to a pattern have in common.
//!
//! The announcement of a pattern has no room for that, so a mark such as `$watched.PATTERN` is announced beside it.

use std::collections::BTreeSet;

use sinew_topic::Pattern;

use crate::reach::NodeInterest;

/// The pattern has only *watchers*: subscribers that answer no request.
pub(crate) const WATCHED: &str = "$watched.";

/// All direct subscriptions to the pattern have the policy `latest`.
pub(crate) const LATEST: &str = "$latest.";

/// Marks count against the limits on announced patterns, so a fleet of devices must not get one each. Beyond this
/// many, the longest patterns have none, and other nodes assume nothing of their subscribers.
const MAX_MARKS: usize = 4_096;

type Announcement = (Pattern, Option<NodeInterest>);

/// The name under which a pattern's mark is announced, if that is not too long.
pub(crate) fn mark_of(prefix: &str, pattern: &Pattern) -> Option<Pattern> {
    Pattern::parse(&format!("{prefix}{pattern}")).ok()
}

/// The marked pattern, if this is the name of a mark.
pub(crate) fn marked_by(prefix: &str, announced: &Pattern) -> Option<Pattern> {
    Pattern::parse(announced.as_str().strip_prefix(prefix)?).ok()
}

/// The patterns that this node has marked with one prefix, shortest first.
#[derive(Debug, Default)]
pub(crate) struct Marks(BTreeSet<(usize, Pattern)>);

impl Marks {
    pub(crate) fn add(&mut self, prefix: &str, pattern: &Pattern, out: &mut Vec<Announcement>) {
        let key = (pattern.as_str().len(), pattern.clone());
        if self.0.contains(&key) {
            return;
        }

        if self.0.len() >= MAX_MARKS {
            let Some((_, longest)) = self.0.last().filter(|longest| longest.0 > key.0).cloned() else { return };
            self.remove(prefix, &longest, out);
        }

        self.0.insert(key);
        out.extend(
            mark_of(prefix, pattern).map(|name| (name, Some(NodeInterest { direct: 1, ..NodeInterest::default() }))),
        );
    }

    pub(crate) fn remove(&mut self, prefix: &str, pattern: &Pattern, out: &mut Vec<Announcement>) {
        if self.0.remove(&(pattern.as_str().len(), pattern.clone())) {
            out.extend(mark_of(prefix, pattern).map(|name| (name, None)));
        }
    }
}

#[test]
fn a_wide_pattern_takes_the_mark_of_a_device() {
    let mut marks = Marks::default();
    let mut out = Vec::new();
    for device in 0..2 * MAX_MARKS {
        marks.add(WATCHED, &Pattern::parse(&format!("devices.{device:05}")).unwrap(), &mut out);
    }
    assert_eq!(std::mem::take(&mut out).len(), MAX_MARKS);

    marks.add(WATCHED, &Pattern::parse("devices.>").unwrap(), &mut out);
    let changes: Vec<_> = out.iter().map(|(name, interest)| (name.as_str(), interest.is_some())).collect();
    assert_eq!(changes, [("$watched.devices.04095", false), ("$watched.devices.>", true)]);
}
