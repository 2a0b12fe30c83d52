//! Describes streams and consumers with their rules.

use std::ops::Bound;

use sinew_wire::codec;
use sinew_wire::stream::{
    CatalogPage, CatalogRow, CatalogStream, ConsumerDetails, List, Mark, PAGE_BYTES, Rejection, Response, StreamDetails,
};

use crate::common::{Common, MAX_SCAN};
use crate::consumer::{Activity, Consumer};
use crate::read::{after, page_of, size_of_texts};
use crate::state::State;
use crate::stream::Stream;
use crate::tables::Tables;

/// A stream without keys counts up to this many topics.
const MAX_TOPICS: usize = 1_000;

const MAX_GAPS: usize = 10_000;

impl State {
    /// One page of the streams.
    pub fn stream_details(&self, list: &List, with_gaps: bool) -> Result<Response, Rejection> {
        let tables = &*self.common.tables;
        let streams = self.listed(list)?.map(|stream| {
            let mut details = stream.details(&self.common);
            if list.name.is_some() {
                details.topics = details.topics.or_else(|| stream.count_topics(tables));
                details.gaps = if with_gaps { stream.gaps(tables) } else { Vec::new() };
            }
            details
        });
        Ok(page_of_streams(streams))
    }

    /// One page of the streams, with the patterns that are published to them in place of those that they hold.
    pub fn subjects(&self, list: &List) -> Result<Response, Rejection> {
        let streams = self.listed(list)?.map(|stream| {
            let mut details = stream.details(&self.common);
            details.config.topics = stream.subjects().to_vec();
            details
        });
        Ok(page_of_streams(streams))
    }

    /// One page of a stream's consumers, or the one with this name.
    pub fn consumer_details(&self, stream: &str, name: Option<&str>, last: &str) -> Result<Response, Rejection> {
        let stream = self.named(stream)?;
        let names = name.map_or_else(|| after(last), |name| (Bound::Included(name), Bound::Included(name)));
        let consumers = stream
            .consumers
            .range(names)
            .map(|consumer| consumer.details(stream.consumers.progress(consumer).next, self.tables()));
        let (consumers, more) = page_of(consumers, |details| {
            (&details.config.name, codec::encode(&details.rules).len() + size_of_texts(&details.config.filter))
        });
        Ok(Response::ConsumerDetails(Box::new(stream.details(&self.common)), consumers, more))
    }

    /// When a consumer was last used.
    pub fn activity(&self, stream: &str, consumer: &str) -> Activity {
        let found = self.named(stream).ok().and_then(|stream| stream.consumers.get(consumer));
        found.map(|consumer| consumer.activity).unwrap_or_default()
    }

    /// The rows of the catalog from `offset` on, as far as they fit into a response.
    pub fn catalog(&self, offset: usize) -> CatalogPage {
        page_of_rows(self.catalog_rows().skip(offset))
    }

    /// All rows of the catalog.
    pub fn catalog_rows(&self) -> impl Iterator<Item = CatalogRow> {
        self.streams.values().flat_map(catalog_rows)
    }

    /// The rows of one stream, with its own first. None if there is no such stream.
    pub fn catalog_rows_of(&self, name: &str) -> Vec<CatalogRow> {
        self.named(name).into_iter().flat_map(catalog_rows).collect()
    }
}

fn catalog_rows(stream: &Stream) -> impl Iterator<Item = CatalogRow> {
    let pushes = stream.consumers.unusual().filter_map(|consumer| {
        let (to, id) = (consumer.tally.as_ref()?.rules.push.clone()?, consumer.open.owner);
        Some(CatalogRow::Push { stream: stream.config.name.clone(), consumer: consumer.config.name.clone(), id, to })
    });
    let replies = stream.replies.map(|replies| CatalogRow::Replies { stream_id: stream.id, replies });
    std::iter::once(CatalogRow::Stream(stream.catalog_row())).chain(replies).chain(pushes)
}

fn page_of_rows(rows: impl Iterator<Item = CatalogRow>) -> CatalogPage {
    let mut page = CatalogPage::default();
    let mut bytes = 0;
    for row in rows {
        if bytes > PAGE_BYTES {
            page.has_more = true;
            break;
        }
        bytes += codec::encode(&row).len();
        page.rows.push(row);
    }
    page
}

