//! The topics of all nodes in one sorted table, and pages of it. It takes the time as an argument.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use serde::Serialize;
use sinew_wire::PeerId;

use crate::question::{Changes, Mark};

/// At this many topics new ones are left out, until others have been [`QUIET`].
pub(crate) const MAX_TOPICS: usize = 500_000;
const QUIET: Duration = Duration::from_secs(60);

/// A rate is an average in which a message loses most of its weight within this many seconds.
const RATE_SECONDS: f64 = 5.0;

#[derive(Debug, Default)]
pub struct Index {
    topics: BTreeMap<Box<str>, Vec<Count>>,
    nodes: Vec<Source>,
    numbers: HashMap<PeerId, usize>,
    is_full: bool,
}

/// A node's recording, as far as it was read.
#[derive(Debug)]
struct Source {
    id: PeerId,
    mark: Mark,
    read: Instant,
    /// The seconds that the recording was read for, faded like the messages.
    seconds: f64,
    is_full: bool,
}

/// A topic's messages on one node.
#[derive(Debug)]
struct Count {
    node: usize,
    messages: u64,
    /// The recent ones, faded up to `at`.
    recent: f64,
    at: Instant,
}

/// A topic, and whatever is below it.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Row {
    pub name: String,
    /// Whether the name itself has messages or a retained value.
    pub is_topic: bool,
    /// The topics whose names start with this one and a dot.
    pub below: usize,
    pub messages: u64,
    pub rate: f64,
}

#[derive(Debug, Default)]
pub struct Page {
    pub rows: Vec<Row>,
    pub has_more: bool,
    /// The topics in all pages.
    pub topics: usize,
}

fn faded(since: Instant, now: Instant) -> f64 {
    (-now.saturating_duration_since(since).as_secs_f64() / RATE_SECONDS).exp()
}

/// Sorts `lamp2` before `lamp10`.
fn order(name: &str) -> (&str, usize, &str) {
    (name.trim_end_matches(|c: char| c.is_ascii_digit()), name.len(), name)
}

