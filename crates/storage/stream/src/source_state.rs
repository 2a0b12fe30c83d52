//! Tells how far the sources of a stream are, and what they wait for.

use std::collections::BTreeSet;

use sinew_wire::stream::{Retention, Source, SourceState};

use crate::fed::Bookmark;
use crate::state::State;
use crate::stream::Stream;

impl State {
    /// How far each source of a stream is copied. `None` if it never had sources or a transform.
    pub fn source_states(&self, stream_id: u64) -> Option<Vec<SourceState>> {
        let stream = self.streams.get(&stream_id).filter(|stream| stream.fed.is_some())?;
        let states = bookmarked(stream).map(|(source, bookmark)| {
            let lag = self.origin(&source.origin).map_or(0, |origin| {
                let passed = if bookmark.origin == origin.index.owner { bookmark.seq } else { 0 };
                origin.last_seq.saturating_sub(passed).min(origin.index.messages)
            });

            let problem = self.source_problem(stream, source, bookmark).or_else(|| self.problem_upstream(source));
            SourceState { lag, missed: bookmark.missed, problem }
        });
        Some(states.collect())
    }

    /// The number of consumers of a stream that keeps only what they need, as long as it has copied nothing.
    pub fn first_consumers(&self, stream_id: u64) -> Option<usize> {
        let stream = self.streams.get(&stream_id).filter(|stream| stream.retention() == Retention::Interest)?;
        bookmarked(stream).all(|(_, bookmark)| bookmark.origin == 0).then_some(stream.consumers.len())
    }

    fn source_problem(&self, stream: &Stream, source: &Source, bookmark: &Bookmark) -> Option<String> {
        let origin = match self.origin(&source.origin) {
            Ok(origin) => origin,
            Err(problem) => return Some(problem.to_string()),
        };

        if let Some(unfinished) = being_imported(stream, origin) {
            Some(format!("{} is being imported", unfinished.config.name))
        } else if self.first_consumers(stream.id) == Some(0) {
            Some(format!("{} waits for its first consumer", stream.config.name))
        } else {
            bookmark.problem.clone()
        }
    }

    /// The copy of a stalled copy is out of date too, although it has all that its origin has.
    fn problem_upstream(&self, first: &Source) -> Option<String> {
        let mut seen = BTreeSet::new();
        let mut open = vec![first];
        while let Some(source) = open.pop() {
            let Some(origin) = self.aliased(&source.origin).filter(|origin| seen.insert(origin.id)) else { continue };
            if bookmarked(origin).any(|(source, bookmark)| self.source_problem(origin, source, bookmark).is_some()) {
                return Some(format!("{} is itself a copy, and is stalled", first.origin));
            }
            open.extend(origin.sources());
        }
        None
    }
}

fn bookmarked(stream: &Stream) -> impl Iterator<Item = (&Source, &Bookmark)> {
    stream.fed.iter().flat_map(|fed| fed.feed.sources.iter().zip(&fed.bookmarks))
}

/// An import brings the positions of the sources along, so nothing is copied before both streams are complete.
pub(crate) fn being_imported<'a>(target: &'a Stream, origin: &'a Stream) -> Option<&'a Stream> {
    [target, origin].into_iter().find(|stream| stream.rules().is_some_and(|rules| rules.importing))
}
