//! Answers the requests that change nothing.

use std::cmp::Reverse;
use std::ops::Bound;

use sinew_topic::overlaps;
use sinew_wire::stream::{
    ConsumerInfo, CopyDirection, Counts, Fetch, List, PAGE_BYTES, Page, Rejection, Request, Response, StreamInfo,
};

use crate::calendar::Calendar;
use crate::common::MAX_SCAN;
use crate::consumer::Consumer;
use crate::filter::Filter;
use crate::gaps::Stretch;
use crate::run::{Piece, Run, merged};
use crate::state::State;
use crate::stream::{Stream, parse_patterns};

/// A response whose messages still have to be read from the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The messages.
    pub pieces: Vec<Piece>,
    /// The response, without runs.
    pub page: Page,
    /// The counts of a pull or a scan.
    pub counts: Counts,
}

impl Selection {
    /// Without counts.
    pub fn new(pieces: Vec<Piece>, page: Page) -> Self {
        Self { pieces, page, counts: Counts::default() }
    }
}

impl Stream {
    /// Whether it is a copy of streams elsewhere.
    pub(crate) fn may_lag(&self) -> bool {
        self.fed.is_some() || self.copy.is_some_and(|copy| copy.direction != CopyDirection::ToHub)
    }
}

impl State {
    /// All streams, sorted by name.
    pub fn streams(&self) -> impl Iterator<Item = StreamInfo> {
        self.names.values().map(|id| self.streams[id].info())
    }

