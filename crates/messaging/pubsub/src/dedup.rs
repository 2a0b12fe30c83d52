//! De-duplication by message id.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use hashbrown::{DefaultHashBuilder, HashTable};

use crate::run::Slice;
use crate::shortfall::Achievement;

/// The recent message ids of each topic. At capacity the oldest id is evicted.
///
/// Ids are scoped by topic, not by publisher, so a duplicate is detected even if its publisher has a new key (a command
/// that is run again, for example).
///
/// A node forwards only ids that are new to it. If an id arrives twice from the same node, that node is sending one
/// message to different recipients. It is a duplicate only if it first came from elsewhere.
///
/// All shards share one table, so that even a single topic can use the full capacity.
#[derive(Debug)]
pub(crate) struct Dedup {
    /// The positions in `order`, each plus `forgotten`.
    seen: HashTable<u64>,
    order: VecDeque<Seen>,
    forgotten: u64,
    hasher: DefaultHashBuilder,
    capacity: usize,
    window: Duration,
}

#[derive(Debug)]
struct Seen {
    key: Box<[u8]>,
    /// With it, neither forgetting an id nor growing the table has to read the key.
    hash: u64,
    /// The number of the node that it came from.
    via: u64,
    at: Instant,
    /// `None` if the message had no report.
    achievement: Option<Achievement>,
}

/// The first attempt of a message that is a duplicate.
#[derive(Debug)]
pub(crate) struct FirstAttempt {
    /// Another node has published it, so the achievement is only about this node's subscribers.
    pub(crate) was_forwarded: bool,
    pub(crate) achievement: Option<Achievement>,
}

impl Dedup {
    /// The number of this node. Other nodes are numbered from 1.
    pub(crate) const HERE: u64 = 0;

    pub(crate) fn new(capacity: usize, window: Duration) -> Self {
        Self {
            seen: HashTable::new(),
            order: VecDeque::new(),
            forgotten: 0,
            hasher: DefaultHashBuilder::default(),
            capacity: capacity.max(1),
            window,
        }
    }

    /// Returns the parts of a run that are not duplicates, and the first attempts of the others. `via` is the number of
    /// the forwarding node, or [`Dedup::HERE`]. If it `repeats_unheard`, an id whose message has reached nobody is new.
    pub(crate) fn without_duplicates(
        &mut self,
        whole: &Slice,
        via: u64,
        repeats_unheard: bool,
        now: Instant,
    ) -> (Vec<Slice>, Vec<FirstAttempt>) {
        let achievement = whole.run().ack.as_ref().map(|ack| ack.achievement());
        let mut fresh: Vec<Slice> = Vec::new();
        let mut duplicates = Vec::new();
        for (single, entry) in whole.singles() {
            if !entry.id.is_empty()
                && let Some(first) =
                    self.insert(single.first_topic(), entry.id, (via, achievement.as_ref()), repeats_unheard, now)
            {
                duplicates.push(first);
                continue;
            }
            match fresh.last_mut().map_or(Err(single.clone()), |last| last.join(single)) {
                Ok(()) => {}
                Err(single) => fresh.push(single),
            }
        }
        (fresh, duplicates)
    }

    /// Remembers an id that is new for the topic. Otherwise it returns the first attempt.
    fn insert(
        &mut self,
        topic: &str,
        id: &[u8],
        (via, achievement): (u64, Option<&Achievement>),
        repeats_unheard: bool,
        now: Instant,
    ) -> Option<FirstAttempt> {
        self.forget_expired(now);
        // Topics contain no zero byte, so the key is unambiguous.
        let key = [topic.as_bytes(), &[0], id].concat();
        let hash = self.hasher.hash_one(&key);
        let mut similar = self.seen.iter_hash(hash).map(|number| (number - self.forgotten) as usize);
        if let Some(index) = similar.find(|&index| self.order[index].hash == hash && *self.order[index].key == *key) {
            let before = &mut self.order[index];
            if repeats_unheard
                && before.via == Self::HERE
                && before.achievement.as_ref().is_some_and(Achievement::is_unheard)
            {
                (before.via, before.achievement) = (via, achievement.cloned());
                return None;
            }

            let first =
                FirstAttempt { was_forwarded: before.via != Self::HERE, achievement: before.achievement.clone() };
            return (via == Self::HERE || via != before.via).then_some(first);
        }

        if self.order.len() >= self.capacity {
            self.forget_oldest();
        }
        let number = self.forgotten + self.order.len() as u64;
        self.order.push_back(Seen { key: key.into(), hash, via, at: now, achievement: achievement.cloned() });
        self.seen.insert_unique(hash, number, |number| self.order[(number - self.forgotten) as usize].hash);
        None
    }

    fn forget_expired(&mut self, now: Instant) {
        while self.order.front().is_some_and(|seen| now.saturating_duration_since(seen.at) >= self.window) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let Some(oldest) = self.order.pop_front() else { return };
        if let Ok(entry) = self.seen.find_entry(oldest.hash, |number| *number == self.forgotten) {
            entry.remove();
        }
        self.forgotten += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Dedup {
        fn is_new(&mut self, topic: &str, id: &[u8], via: u64, now: Instant) -> bool {
            self.insert(topic, id, (via, None), false, now).is_none()
        }
    }

    #[test]
    fn an_id_counts_once_per_topic_within_the_window() {
        let start = sinew_connection::clock::now();
        let mut dedup = Dedup::new(10, Duration::from_secs(120));
        assert!(dedup.is_new("a", b"1", 0, start));
        assert!(!dedup.is_new("a", b"1", 0, start + Duration::from_secs(119)));
        assert!(dedup.is_new("b", b"1", 0, start));
        assert!(dedup.is_new("a", b"1", 0, start + Duration::from_secs(120)));
    }

    #[test]
    fn an_id_repeated_by_the_same_forwarding_node_is_not_a_duplicate() {
        let now = sinew_connection::clock::now();
        let mut dedup = Dedup::new(10, Duration::from_secs(120));
        assert!(dedup.is_new("a", b"1", 5, now));
        assert!(dedup.is_new("a", b"1", 5, now), "another part of the same message, by the same way");
        assert!(!dedup.is_new("a", b"1", 6, now));
        assert!(!dedup.is_new("a", b"1", Dedup::HERE, now));
        assert!(dedup.is_new("a", b"2", Dedup::HERE, now));
        assert!(!dedup.is_new("a", b"2", 5, now));
    }

    #[test]
    fn a_full_table_evicts_the_oldest_id() {
        let now = sinew_connection::clock::now();
        let mut dedup = Dedup::new(2, Duration::from_secs(120));
        for id in [b"1", b"2", b"3"] {
            assert!(dedup.is_new("a", id, 0, now));
        }
        assert!(!dedup.is_new("a", b"3", 0, now));
        assert!(!dedup.is_new("a", b"2", 0, now));
        assert!(dedup.is_new("a", b"1", 0, now));
        assert_eq!((dedup.seen.len(), dedup.order.len()), (2, 2));
    }
}
