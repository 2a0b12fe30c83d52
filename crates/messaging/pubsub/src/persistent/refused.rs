//! The topics whose newest value is on other nodes only, because this node had no room for it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use sinew_topic::Pattern;
use sinew_wire::retained::Stamp;

use crate::retained::value::Value;

/// Beyond this many topics, any topic counts as refused until the node restarts, as it must for a higher limit.
const MAX_TOPICS: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct RefusedCopies {
    /// Spares the updates of a node that has never been full the lock.
    has_any: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The stamp of each refused value.
    topics: BTreeMap<Box<str>, Stamp>,
    has_overflowed: bool,
}

impl RefusedCopies {
    /// Returns whether the topic is new.
    pub(super) fn add(&self, value: &Value) -> bool {
        self.has_any.store(true, Relaxed);
        let mut state = self.state.lock();
        let refused = value.stamp();

        if let Some(known) = state.topics.get_mut(value.topic()) {
            *known = refused.max(*known);
            return false;
        }
        if state.topics.len() >= MAX_TOPICS {
            return !std::mem::replace(&mut state.has_overflowed, true);
        }
        state.topics.insert(value.topic().into(), refused);
        true
    }

    /// Takes a value or a deletion that was stored. Returns whether it has made up for a refused one.
    pub(super) fn remove(&self, value: &Value) -> bool {
        if !self.has_any.load(Relaxed) {
            return false;
        }

        let mut state = self.state.lock();
        let is_newer = state.topics.get(value.topic()).is_some_and(|stamp| *stamp <= value.stamp());
        is_newer && state.topics.remove(value.topic()).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.topics.is_empty() && !state.has_overflowed
    }

    /// Whether a view of this pattern may lack a value, or have an old one.
    pub(crate) fn concern(&self, pattern: &Pattern) -> bool {
        if !self.has_any.load(Relaxed) {
            return false;
        }

        let (state, prefix) = (self.state.lock(), pattern.literal_prefix());
        let topics = state.topics.range::<str, _>((Bound::Included(prefix), Bound::Unbounded)).map(|(topic, _)| topic);
        state.has_overflowed || topics.take_while(|topic| topic.starts_with(prefix)).any(|topic| pattern.matches(topic))
    }
}
