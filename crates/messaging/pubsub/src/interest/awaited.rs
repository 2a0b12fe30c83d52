//! The [roamers](super::roamers) whose node has restarted or drained. Reports count them until they are back on any node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_topic::Pattern;

use crate::interest::roamers::{MANY, group_in, is_group};
use crate::reach::NodeInterest;

/// A roamer that is not back after this time is taken to have ended.
const PATIENCE: Duration = Duration::from_secs(30);

/// Stands for this node among the numbers of the others.
pub(crate) const HERE: u64 = u64::MAX;

/// It has at most the names that the marks of the last 30 s have had.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    /// Lets a report do without the lock.
    has_any: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The marks of each node, by its number.
    marks: HashMap<u64, HashMap<Pattern, NodeInterest>>,
    /// Until when each roamer counts.
    awaited: HashMap<Pattern, HashMap<Arc<str>, Instant>>,
}

fn is_present(mark: &NodeInterest, name: &str) -> Option<bool> {
    mark.groups.iter().find(|(other, _)| **other == *name).map(|(_, members)| *members > 0)
}

impl State {
    /// Awaits a roamer, unless it has been faster than the news of its node.
    fn expect(&mut self, pattern: &Pattern, name: &Arc<str>, now: Instant) {
        let mut marks = self.marks.values().filter_map(|marks| marks.get(pattern));
        if **name == *MANY || !marks.any(|mark| is_present(mark, name) == Some(true)) {
            self.awaited.entry(pattern.clone()).or_default().insert(Arc::clone(name), now + PATIENCE);
        }
    }
}

impl Awaited {
    /// Takes a node's mark of a pattern.
    pub(crate) fn set_mark(&self, node: u64, pattern: &Pattern, mark: Option<&NodeInterest>) {
        self.change(|state, now| {
            let marks = state.marks.entry(node).or_default();
            let Some(mark) = mark else { return drop(marks.remove(pattern)) };
            let before = marks.insert(pattern.clone(), mark.clone()).unwrap_or_default();

            for (name, members) in &mark.groups {
                if *members == 0 && is_present(&before, name) != Some(false) {
                    state.expect(pattern, name, now);
                } else if *members > 0
                    && **name != *MANY
                    && let Some(awaited) = state.awaited.get_mut(pattern)
                {
                    awaited.remove(name);
                }
            }
        });
    }

    /// Awaits the roamers of a node whose run has ended.
    pub(crate) fn expect_all(&self, node: u64) {
        self.change(|state, now| {
            prune(state, now);
            for (pattern, mark) in state.marks.remove(&node).unwrap_or_default() {
                let present = mark.groups.iter().filter(|(_, members)| *members > 0);
                present.for_each(|(name, _)| state.expect(&pattern, name, now));
            }
        });
    }

    pub(crate) fn forget(&self, node: u64) {
        self.state.lock().marks.remove(&node);
    }

    /// How many deliveries of a message on this topic are in doubt. A queue group needs only one member, so those of
    /// `groups` do not count.
    #[inline]
    pub(crate) fn count<'a>(&self, topic: &str, groups: impl Iterator<Item = &'a str> + Clone) -> usize {
        if !self.has_any.load(Ordering::Relaxed) || sinew_topic::is_internal(topic) || sinew_topic::is_inbox(topic) {
            return 0;
        }

        self.change(|state, now| {
            prune(state, now);

            let names =
                state.awaited.iter().filter(|(pattern, _)| pattern.matches(topic)).flat_map(|(_, all)| all.keys());
            let mut counted = HashSet::new();
            let is_in_doubt = |name: &&Arc<str>| {
                group_in(name)
                    .is_none_or(|tag| !groups.clone().any(|group| is_group(tag, group)) && counted.insert(tag))
            };
            names.filter(is_in_doubt).count()
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state, clock::now());
        self.has_any.store(!state.awaited.is_empty(), Ordering::Relaxed);
        result
    }
}

fn prune(state: &mut State, now: Instant) {
    state.awaited.retain(|_, names| {
        names.retain(|_, until| now < *until);
        !names.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interest::roamers::Roamers;

    fn mark(clients: std::ops::Range<u64>, group: Option<&str>) -> NodeInterest {
        let mut roamers = Roamers::default();
        clients.for_each(|client| roamers.add(client, group));
        roamers.take_change().unwrap()
    }

    #[test]
    fn only_the_roamer_itself_or_a_member_of_its_group_ends_the_doubt() {
        let (awaited, pattern) = (Awaited::default(), Pattern::parse("a.*").unwrap());
        let count = |groups: &[&str]| awaited.count("a.b", groups.iter().copied());
        awaited.set_mark(1, &pattern, Some(&mark(0..3, None)));
        awaited.set_mark(2, &pattern, Some(&mark(2..4, None)));
        awaited.set_mark(3, &pattern, Some(&mark(7..9, Some("workers"))));
        assert_eq!(count(&[]), 0);

        awaited.expect_all(1);
        assert_eq!((count(&[]), awaited.count("b.b", std::iter::empty())), (2, 0));
        awaited.set_mark(2, &pattern, Some(&mark(1..6, None)));
        assert_eq!(count(&[]), 1);

        awaited.expect_all(3);
        assert_eq!([count(&["others"]), count(&["workers"]), count(&["$share/workers/a/+"])], [2, 1, 1]);
    }

    #[test]
    fn roamers_without_names_count_although_others_have_come() {
        let (awaited, pattern) = (Awaited::default(), Pattern::parse("a").unwrap());
        awaited.set_mark(1, &pattern, Some(&mark(0..100, None)));
        awaited.expect_all(1);
        awaited.set_mark(2, &pattern, Some(&mark(100..200, None)));
        assert_eq!(awaited.count("a", std::iter::empty()), 1);
    }
}
