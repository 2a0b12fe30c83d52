//! Finds what was removed from the numbers of a page, for a reader that has resumed.
//!
//! The topic of a removed message is not stored. So every absent number counts, unless something in memory shows that
//! the reader does not need it.

use std::ops::Range;

use sinew_wire::stream::{Epoch, StreamKind};

use crate::common::{Common, MAX_SCAN};
use crate::filter::Filter;
use crate::run::{Run, merged};
use crate::stream::Stream;

/// The runs to look at for a filtered page from the oldest message. That is nearly always the first page of a new
/// reader, who ignores the result.
const GLANCE: usize = 64;

/// The part of a stream that one page covers.
pub(crate) struct Stretch<'a> {
    pub(crate) numbers: Range<u64>,
    pub(crate) filter: &'a Filter,
    /// The page includes the recent runs that were removed after the stream had this last number.
    pub(crate) started_at: u64,
}

impl Stream {
    /// Whether a reader that goes on at `from` has seen numbers that a restore has discarded and skipped.
    pub(crate) fn has_discarded(&self, from: u64) -> bool {
        self.skips().any(|skip| skip.first < from && from <= skip.last)
    }

    /// How many messages may be missing. What is too long to look through counts as one.
    pub(crate) fn removed_in(&self, stretch: Stretch<'_>, common: &Common) -> u64 {
        let Stretch { numbers, filter, started_at } = stretch;
        let first_stored = self.index.oldest().map_or(self.last_seq + 1, Run::first);
        let end = numbers.end.min(self.complete_from(first_stored));
        if numbers.start >= end {
            return 0;
        }

        let is_filtered = !filter.0.is_empty();
        let is_bucket = self.config.kind == StreamKind::Bucket;
        let limit = if is_filtered && numbers.start == first_stored { GLANCE } else { MAX_SCAN };
        let recent = common.recent.range((self.id, numbers.start)..=(self.id, u64::MAX)).map(|(_, recent)| recent);
        let harmless = recent
            .take_while(|(run, _)| run.first() < end)
            .take(limit)
            .filter(|(run, at)| is_bucket || *at > started_at || !filter.matches(&run.label.topic))
            .map(|(run, _)| run.clone());
        let runs = merged(self.index.from(numbers.start, &*common.tables), harmless);

        let mut removed = 0;
        let mut next = numbers.start;
        for (steps, run) in runs.take_while(|run| run.first() < end).enumerate() {
            if steps == limit {
                return removed + 1;
            }
            removed += self.messages_in(next..run.first());
            next = run.last + 1;
        }
        removed + self.messages_in(next..end)
    }

    /// From this number on, no reader misses anything.
    fn complete_from(&self, first_stored: u64) -> u64 {
        // Its last messages were never stored, for lack of interest.
        let lacks_end = self.config.kind != StreamKind::Bucket && self.index.last_seq < self.last_seq;
        let last_gap = if lacks_end { self.last_seq } else { self.last_gap };

        let is_contiguous = first_stored + self.index.messages == self.last_seq + 1;
        if is_contiguous { first_stored.min(last_gap + 1) } else { last_gap + 1 }
    }

    /// Nobody knows how many messages a restore has lost, so the numbers that it has skipped count as one.
    fn messages_in(&self, gap: Range<u64>) -> u64 {
        if gap.is_empty() {
            return 0;
        }

        let overlap = |skip: &Epoch| gap.end.min(skip.last + 1).saturating_sub(gap.start.max(skip.first));
        let unused: u64 = self.skips().map(|skip| overlap(skip).saturating_sub(1)).sum();
        (gap.end - gap.start).saturating_sub(unused)
    }

    fn skips(&self) -> impl Iterator<Item = &Epoch> {
        self.epochs.history.epochs.iter().filter(|epoch| epoch.is_skipped)
    }
}