    /// The consumers of a stream, sorted by name.
    pub fn consumers(&self, stream: &str) -> impl Iterator<Item = ConsumerInfo> + use<'_> {
        self.named(stream).into_iter().flat_map(|stream| stream.consumers.values().map(Consumer::info))
    }

    /// Up to `max` consumers with the names of their streams, those with the most pending messages first.
    pub fn furthest_behind(&self, max: usize) -> Vec<(String, ConsumerInfo)> {
        let mut all = Vec::new();
        for (stream, id) in &self.names {
            all.extend(self.streams[id].consumers.values().map(|consumer| (consumer.pending(), stream, consumer)));
        }

        all.sort_by_key(|(pending, ..)| Reverse(*pending));
        all.into_iter().take(max).map(|(_, stream, consumer)| (stream.clone(), consumer.info())).collect()
    }

    /// The number of messages that the consumers of a stream have given up.
    pub fn dead_count(&self, stream_id: u64) -> u64 {
        let consumers = self.streams.get(&stream_id).into_iter().flat_map(|stream| stream.consumers.unusual());
        consumers.map(|consumer| consumer.progress.dead).sum()
    }

    /// One page of the streams.
    pub fn list(&self, list: &List) -> Result<Response, Rejection> {
        if let Some(bucket) = list.name.as_deref().and_then(|name| self.former_copy(name)) {
            return Ok(Response::Streams(vec![bucket.info()], None));
        }

        let streams = self.listed(list)?.map(Stream::info);
        let (streams, more) = page_of(streams, |info| (&info.config.name, size_of_texts(&info.config.topics)));
        Ok(Response::Streams(streams, more))
    }

    pub(crate) fn listed(&self, list: &List) -> Result<impl Iterator<Item = &Stream>, Rejection> {
        let (names, pattern) = match list.name.as_deref() {
            Some(name) => (self.named(name).map(|_| (Bound::Included(name), Bound::Included(name)))?, &None),
            None => (after(&list.after), &list.pattern),
        };
        let wanted = if pattern.is_some() { parse_patterns(pattern.as_slice())? } else { Vec::new() };
        let streams = self.names.range::<str, _>(names).map(|(_, id)| &self.streams[id]);
        Ok(streams.filter(move |stream| wanted.iter().all(|a| stream.patterns.iter().any(|b| overlaps(a, b)))))
    }

    /// One page of a stream's consumers.
    pub fn list_consumers(&self, stream: &str, last: &str) -> Result<Response, Rejection> {
        let stream = self.named(stream)?;
        let wanted = if Request::is_for_one_consumer(last) { 1 } else { usize::MAX };
        let consumers = stream.consumers.range(after(last)).take(wanted).map(Consumer::info);
        let (consumers, more) = page_of(consumers, |info| (&info.config.name, size_of_texts(&info.config.filter)));
        Ok(Response::Consumers(Box::new(stream.info()), consumers, more))
    }

    /// Selects the current value of a key, if it has one.
    pub fn get(&self, topic: &str) -> Result<Selection, Rejection> {
        let stream = self.storing(topic)?;
        let value = stream.current(topic, &*self.common.tables).map(|run| Piece::single(&run, run.last));
        Ok(Selection::new(value.into_iter().collect(), Page::of_key(stream.may_lag())))
    }

    /// Selects a reader's next page. It includes live messages that were just replaced or acknowledged.
    /// The tables no longer refer to those, so the log may have deleted their bytes.
    pub fn fetch(&self, fetch: &Fetch) -> Result<Selection, Rejection> {
        self.fetch_up_to(fetch, PAGE_BYTES, usize::MAX)
    }

    /// Like [`fetch`](Self::fetch), but the page has at most `max_bytes` and `max_runs`, or one run.
    pub fn fetch_up_to(&self, fetch: &Fetch, max_bytes: usize, max_runs: usize) -> Result<Selection, Rejection> {
        let mut page = Page { next: fetch.from.max(1), at_end: true, ..Page::default() };
        if fetch.stream_id > self.last_id {
            // This replica has not applied the stream's creation yet.
            return Ok(Selection::new(Vec::new(), page));
        }
        let stream = self.with_id_and_name(fetch.stream_id, &fetch.stream)?;
        let (filter, tables) = (Filter::new(&fetch.topics, fetch.filtered)?, &*self.common.tables);
        let first_live = fetch.live_after.saturating_add(1);
        let since_ms = self.common.calendar.time_of_fetch(fetch.since_ms);
        if since_ms > 0 {
            // The times of dropped messages are gone, so those before the first page count as one.
            let is_reader = fetch.live_after < u64::MAX / 2 && fetch.since_ms & Calendar::STEADY == 0;
            if is_reader && !fetch.current_only && page.next <= stream.trimmed && since_ms <= stream.dropped_time {
                page.missed = if page.next == 1 { 1 } else { stream.trimmed + 1 - page.next };
            }

            let since = stream.index.first_since(since_ms, page.next, tables);
            page.next = page.next.max(since.unwrap_or(stream.last_seq + 1).min(first_live));
        }
        // Gaps count as missed among the live messages, so only the ones before them may be skipped by topic.
        let live_from = page.next.max(first_live);
        let earlier = (page.next < first_live).then(|| filter.candidates_to_read(&stream.index, page.next, tables));
        let chunks = self.common.replaced.runs(stream.id, &filter.0, page.next);
        let earlier = merged(earlier.into_iter().flatten(), chunks).take_while(|run| run.last < first_live);
        let recent = self.common.recent.range((stream.id, live_from)..=(stream.id, u64::MAX));
        let mut runs =
            earlier.chain(merged(stream.index.from(live_from, tables), recent.map(|(_, (run, _))| run.clone())));
        let (mut pieces, mut bytes, mut steps) = (Vec::new(), 0, 0);
        while steps < MAX_SCAN {
            let run = runs.next();
            let first = run.as_ref().map_or(stream.last_seq + 1, Run::first).max(page.next);
            let missed = missed_between(page.next, first, stream.trimmed + 1, first_live);
            let is_full =
                run.as_ref().is_some_and(|run| pieces.len() >= max_runs || bytes + run.response_bytes() > max_bytes);
            if !pieces.is_empty() && (missed > 0 || is_full || bytes > max_bytes) {
                break;
            }
            page.missed += missed;
            page.next = run.as_ref().map_or(first, |run| run.last + 1);
            let Some(run) = run else { break };
            let matches = filter.matches(&run.label.topic) && run.time >= since_ms;
            let must_be_current = matches && fetch.current_only && run.last < first_live;
            // Looking up a key takes as long as reading eight runs.
            steps += if must_be_current { 8 } else { 1 };
            if matches && (!must_be_current || stream.is_current(&run, tables)) {
                bytes += run.response_bytes();
                pieces.push(Piece { run: run.part(first, run.last), deliveries: 0 });
            }
        }
        page.at_end = page.next > stream.last_seq;

        // Copies, and readers that start with a time or with the current values, never ask.
        if fetch.live_after < u64::MAX / 2 && fetch.since_ms == 0 && !fetch.current_only {
            // `missed` has the gaps before and after these.
            let numbers = fetch.from.max(stream.trimmed + 1)..page.next.min(first_live);
            let stretch = Stretch { numbers, filter: &filter, started_at: u64::MAX };
            page.set_removed((!stream.has_discarded(fetch.from)).then(|| stream.removed_in(stretch, &self.common)));
        }
        Ok(Selection::new(pieces, page))
    }
}

/// How many messages of the gap `from..to` a reader has missed. Gaps between `first_kept` and `first_live` are
/// replaced values and finished jobs from before the reader started, which only one that resumes expects.
fn missed_between(from: u64, to: u64, first_kept: u64, first_live: u64) -> u64 {
    to - from - to.min(first_live).saturating_sub(from.max(first_kept))
}

pub(crate) const fn after(name: &str) -> (Bound<&str>, Bound<&str>) {
    (Bound::Excluded(name), Bound::Unbounded)
}

pub(crate) fn size_of_texts(texts: &[String]) -> usize {
    texts.iter().map(|text| text.len() + 8).sum()
}

/// Takes the rows that fit into a response, and the last one's name if more may follow. `texts` gives a row's name and
/// the size of its other texts.
pub(crate) fn page_of<T>(rows: impl Iterator<Item = T>, texts: fn(&T) -> (&String, usize)) -> (Vec<T>, Option<String>) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows {
        let (name, size) = texts(&row);
        bytes += 256 + name.len() + size;
        let more = (bytes > PAGE_BYTES).then(|| name.clone());
        page.push(row);
        if more.is_some() {
            return (page, more);
        }
    }
    (page, None)
}