fn page_of_streams(streams: impl Iterator<Item = StreamDetails>) -> Response {
    let (streams, more) = page_of(streams, |details| {
        let rules = details.rules.as_ref().map_or(0, |rules| rules.alias.len() + rules.notes.len());
        (&details.config.name, rules + size_of_texts(&details.config.topics))
    });
    Response::StreamDetails(streams, more)
}

impl Stream {
    fn details(&self, common: &Common) -> StreamDetails {
        StreamDetails {
            config: self.config.clone(),
            rules: self.rules().cloned(),
            id: self.id,
            created_ms: self.ruled.as_ref().map_or(0, |ruled| ruled.created),
            messages: self.index.messages,
            bytes: self.index.bytes,
            first: self
                .index
                .oldest()
                .map_or((self.last_seq + 1, 0), |run| (run.first(), common.calendar.date(run.time))),
            last: (self.last_seq, self.newest(&*common.tables).map_or(0, |run| common.calendar.date(run.time))),
            consumers: self.consumers.len() as u32,
            topics: self.keys.filter(|_| self.sweep.is_none()).or_else(|| self.index.few_topics()),
            gaps: Vec::new(),
        }
    }

    fn count_topics(&self, tables: &dyn Tables) -> Option<u64> {
        let after = |topic: &String| self.index.topic_after(topic, tables);
        let count = std::iter::successors(after(&String::new()), after).take(MAX_TOPICS + 1).count();
        (count <= MAX_TOPICS).then_some(count as u64)
    }

    fn gaps(&self, tables: &dyn Tables) -> Vec<u64> {
        let (mut gaps, Some(mut next)) = (Vec::new(), self.index.oldest().map(|run| run.last)) else {
            return Vec::new();
        };
        let runs = self.index.from(0, tables).map(|run| (run.first(), run.last));
        for (first, last) in runs.chain([(self.last_seq + 1, self.last_seq)]).take(8 * MAX_SCAN) {
            gaps.extend((next + 1..first).take(MAX_GAPS - gaps.len()));
            next = last;
        }
        gaps
    }

    pub(crate) fn catalog_row(&self) -> CatalogStream {
        CatalogStream {
            name: self.config.name.clone(),
            id: self.id,
            kind: self.config.kind,
            topics: self.subjects().to_vec(),
            alias: self.rules().map(|rules| rules.alias.clone()),
            allow_direct: self.rules().is_none_or(|rules| rules.allow_direct),
            no_ack: self.rules().is_some_and(|rules| rules.no_ack),
            has_max_age: self.config.keep.is_some(),
            has_max_count: self.config.keep_count.is_some(),
        }
    }
}

impl Consumer {
    fn details(&self, next: u64, tables: &dyn Tables) -> ConsumerDetails {
        // Without rules, a delivery has the number of its message.
        let mark = |next: u64| Mark { delivery: next - 1, seq: next - 1 };
        let oldest = self.open.leased.keys().next().map_or(next, |seq| *seq);
        let tally = self.tally.as_deref();

        // With an order, or after it was given back, a message may still wait for its first delivery when later ones are finished.
        let mut acknowledged = tally.map_or_else(
            || mark(oldest),
            |tally| if self.needs_acks() { tally.acknowledged() } else { tally.delivered },
        );
        if (self.lines.is_some() || (tally.is_some() && self.open.ready.len > 0))
            && let Some((seq, _)) = self.open.waiting_between(0, acknowledged.seq, 1, tables).pop()
        {
            acknowledged.seq = seq - 1;
        }

        ConsumerDetails {
            config: self.config.clone(),
            rules: tally.map(|tally| tally.rules.clone()),
            created_ms: tally.map_or(0, |tally| tally.created),
            delivered: tally.map_or_else(|| mark(next), |tally| tally.delivered),
            acknowledged,
            unacknowledged: if self.needs_acks() { self.unacknowledged() } else { 0 },
            redelivered: tally
                .map_or(0, |tally| tally.unacknowledged.values().filter(|(first, last)| first != last).count() as u64),
            undelivered: self.undelivered(),
            is_counting: self.uncounted.or_else(|| self.picking()).is_some(),
        }
    }
}
