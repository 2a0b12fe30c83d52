//! Reads for a reader that has to know how many messages are left, as those of JetStream do.

use sinew_wire::stream::{Counts, PAGE_BYTES, Page, Rejection, Scan, Start};

use crate::common::{Common, MAX_SCAN};
use crate::filter::Filter;
use crate::gaps::Stretch;
use crate::read::Selection;
use crate::run::{Piece, Run, merged};
use crate::state::State;
use crate::stream::Stream;

/// The messages of one reader.
struct View<'a> {
    stream: &'a Stream,
    common: &'a Common,
    filter: Filter,
    except: Filter,
    started_at: u64,
    last_per_topic: bool,
}

impl State {
    /// Selects a reader's next page, and counts some of its messages.
    pub fn scan(&self, scan: &Scan) -> Result<Selection, Rejection> {
        let scope = &scan.scope;
        let stream = (scope.stream_id <= self.last_id)
            .then(|| self.with_id_and_name(scope.stream_id, &scope.stream))
            .transpose()?;
        let Some(stream) = stream.filter(|stream| scan.started_at.is_none_or(|seq| seq <= stream.last_seq)) else {
            // This replica has not applied all that the reader knows of.
            return Ok(Selection::default());
        };
        let view = View {
            stream,
            common: &self.common,
            filter: Filter::new(&scope.topics, scope.filtered)?,
            except: Filter::new(&scan.except, !scan.except.is_empty())?,
            started_at: scan.started_at.unwrap_or(stream.last_seq),
            last_per_topic: scan.last_per_topic && stream.config.keep_last != Some(1),
        };
        let from = stream.seq_of(scan.from, &self.common);
        let (messages, through) = view.count(scan.count_from.unwrap_or(from).max(1));
        let (pieces, next, has_more) = view.page(from, scan.max.into());
        let mut page = Page { next, at_end: next > stream.last_seq, ..Page::default() };
        if matches!(scan.from, Start::Seq(_)) && (!scan.last_per_topic || from > view.started_at) {
            let stretch = Stretch { numbers: from..next, filter: &view.filter, started_at: view.started_at };
            page.set_removed((!stream.has_discarded(from)).then(|| stream.removed_in(stretch, &self.common)));
        }

        Ok(Selection {
            pieces,
            page,
            counts: Counts { messages, through, last_seq: stream.last_seq, has_more, first_delivery: 0 },
        })
    }
}

impl View<'_> {
    /// For each run that has to be looked at: its last number, the steps that this took, and its part for the reader.
    fn runs(&self, from: u64) -> impl Iterator<Item = (u64, usize, Option<Run>)> {
        let (stream, tables) = (self.stream, &*self.common.tables);
        let recent = self.common.recent.range((stream.id, from)..=(stream.id, u64::MAX));
        let replaced = recent.filter(|(_, (_, at))| *at > self.started_at).map(|(_, (run, _))| run.clone());
        let replaced = merged(replaced, self.common.replaced.runs(stream.id, &self.filter.0, from));
        merged(self.filter.candidates_to_read(&stream.index, from, tables), replaced).map(move |run| {
            let topic = &run.label.topic;
            if !self.filter.matches(topic) || (!self.except.0.is_empty() && self.except.matches(topic)) {
                (run.last, 1, None)
            } else if !self.last_per_topic || run.last > self.started_at {
                (run.last, 1, Some(run.part(run.first().max(from), run.last)))
            } else {
                let is_last =
                    stream.index.next_on(topic, run.last + 1, tables).is_none_or(|later| later > self.started_at);
                (run.last, 8, is_last.then(|| run.part(run.last, run.last)))
            }
        })
    }

    /// Returns the count, and the last number that it covers.
    fn count(&self, from: u64) -> (u64, u64) {
        if from > self.stream.last_seq {
            return (0, from - 1);
        }
        let (stream, first) = (self.stream, self.stream.index.oldest().map_or(self.stream.last_seq + 1, Run::first));
        if self.filter.0.is_empty() && self.except.0.is_empty() && !self.last_per_topic {
            let has_gaps = stream.index.messages != stream.last_seq + 1 - first;
            if from <= first && self.started_at == stream.last_seq {
                return (stream.index.messages, stream.last_seq);
            } else if from >= first && !has_gaps {
                return (stream.last_seq + 1 - from, stream.last_seq);
            }
        }
        let (mut messages, mut steps) = (0, 0);
        for (last, cost, part) in self.runs(from) {
            (messages, steps) = (messages + part.map_or(0, |run| run.messages()), steps + cost);
            if steps >= MAX_SCAN {
                return (messages, last);
            }
        }
        (messages, stream.last_seq)
    }

    /// Returns the messages, the number to continue from, and whether that is a message for the reader.
    fn page(&self, from: u64, mut room: u64) -> (Vec<Piece>, u64, bool) {
        let (mut pieces, mut bytes, mut steps) = (Vec::new(), 0, 0);
        for (last, cost, part) in self.runs(from) {
            if let Some(run) = part {
                bytes += run.response_bytes();
                if room == 0 || (bytes > PAGE_BYTES && !pieces.is_empty()) {
                    return (pieces, run.first(), true);
                }
                let taken = run.part(run.first(), run.last.min(run.first() + room - 1));
                let next = taken.last + 1;
                room -= taken.messages();
                pieces.push(Piece { run: taken, deliveries: 1 });
                if next <= last {
                    return (pieces, next, true);
                }
            }
            steps += cost;
            if steps >= MAX_SCAN {
                return (pieces, last + 1, false);
            }
        }
        (pieces, from.max(self.stream.last_seq + 1), false)
    }
}
