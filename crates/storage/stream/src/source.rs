//! Copies within a realm: the sources and mirrors of streams.
//!
//! As across an uplink, the log stores a page together with the position after it, and only if the position before it is
//! the expected one. Both streams are in one log, so they never have different histories, and need no receipts.

use std::sync::Arc;

use sinew_wire::entry::{Entries, prefix_len};
use sinew_wire::stream::{Label, Put, Rejection, Response, Rollup, StreamRules};

use crate::append::Block;
use crate::copy_step::{CopyStep, SourcePage, SourceRun};
use crate::fed::{Fed, parse_all};
use crate::plain::part;
use crate::state::State;
use crate::stream::Stream;

impl State {
    /// The sorted ids of the streams that have sources.
    pub fn fed_streams(&self) -> Vec<u64> {
        self.lookup.fed()
    }

    /// For each source of a stream, the id of its origin if that can be copied.
    pub fn origins(&self, stream_id: u64) -> Vec<Option<u64>> {
        let sources = self.streams.get(&stream_id).map(Stream::sources).unwrap_or_default();
        sources.iter().map(|source| self.origin(&source.origin).ok().map(|origin| origin.id)).collect()
    }

    /// The step that stores a page. `drops_duplicates` tells from a stream's rules whether its sources do.
    pub fn source_step(&self, page: SourcePage, drops_duplicates: fn(&StreamRules) -> bool) -> CopyStep {
        // A mirror needs the ids when it takes over, and publishers repeat their last messages.
        let needs_ids = |stream: &Stream| stream.is_mirror() || stream.rules().is_some_and(drops_duplicates);
        match self.common.has_takeovers() && self.streams.get(&page.stream_id).is_some_and(needs_ids) {
            true => CopyStep::SourceWithIds(page),
            false => CopyStep::Source(page),
        }
    }

    /// The stream of a page. Fails unless its source is as it was when the page was begun.
    pub(crate) fn target_of(&self, page: &SourcePage) -> Result<(&Stream, &Fed), Rejection> {
        let target = self.streams.get(&page.stream_id).and_then(|stream| Some((stream, stream.fed.as_deref()?)));
        let is_expected = |fed: &Fed| {
            fed.version == page.version
                && page.source < fed.feed.sources.len()
                && fed.bookmarks.get(page.source) == Some(&page.expected)
        };
        target.filter(|(_, fed)| is_expected(fed)).ok_or_else(|| Rejection::Conflict("the copy has moved".to_owned()))
    }

    /// Stores as much as fits. Fails only if that is nothing.
    pub(crate) fn store_source_page(
        &mut self,
        page: SourcePage,
        with_ids: bool,
        block: Block<'_>,
    ) -> Result<Response, Rejection> {
        let (stream, fed) = self.target_of(&page)?;
        if !page.runs.is_empty() {
            stream.check_rules(None, 0, &[])?;
        }
        if let Some(topics) = self.topics_after(&page, stream, fed)? {
            self.edit(page.stream_id).0.config.topics = topics;
        }

        let mut next = page.next.clone();
        if let Err((seq, rejection)) = self.store_source_runs(&page, with_ids, block) {
            if page.runs.first().is_some_and(|run| run.first_seq == seq) {
                return Err(rejection);
            }
            next.seq = seq.saturating_sub(1);
        }

        if let Some(fed) = &mut self.edit(page.stream_id).0.fed {
            fed.bookmarks[page.source] = next;
        }
        Ok(Response::Done)
    }

    /// The topics that the stream holds with this page, if they may be others. Its origin may be new, or have changed.
    pub(crate) fn topics_after(
        &self,
        page: &SourcePage,
        stream: &Stream,
        fed: &Fed,
    ) -> Result<Option<Vec<String>>, Rejection> {
        let held = parse_all(&stream.config.topics)?;
        let is_held = |run: &SourceRun| {
            fed.routes.rename(&run.label.topic).is_ok_and(|topic| held.iter().any(|held| held.matches(&topic)))
        };
        if page.runs.is_empty() || (stream.last_seq > 0 && page.runs.iter().all(is_held)) {
            return Ok(None);
        }
        self.held_topics(fed, stream.config.kind, Some(stream)).map(Some)
    }

    /// Fails with the origin's number of the first message that is not stored.
    pub(crate) fn store_source_runs(
        &mut self,
        page: &SourcePage,
        with_ids: bool,
        block: Block<'_>,
    ) -> Result<(), (u64, Rejection)> {
        let mut offset = 0;
        for run in &page.runs {
            let label: Arc<Label> = run.label.clone().into();
            let end = block.entries.len().min(offset + run.bytes as usize);
            let entries = part(block, offset, end - offset).entries;
            let any_id = with_ids.then(|| Entries::new(entries).any(|(_, entry)| !entry.id.is_empty()));

            // A stream that indexes each message takes only one with a given number.
            let mut stored = 0;
            while stored < run.messages {
                let seq = run.first_seq.saturating_add(stored.into());
                let stream = &self.streams[&page.stream_id];
                let original = stream.is_mirror().then_some((seq.max(stream.last_seq + 1), run.date));
                let put = Put { original, rollup: run.rolls_up.then_some(Rollup::Topic), ..Put::default() };

                let rest = part(block, offset, end - offset);
                let appended =
                    self.append_run(page.stream_id, &label, (run.messages - stored, any_id), None, Some(&put), rest);
                let messages = appended.map_err(|rejection| (seq, rejection))?.messages;
                offset += prefix_len(rest.entries, messages as usize);
                stored += messages;
            }
        }
        Ok(())
    }
}