impl Index {
    pub(crate) fn with_topics<'a>(topics: impl Iterator<Item = &'a str>) -> Self {
        Self { topics: topics.map(|topic| (topic.into(), Vec::new())).collect(), ..Self::default() }
    }

    pub(crate) fn mark(&self, node: PeerId) -> Option<Mark> {
        self.numbers.get(&node).map(|number| self.nodes[*number].mark)
    }

    /// Returns how many topics found no room.
    pub(crate) fn merge(&mut self, id: PeerId, Changes { mark, topics, is_full, .. }: Changes, now: Instant) -> u64 {
        if self.topics.len() >= MAX_TOPICS {
            self.topics.retain(|_, counts| counts.iter().any(|count| now.saturating_duration_since(count.at) < QUIET));
        }
        // The first answer has the messages of an unknown time, which say nothing about rates.
        let continues = self.mark(id).is_some_and(|known| known.recording == mark.recording);
        let node = *self.numbers.entry(id).or_insert_with(|| {
            self.nodes.push(Source { id, mark, read: now, seconds: 0.0, is_full });
            self.nodes.len() - 1
        });
        let source = &mut self.nodes[node];
        let passed = if continues { mark.micros.saturating_sub(source.mark.micros) as f64 / 1e6 } else { 0.0 };
        *source = Source { id, mark, read: now, seconds: source.seconds * faded(source.read, now) + passed, is_full };
        let mut left_out = 0;
        for (topic, messages) in topics {
            if self.topics.len() >= MAX_TOPICS && !self.topics.contains_key(topic.as_str()) {
                left_out += 1;
                continue;
            }
            let counts = self.topics.entry(topic.into()).or_default();
            let at = counts.iter().position(|count| count.node == node).unwrap_or_else(|| {
                counts.reserve_exact(1);
                counts.push(Count { node, messages: 0, recent: 0.0, at: now });
                counts.len() - 1
            });
            let count = &mut counts[at];
            let new = if continues { messages.checked_sub(count.messages).unwrap_or(messages) } else { 0 };
            *count = Count { node, messages, recent: count.recent * faded(count.at, now) + new as f64, at: now };
        }
        self.is_full = left_out > 0;
        left_out
    }

    /// Whether topics are missing, here or on a node.
    pub fn is_full(&self) -> bool {
        self.is_full || self.nodes.iter().any(|node| node.is_full)
    }

    /// The nodes on which a topic was published.
    pub fn publishing(&self, topic: &str) -> impl Iterator<Item = PeerId> {
        self.topics.get(topic).into_iter().flatten().map(|count| self.nodes[count.node].id)
    }

    /// The names that are one token longer than `parent`, of the topics that `is_visible` accepts.
    pub fn children(
        &self,
        parent: &str,
        after: &str,
        limit: usize,
        is_visible: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Page {
        let prefix = if parent.is_empty() { String::new() } else { format!("{parent}.") };
        let topics = self.topics.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        let topics = topics.take_while(|(topic, _)| topic.starts_with(&prefix)).filter(|(topic, _)| is_visible(topic));
        let named = topics.map(|(topic, counts)| {
            let end = topic[prefix.len()..].find('.').map_or(topic.len(), |dot| prefix.len() + dot);
            (&topic[..end], end == topic.len(), &counts[..])
        });
        self.page(named, after, limit, now)
    }

    /// The topics that `is_wanted` accepts.
    pub fn search(&self, after: &str, limit: usize, is_wanted: impl Fn(&str) -> bool, now: Instant) -> Page {
        let topics = self.topics.iter().filter(|(topic, _)| is_wanted(topic));
        self.page(topics.map(|(topic, counts)| (&**topic, true, &counts[..])), after, limit, now)
    }

    /// Each topic comes with the name of its row, and whether that is its own.
    fn page<'a>(
        &self,
        topics: impl Iterator<Item = (&'a str, bool, &'a [Count])>,
        after: &str,
        limit: usize,
        now: Instant,
    ) -> Page {
        let (mut rows, mut page, after) = (BTreeMap::<_, Row>::new(), Page::default(), order(after));
        for (name, is_own, counts) in topics {
            page.topics += 1;
            let key = order(name);
            if key <= after || page.has_more && rows.last_key_value().is_some_and(|(last, _)| key > *last) {
                continue;
            }
            let row = rows.entry(key).or_default();
            (row.is_topic, row.below) = (row.is_topic || is_own, row.below + usize::from(!is_own));
            row.messages += counts.iter().map(|count| count.messages).sum::<u64>();
            row.rate += counts.iter().map(|count| self.rate(count, now)).sum::<f64>();
            if rows.len() > limit {
                rows.pop_last();
                page.has_more = true;
            }
        }
        let row = |((.., name), row): ((&str, usize, &str), Row)| Row {
            name: name.to_owned(),
            rate: (row.rate * 100.0).round() / 100.0,
            ..row
        };
        Page { rows: rows.into_iter().map(row).collect(), ..page }
    }

    fn rate(&self, count: &Count, now: Instant) -> f64 {
        let source = &self.nodes[count.node];
        let is_current = source.seconds > 0.0 && now.saturating_duration_since(source.read) < QUIET / 6;
        if is_current { count.recent * faded(count.at, source.read) / source.seconds } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn merge(index: &mut Index, node: u8, second: u64, topics: &[(&str, u64)], start: Instant) {
        let mark = Mark { recording: 1, micros: second * 1_000_000 };
        let topics = topics.iter().map(|(topic, n)| ((*topic).to_owned(), *n)).collect();
        let now = start + Duration::from_secs(second);
        index.merge(
            PeerId::from_public_key([node; 32]),
            Changes { mark, topics, is_full: false, views: Vec::new() },
            now,
        );
    }

    #[test]
    fn rates_add_up_over_nodes_and_leave_out_earlier_messages() {
        let (mut index, start) = (Index::default(), Instant::now());
        for second in 0..3 {
            merge(&mut index, 1, second, &[("a.x", 9_000 + 10 * second), ("a.hidden", 100 * second)], start);
            merge(&mut index, 2, second, &[("a.x", 5 * second)], start);
        }
        let page = index.children("", "", 10, |topic| topic != "a.hidden", start + Duration::from_secs(2));
        assert_eq!(page.rows, [Row { name: "a".into(), is_topic: false, below: 1, messages: 9_030, rate: 15.0 }]);
        merge(&mut index, 1, 50, &[], start);
        assert_eq!(index.search("", 10, |topic| topic == "a.x", start + Duration::from_secs(50)).rows[0].rate, 0.0);
    }

    #[test]
    fn numbers_are_sorted_by_their_value() {
        let index = Index::with_topics(["l.lamp10", "l.lamp2", "l.9"].into_iter());
        let rows = index.children("l", "", 10, |_| true, Instant::now()).rows;
        assert_eq!(rows.iter().map(|row| &row.name).collect::<Vec<_>>(), ["l.9", "l.lamp2", "l.lamp10"]);
    }

    proptest! {
        #[test]
        fn the_pages_of_a_level_count_each_topic_once(
            topics in prop::collection::btree_set("[ab1-]{1,2}(\\.[a1]){0,2}", 0..40),
            limit in 1..5_usize,
        ) {
            let index = Index::with_topics(topics.iter().map(String::as_str));
            let (mut rows, mut has_more) = (Vec::<Row>::new(), true);
            while has_more {
                let page = index.children("", rows.last().map_or("", |row| &row.name), limit, |_| true, Instant::now());
                prop_assert!(page.rows.len() <= limit && page.topics == topics.len());
                has_more = page.has_more;
                rows.extend(page.rows);
            }
            prop_assert_eq!(rows.iter().map(|row| row.below + usize::from(row.is_topic)).sum::<usize>(), topics.len());
            prop_assert_eq!(rows.iter().map(|row| &row.name).collect::<BTreeSet<_>>().len(), rows.len());
        }
    }
}
