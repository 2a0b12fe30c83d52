//! Walks through a stream for a filter, and jumps by the index of topics where the matches are rare.
//!
//! A jump needs all topics that start as the filter does. They are looked up one by one while the walk reads runs in
//! vain, so a filter with too many of them costs about twice a plain scan.
//!
//! Consumers stop after a number of the runs that this yields, so its constants are a part of the log's format.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use sinew_topic::Pattern;

use crate::common::STEP;
use crate::index::Index;
use crate::key::Reader;
use crate::run::Run;
use crate::tables::Tables;

/// Matches that lie this far apart are found faster by the index than by reading on.
const RARE: u64 = 64;

/// Looking up a topic takes as long as reading this many runs.
const LOOKUP_COST: u64 = 16;

/// After these the walk only reads on, so that a request's limit on runs also bounds its time.
const MAX_JUMPS: usize = STEP;

/// The runs that end at or after `seq`, among which are all that match. Without patterns, these are all runs.
pub(crate) fn seek<'a>(
    patterns: &'a [Pattern],
    index: &'a Index,
    mut seq: u64,
    tables: &'a dyn Tables,
) -> impl Iterator<Item = Run> {
    let mut topics = Topics { index, tables, unlisted: patterns, listed_through: None, heads: BinaryHeap::new() };
    let mut adjacent = index.from(seq, tables);
    let mut misses = 0;
    let mut jumps = 0;

    std::iter::from_fn(move || {
        if misses >= RARE && jumps < MAX_JUMPS {
            if topics.list_one_more() {
                let last = topics.next_match(seq)?;
                jumps += 1;

                if last - seq >= RARE {
                    seq = last + 1;
                    adjacent = index.from(seq, tables);
                    return index.get(last, tables);
                }
                adjacent = index.from(last, tables);
            }
            misses -= LOOKUP_COST;
        }

        let run = adjacent.next()?;
        let matches = patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(&run.label.topic));
        misses = if matches { misses * 3 / 4 } else { misses + 1 };
        seq = run.last + 1;
        Some(run)
    })
}

/// The topics that match.
struct Topics<'a> {
    index: &'a Index,
    tables: &'a dyn Tables,
    /// The patterns that may have further topics, and the last topic that was looked up for the first of them.
    unlisted: &'a [Pattern],
    listed_through: Option<String>,
    /// Each topic, by the last number of its next run, or of one that the walk has passed.
    heads: BinaryHeap<Reverse<(u64, String)>>,
}

impl Topics<'_> {
    /// Returns whether all are known now.
    fn list_one_more(&mut self) -> bool {
        let Some((pattern, later)) = self.unlisted.split_first() else { return true };

        let prefix = self.index.topics();
        let start = match pattern.is_literal() {
            true => prefix.clone().text(pattern.as_str()),
            false => prefix.clone().bytes(pattern.literal_prefix().as_bytes()),
        };
        let after = self.listed_through.take().map(|topic| prefix.clone().text(&topic).end());

        self.tables.scan(after.as_ref().unwrap_or(&start), &start.end(), &mut |key, _| {
            let mut fields = Reader::after(&prefix, key);
            let topic = fields.text();
            if pattern.matches(topic) {
                self.heads.push(Reverse((fields.number(), topic.to_owned())));
            }
            self.listed_through = (!pattern.is_literal()).then(|| topic.to_owned());
            false
        });

        if self.listed_through.is_none() {
            self.unlisted = later;
        }
        self.unlisted.is_empty()
    }

    /// The last number of the first matching run that ends at or after `seq`.
    fn next_match(&mut self, seq: u64) -> Option<u64> {
        loop {
            let &Reverse((last, _)) = self.heads.peek()?;
            if last >= seq {
                return Some(last);
            }

            let Reverse((_, topic)) = self.heads.pop()?;
            if let Some(next) = self.index.next_on(&topic, seq, self.tables) {
                self.heads.push(Reverse((next, topic)));
            }
        }
    }
}
