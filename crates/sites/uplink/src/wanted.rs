//! What one end asks the other to send: the subscriptions of its realm, narrowed to its filters.
//!
//! The other end may send too much, but never too little.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::Interval;
use sinew_topic::{Pattern, overlaps};

use crate::filter::{Filters, common};

/// A pattern, and the queue group that wants it. With `None`, subscriptions outside of groups do.
pub type Want = (Pattern, Option<Arc<str>>);

/// The most wants that an end has at a time.
pub const MAX_WANTS: usize = 32_768;

/// With more patterns under one filter, the filter's own pattern replaces them.
const MAX_NARROW: usize = 256;

/// With this many wants, the patterns under any further filter are replaced as well.
const MAX_DIRECT: usize = 16_384;

/// Further queue groups get nothing from the other realm.
const MAX_GROUPS: usize = 8_192;

/// A pattern stays wanted for this long after its last subscription, since programs that restart want it again.
const LINGER: Duration = Duration::from_secs(60);

/// Further patterns are withdrawn at once.
const MAX_LINGERING: usize = 1_024;

/// The realm's subscriptions that overlap one filter.
#[derive(Debug)]
struct Under {
    filter: Pattern,
    direct: BTreeMap<Pattern, Interval>,
    groups: BTreeMap<Pattern, Vec<Arc<str>>>,
}

/// How the subscribers behind a want listen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Manner {
    every: Interval,
    is_watched: bool,
}

impl Manner {
    fn add_to(self, want: Want, all: &mut BTreeMap<Want, Self>) {
        let known = all.entry(want).or_insert(self);
        known.every = known.every.min(self.every);
        known.is_watched &= self.is_watched;
    }
}

/// The limits on the realm's subscriptions bound this table.
#[derive(Debug)]
pub struct Wanted {
    under: Vec<Under>,
    /// What the other end has been told, with the time at which a lingering want ends.
    told: BTreeMap<Want, (Manner, Option<Instant>)>,
    /// The subscribed patterns that have only watchers.
    watched: BTreeSet<Pattern>,
    is_changed: bool,
    due: Option<Instant>,
    /// The queue groups that were left out.
    pub excess: usize,
}

impl Wanted {
    /// Nothing is wanted at first.
    pub fn new(filters: &Filters) -> Self {
        let under = filters.iter().map(|filter| filter.pattern.clone());
        let under = under.map(|filter| Under { filter, direct: BTreeMap::new(), groups: BTreeMap::new() }).collect();
        Self { under, told: BTreeMap::new(), watched: BTreeSet::new(), is_changed: false, due: None, excess: 0 }
    }

    /// Replaces the filters. The caller must then [set](Self::set) all subscriptions again.
    pub fn set_filters(&mut self, filters: &Filters) {
        (self.under, self.is_changed) = (Self::new(filters).under, true);
        self.watched.clear();
    }

    /// Whether the subscriptions to a pattern matter.
    pub fn concerns(&self, pattern: &Pattern) -> bool {
        self.under.iter().any(|under| overlaps(&under.filter, pattern))
    }

    /// Sets the shortest interval of the direct subscriptions to a pattern, and its queue groups.
    ///
    /// The caller must leave out the subscriptions that stand for the other end, or a want would never end.
    pub fn set(&mut self, pattern: &Pattern, direct: Option<Interval>, groups: &[Arc<str>]) {
        for under in self.under.iter_mut().filter(|under| overlaps(&under.filter, pattern)) {
            let before = match direct {
                Some(every) => under.direct.insert(pattern.clone(), every),
                None => under.direct.remove(pattern),
            };
            let groups_before = match groups {
                [] => under.groups.remove(pattern),
                _ => under.groups.insert(pattern.clone(), groups.to_vec()),
            };
            self.is_changed |= before != direct || groups_before.unwrap_or_default() != groups;
        }
    }

    /// Sets whether a pattern has subscribers, none of which answers a request.
    pub fn set_watched(&mut self, pattern: &Pattern, is_watched: bool) {
        self.is_changed |= if is_watched { self.watched.insert(pattern.clone()) } else { self.watched.remove(pattern) };
    }

