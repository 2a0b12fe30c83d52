//! The live messages that wait for a slow or broken link.
//!
//! They leave in their order while the link keeps up. Once it does not, the topics take turns, and the largest one loses
//! its oldest messages. So a flood on one topic neither delays nor displaces the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::{Duration, Instant};

use sinew_topic::Topic;

/// Topics take turns while the oldest message has waited this long.
const LATE: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Waiting<T> {
    item: T,
    serial: u64,
    bytes: usize,
    since: Instant,
}

/// Its owner bounds it, by [`Backlog::evict`].
#[derive(Debug)]
pub struct Backlog<T> {
    topics: BTreeMap<Topic, (usize, VecDeque<Waiting<T>>)>,
    /// Each topic by the serial of its oldest item.
    by_age: BTreeMap<u64, (Topic, Instant)>,
    by_size: BTreeSet<(usize, Topic)>,
    last_turn: Option<Topic>,
    last_serial: u64,
    bytes: usize,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        let (topics, by_age, by_size, last_turn, last_serial, bytes) = Default::default();
        Self { topics, by_age, by_size, last_turn, last_serial, bytes }
    }
}

impl<T> Backlog<T> {
    /// The size of all items.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Adds an item.
    pub fn push(&mut self, topic: Topic, item: T, bytes: usize, now: Instant) {
        self.last_serial += 1;
        let (size, items) = self.topics.entry(topic.clone()).or_default();
        if items.is_empty() {
            self.by_age.insert(self.last_serial, (topic.clone(), now));
        }
        items.push_back(Waiting { item, serial: self.last_serial, bytes, since: now });
        self.by_size.remove(&(*size, topic.clone()));
        (*size, self.bytes) = (*size + bytes, self.bytes + bytes);
        self.by_size.insert((*size, topic));
    }

    /// Takes the next item to send.
    pub fn pop(&mut self, now: Instant) -> Option<T> {
        let (oldest, since) = self.by_age.values().next()?;
        let mut topic = oldest.clone();
        if *since + LATE <= now {
            let after = self.last_turn.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut turns = self.topics.range::<Topic, _>((after, Bound::Unbounded)).chain(&self.topics);
            topic = turns.next()?.0.clone();
            self.last_turn = Some(topic.clone());
        }
        self.take(topic)
    }

    /// Takes the item that is best dropped.
    pub fn evict(&mut self) -> Option<T> {
        self.take(self.by_size.last()?.1.clone())
    }

    fn take(&mut self, topic: Topic) -> Option<T> {
        let (size, items) = self.topics.get_mut(&topic)?;
        let Waiting { item, serial, bytes, .. } = items.pop_front()?;
        self.by_age.remove(&serial);
        self.by_size.remove(&(*size, topic.clone()));
        (*size, self.bytes) = (*size - bytes, self.bytes - bytes);
        if let Some(next) = items.front() {
            self.by_age.insert(next.serial, (topic.clone(), next.since));
            self.by_size.insert((*size, topic));
        } else {
            self.topics.remove(&topic);
        }
        Some(item)
    }
}
