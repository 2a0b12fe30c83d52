//! Finds the runs whose topics match a request's patterns.

use std::iter::Enumerate;
use std::vec::IntoIter;

use sinew_topic::Pattern;
use sinew_wire::stream::Rejection;

use crate::common::{MAX_SCAN, STEP};
use crate::index::Index;
use crate::key::Reader;
use crate::run::Run;
use crate::seek::seek;
use crate::stream::parse_patterns;
use crate::tables::Tables;

/// After this many runs without a match, a read asks the topic index for the matches of its wildcards.
const LIST_AFTER: usize = MAX_SCAN / 4;
/// The entries of the topic index that it reads for that, and the runs that it then looks up one by one.
const MAX_LISTED: usize = 2 * MAX_SCAN;
const MAX_LOOKUPS: usize = STEP;

/// The patterns that a request asks for. Without any, all topics match.
pub(crate) struct Filter(pub(crate) Vec<Pattern>);

impl Filter {
    pub(crate) fn new(topics: &[String], filtered: bool) -> Result<Self, Rejection> {
        Ok(Self(if filtered { parse_patterns(topics)? } else { Vec::new() }))
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|pattern| pattern.matches(topic))
    }

    /// The topics that match, if no pattern has a wildcard.
    pub(crate) fn literal_topics(&self) -> Option<impl Iterator<Item = &str>> {
        (!self.0.is_empty() && self.0.iter().all(Pattern::is_literal)).then(|| self.0.iter().map(Pattern::as_str))
    }

    /// The runs that end at or after `seq`, among which are all that match.
    pub(crate) fn candidates<'a>(
        &'a self,
        index: &'a Index,
        mut seq: u64,
        tables: &'a dyn Tables,
    ) -> impl Iterator<Item = Run> {
        let (mut adjacent, mut misses) = (index.from(seq, tables), 0);
        std::iter::from_fn(move || {
            // Reading on is faster than the topic index, until the matches become rare.
            if let Some(topics) = self.literal_topics().filter(|_| misses >= 64) {
                (adjacent, misses) =
                    (index.from(topics.filter_map(|topic| index.next_on(topic, seq, tables)).min()?, tables), 48);
            }
            let run = adjacent.next()?;
            (seq, misses) = (run.last + 1, if self.matches(&run.label.topic) { misses * 3 / 4 } else { misses + 1 });
            Some(run)
        })
    }

    /// Like [`Filter::candidates`], and also skips to the rare matches of wildcards. It is not for a purge, which must
    /// look at the same runs on the replicas of all releases.
    pub(crate) fn candidates_to_read<'a>(
        &'a self,
        index: &'a Index,
        seq: u64,
        tables: &'a dyn Tables,
    ) -> impl Iterator<Item = Run> {
        let (mut adjacent, mut misses) = (seek(&self.0, index, seq, tables), 0_usize);
        let (mut may_list, mut listed) = (self.literal_topics().is_none(), None::<Enumerate<IntoIter<u64>>>);
        std::iter::from_fn(move || {
            if let Some(rest) = &mut listed {
                match rest.next()? {
                    (..MAX_LOOKUPS, last) => return index.get(last, tables),
                    (_, last) => (adjacent, listed) = (seek(&self.0, index, last, tables), None),
                }
            }
            let run = adjacent.next()?;
            misses = if self.matches(&run.label.topic) { misses.saturating_sub(16) } else { misses + 1 };
            if misses >= LIST_AFTER && std::mem::take(&mut may_list) {
                listed = self.list(index, run.last + 1, tables).map(|all| all.into_iter().enumerate());
            }
            Some(run)
        })
    }

    /// The last numbers of all matching runs that end at or after `seq`, ascending. `None` if too many runs have topics
    /// that start as the patterns do.
    pub(crate) fn list(&self, index: &Index, seq: u64, tables: &dyn Tables) -> Option<Vec<u64>> {
        let (prefix, mut found, mut seen) = (index.topics(), Vec::new(), 0);
        for pattern in &self.0 {
            let start = prefix.clone().bytes(pattern.literal_prefix().as_bytes());
            tables.scan(&start, &start.end(), &mut |key, _| {
                let mut fields = Reader::after(&prefix, key);
                let (topic, last) = (fields.text(), fields.number());
                found.extend((last >= seq && pattern.matches(topic)).then_some(last));
                seen += 1;
                seen <= MAX_LISTED
            });
        }
        found.sort_unstable();
        found.dedup();
        (seen <= MAX_LISTED && !self.0.is_empty()).then_some(found)
    }
}