    /// Whether a want that was [taken](Self::take) stands only for watchers.
    pub fn is_watched(&self, want: &Want) -> bool {
        self.told.get(want).is_some_and(|(manner, _)| manner.is_watched)
    }

    /// Whether a subscription has changed since the last [`Wanted::take`].
    pub const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// All that the other end has been told, in the form of [`Wanted::take`].
    pub fn told(&self) -> Vec<(Want, Option<Interval>)> {
        self.told.iter().map(|(want, (manner, _))| (want.clone(), Some(manner.every))).collect()
    }

    /// When a lingering want ends.
    pub const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// The changes to tell the other end, with `None` for a want that ends. Those come last, so that a wide pattern ends
    /// only after the narrow ones that replace it have begun.
    pub fn take(&mut self, now: Instant) -> Vec<(Want, Option<Interval>)> {
        if !std::mem::take(&mut self.is_changed) && self.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        let (wanted, mut changes, mut lingering) = (self.current(), Vec::new(), 0);
        for (want, &manner) in &wanted {
            if self.told.insert(want.clone(), (manner, None)).is_none_or(|(before, _)| before != manner) {
                changes.push((want.clone(), Some(manner.every)));
            }
        }
        self.told.retain(|want, (_, until)| {
            // A job for a group without members would be lost, so groups don't linger.
            let stays = wanted.contains_key(want) || {
                lingering += 1;
                want.1.is_none() && lingering <= MAX_LINGERING && *until.get_or_insert(now + LINGER) > now
            };
            changes.extend((!stays).then(|| (want.clone(), None)));
            stays
        });
        self.due = self.told.values().filter_map(|(_, until)| *until).min();
        changes
    }

    fn current(&mut self) -> BTreeMap<Want, Manner> {
        let mut wanted = BTreeMap::new();
        for Under { filter, direct, .. } in &self.under {
            if direct.len() > MAX_NARROW || (wanted.len() >= MAX_DIRECT && !direct.is_empty()) {
                let is_watched = direct.keys().all(|pattern| self.watched.contains(pattern));
                Manner { every: Interval::ZERO, is_watched }.add_to((filter.clone(), None), &mut wanted);
                continue;
            }

            for (pattern, &every) in direct {
                let Some(narrow) = common(filter, pattern) else { continue };
                Manner { every, is_watched: self.watched.contains(pattern) }.add_to((narrow, None), &mut wanted);
            }
        }

        let mut groups = self.under.iter().flat_map(|Under { filter, groups, .. }| {
            let members = groups.iter().flat_map(|(pattern, names)| names.iter().map(move |name| (pattern, name)));
            members.filter_map(move |(pattern, name)| Some((pattern, (common(filter, pattern)?, Some(name.clone())))))
        });
        for (pattern, want) in groups.by_ref().take(MAX_GROUPS) {
            Manner { every: Interval::ZERO, is_watched: self.watched.contains(pattern) }.add_to(want, &mut wanted);
        }
        self.excess = groups.count();
        wanted
    }

    /// The subscribed patterns that a want stands for, each with whether it wants exactly the same messages.
    pub fn behind(&self, (wanted, group): &Want) -> BTreeMap<Pattern, bool> {
        let mut found = BTreeMap::new();
        for Under { filter, direct, groups } in &self.under {
            let is_wide = group.is_none() && filter == wanted && direct.len() > MAX_NARROW;
            let members = groups.iter().filter(|(_, names)| group.as_ref().is_some_and(|name| names.contains(name)));
            for pattern in direct.keys().filter(|_| group.is_none()).chain(members.map(|(pattern, _)| pattern)) {
                let is_exact = common(filter, pattern).as_ref() == Some(wanted);
                if is_exact || is_wide {
                    *found.entry(pattern.clone()).or_default() |= is_exact;
                }
            }
        }
        found
    }

    /// All subscribed patterns outside of queue groups.
    pub fn patterns(&self) -> BTreeSet<Pattern> {
        self.under.iter().flat_map(|under| under.direct.keys()).cloned().collect()
    }
}
