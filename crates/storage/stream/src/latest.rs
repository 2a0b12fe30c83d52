//! Finds the last messages of a stream that match a filter.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use sinew_wire::stream::{Latest, PAGE_BYTES, Page, Rejection};

use crate::common::MAX_SCAN;
use crate::filter::Filter;
use crate::read::Selection;
use crate::run::{Piece, Run};
use crate::state::State;

impl State {
    /// Selects the last messages up to a number.
    ///
    /// Tables are read forwards much faster than backwards, so this looks at ever larger windows. In a window with few
    /// matches it jumps by the index of topics.
    pub fn latest(&self, latest: &Latest) -> Result<Selection, Rejection> {
        let scope = &latest.scope;
        let index = &self.with_id_and_name(scope.stream_id, &scope.stream)?.index;
        let (filter, tables) = (Filter::new(&scope.topics, scope.filtered)?, &*self.common.tables);
        let first = index.oldest().map_or(u64::MAX, Run::first);

        let mut page = Backwards::new(latest.max.into(), latest.through.min(index.last_seq));
        // The first window never uses up the steps, so each request gets further.
        let (mut length, mut steps) = (page.room.min(MAX_SCAN as u64 / 4), MAX_SCAN);
        while page.is_open(first) && length > 0 {
            let window = (page.through.saturating_sub(length) + 1).max(first)..=page.through;
            let runs = filter.candidates_to_read(index, *window.start(), tables);
            let steps_before = steps;
            let Some(matches) = matches_in(&window, runs, &filter, &mut steps) else { break };
            page.add(matches.into_iter().rev(), *window.start());

            // If most of this window had to be read, so will the next one.
            let has_jumped = ((steps_before - steps) as u64) < length / 2;
            length = length.saturating_mul(4).min(if has_jumped { u64::MAX } else { steps as u64 });
        }

        // A wildcard may match too many topics for jumps, and yet few messages.
        if page.is_open(first)
            && let Some(lasts) = filter.list(index, 0, tables)
        {
            let through = page.through;
            let candidates = &lasts[..lasts.len().min(lasts.partition_point(|last| *last < through) + 1)];
            let runs = candidates.iter().rev().filter_map(|last| index.get(*last, tables));
            let parts =
                runs.filter(|run| run.first() <= through).map(|run| run.part(run.first(), run.last.min(through)));
            page.add(parts, first);
        }

        let next = if page.through >= first { page.through } else { 0 };
        Ok(Selection::new(page.pieces.into(), Page { next, ..Page::default() }))
    }
}

/// The parts of the matching runs that lie in the window. `None` if that takes more than the steps that are left.
fn matches_in(
    window: &RangeInclusive<u64>,
    runs: impl Iterator<Item = Run>,
    filter: &Filter,
    steps: &mut usize,
) -> Option<Vec<Run>> {
    let mut matches = Vec::new();
    for run in runs.take_while(|run| run.first() <= *window.end()) {
        *steps = steps.checked_sub(1)?;
        if filter.matches(&run.label.topic) {
            matches.push(run.part(run.first().max(*window.start()), run.last.min(*window.end())));
        }
    }
    Some(matches)
}

/// A page that is filled from its end.
struct Backwards {
    pieces: VecDeque<Piece>,
    bytes: usize,
    /// The messages that it still takes.
    room: u64,
    /// It has all matches above this number.
    through: u64,
}

impl Backwards {
    const fn new(room: u64, through: u64) -> Self {
        Self { pieces: VecDeque::new(), bytes: 0, room, through }
    }

    /// Whether it has room, and a stream that starts at `first` has earlier messages.
    const fn is_open(&self, first: u64) -> bool {
        self.room > 0 && self.through >= first
    }

    /// Takes as many as fit of the matches from `start` on, which come newest first.
    fn add(&mut self, matches: impl Iterator<Item = Run>, start: u64) {
        for run in matches {
            self.bytes += run.response_bytes();
            if self.room == 0 || (self.bytes > PAGE_BYTES && !self.pieces.is_empty()) {
                (self.room, self.through) = (0, run.last);
                return;
            }

            let taken = run.part(run.last + 1 - run.messages().min(self.room), run.last);
            (self.room, self.through) = (self.room - taken.messages(), taken.first() - 1);
            self.pieces.push_front(Piece { run: taken, deliveries: 0 });
            if self.through >= run.first() {
                return;
            }
        }
        self.through = start - 1;
    }
}
