//! Finds single messages, and lists topics.

use sinew_topic::Pattern;
use sinew_wire::stream::{PAGE_BYTES, Page, Rejection, Response, Scope, TopicInfo, TopicQuery, Which};

use crate::common::MAX_SCAN;
use crate::filter::Filter;
use crate::index::Index;
use crate::key::Reader;
use crate::read::Selection;
use crate::run::Piece;
use crate::state::State;
use crate::tables::Tables;

/// The most numbers that one response looks up.
const MAX_NUMBERS: usize = 512;
/// The entries of the topic index that one page of topics reads.
const MAX_ENTRIES: usize = 4 * MAX_SCAN;
/// After this many entries of one topic, jumping to its end is faster than reading on.
const JUMP_AFTER: usize = 256;
/// Marks a continuation whose topic is complete. The rest of its number is a message of the last topic that was passed,
/// or 0. That topic is outside the filter, so its name is not for the client.
const PASSED: u64 = 1 << 63;

impl State {
    /// Selects single messages.
    pub fn select(&self, scope: &Scope, which: &Which) -> Result<Selection, Rejection> {
        let stream = self.with_id_and_name(scope.stream_id, &scope.stream)?;
        let (index, page) = (&stream.index, Page::of_key(stream.may_lag()));
        let (filter, tables) = (Filter::new(&scope.topics, scope.filtered)?, &*self.common.tables);
        let (pieces, next) = match which {
            Which::Numbers(numbers) => by_number(index, &filter, numbers, tables),
            Which::Last(through) => last_to_read(index, &filter, index.last_seq.min(*through), tables),
        };
        Ok(Selection::new(pieces, Page { next: next.unwrap_or(0), at_end: next.is_none(), ..page }))
    }

    /// One page of a stream's topics.
    pub fn topics(&self, scope: &Scope, query: &TopicQuery) -> Result<Response, Rejection> {
        let index = &self.with_id_and_name(scope.stream_id, &scope.stream)?.index;
        let (filter, tables) = (Filter::new(&scope.topics, scope.filtered)?, &*self.common.tables);
        let (prefix, mut listing) = (index.topics(), Listing::new(query, &filter));
        let matching = prefix.clone().bytes(common_prefix(&filter.0));
        let mut from = match &query.after {
            None => matching.clone(),
            Some((topic, seq)) if seq & PASSED == 0 => prefix.clone().text(topic).number(*seq).end(),
            Some((topic, seq)) => {
                let passed = index.get(seq & !PASSED, tables);
                prefix.clone().text(passed.as_ref().map_or(topic, |run| topic.max(&run.label.topic))).end()
            }
        };
        loop {
            let mut is_stopped = false;
            tables.scan(std::cmp::max(&from[..], &matching[..]), &matching.end(), &mut |key, value| {
                let mut fields = Reader::after(&prefix, key);
                is_stopped = !listing.add(fields.text(), fields.number(), Reader(value).number());
                !is_stopped
            });
            if !is_stopped {
                return Ok(Response::Topics(listing.rows, None));
            } else if listing.may_jump() {
                let last = last_message_on(index, &listing.topic, query.through, tables);
                listing.finish_topic(last);
                from = prefix.clone().text(&listing.topic).end();
            }
            if listing.is_full() {
                return Ok(Response::Topics(listing.rows, Some(listing.position)));
            }
        }
    }

    /// One page of the keys of a bucket that have a value.
    pub fn keys(&self, scope: &Scope, after: Option<(String, u64)>) -> Result<Response, Rejection> {
        let stream = self.with_id_and_name(scope.stream_id, &scope.stream)?;
        let mut page = self.topics(scope, &TopicQuery { after, through: u64::MAX, counted: false })?;
        if let Response::Topics(rows, _) = &mut page
            && stream.index.markers > 0
        {
            rows.retain(|row| stream.current(&row.topic, &*self.common.tables).is_some());
        }
        Ok(page)
    }
}

/// A page of topics in the making.
struct Listing<'a> {
    query: &'a TopicQuery,
    filter: &'a Filter,
    rows: Vec<TopicInfo>,
    bytes: usize,
    entries: usize,
    /// The topic of the last entry, whether it matches, and its entries so far.
    topic: String,
    matches: bool,
    in_topic: usize,
    /// The continuation.
    position: (String, u64),
}

impl<'a> Listing<'a> {
    fn new(query: &'a TopicQuery, filter: &'a Filter) -> Self {
        let position = query.after.clone().unwrap_or_default();
        Self {
            query,
            filter,
            rows: Vec::new(),
            bytes: 0,
            entries: 0,
            topic: String::new(),
            matches: false,
            in_topic: 0,
            position,
        }
    }

    /// Takes the next entry of the topic index. Returns whether the scan should go on.
    fn add(&mut self, topic: &str, last: u64, messages: u64) -> bool {
        if topic != self.topic {
            topic.clone_into(&mut self.topic);
            (self.matches, self.in_topic) = (self.filter.matches(topic), 0);
            if self.matches {
                topic.clone_into(&mut self.position.0);
            }
        }
        (self.entries, self.in_topic) = (self.entries + 1, self.in_topic + 1);
        self.position.1 = if self.matches { last } else { last | PASSED };
        let included = messages.saturating_sub(last.saturating_sub(self.query.through));
        if self.matches && included > 0 {
            self.count(last.min(self.query.through), if self.query.counted { included } else { 0 });
        }
        !self.is_full() && !self.may_jump()
    }

    fn count(&mut self, last: u64, messages: u64) {
        match self.rows.last_mut().filter(|row| row.topic == self.topic) {
            Some(row) => (row.last_seq, row.messages) = (last, row.messages + messages),
            None => {
                self.bytes += self.topic.len() + 24;
                self.rows.push(TopicInfo::new(self.topic.clone(), messages, last));
            }
        }
    }

    const fn may_jump(&self) -> bool {
        self.in_topic >= JUMP_AFTER && !(self.matches && self.query.counted)
    }

    fn finish_topic(&mut self, last: Option<u64>) {
        if let Some(last) = last.filter(|_| self.matches) {
            self.count(last, 0);
        }
        (self.entries, self.position.1) = (self.entries + JUMP_AFTER, self.position.1 | PASSED);
    }

    const fn is_full(&self) -> bool {
        self.bytes >= PAGE_BYTES || self.entries >= MAX_ENTRIES
    }
}

/// What all topics that match any of the patterns start with.
fn common_prefix(patterns: &[Pattern]) -> &[u8] {
    let prefixes = patterns.iter().map(|pattern| pattern.literal_prefix().as_bytes());
    prefixes.reduce(|a, b| &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]).unwrap_or_default()
}

pub(crate) fn last_message_on(index: &Index, topic: &str, through: u64, tables: &dyn Tables) -> Option<u64> {
    // No run goes on beyond the end of the stream.
    let inside = (through < index.last_seq).then(|| index.get(through, tables)).flatten();
    let inside = inside.filter(|run| run.label.topic == topic);
    inside.map(|_| through).or_else(|| index.last_on(topic, through, tables))
}

fn by_number(index: &Index, filter: &Filter, numbers: &[u64], tables: &dyn Tables) -> (Vec<Piece>, Option<u64>) {
    let (mut pieces, mut bytes) = (Vec::new(), 0);
    for (position, &seq) in numbers.iter().enumerate() {
        let run = index.get(seq, tables).filter(|run| filter.matches(&run.label.topic));
        bytes += run.as_ref().map_or(0, |run| run.response_bytes());
        if position == MAX_NUMBERS || (bytes > PAGE_BYTES && !pieces.is_empty()) {
            return (pieces, Some(seq));
        }
        pieces.extend(run.map(|run| Piece::single(&run, seq)));
    }
    (pieces, None)
}

/// Like [`last`], which a conditional write uses, and which must therefore give up at the same point in all releases.
fn last_to_read(index: &Index, filter: &Filter, through: u64, tables: &dyn Tables) -> (Vec<Piece>, Option<u64>) {
    let (pieces, next) = last(index, filter, through, tables);
    let Some((end, all)) = next.and_then(|end| Some((end, filter.list(index, 0, tables)?))) else {
        return (pieces, next);
    };
    let run = all.into_iter().rfind(|last| *last <= end).and_then(|last| index.get(last, tables));
    (run.iter().map(|run| Piece::single(run, run.last)).collect(), None)
}

pub(crate) fn last(index: &Index, filter: &Filter, through: u64, tables: &dyn Tables) -> (Vec<Piece>, Option<u64>) {
    let single = |seq: u64| index.get(seq, tables).map(|run| Piece::single(&run, seq));
    if let Some(topics) = filter.literal_topics() {
        let seq = topics.filter_map(|topic| last_message_on(index, topic, through, tables)).max();
        return (seq.and_then(single).into_iter().collect(), None);
    }
    let Some(mut end) = index.get(through, tables).map(|_| through).or_else(|| index.before(through, tables)) else {
        return (Vec::new(), None);
    };
    // Tables are read forwards much faster than backwards, so this looks at ever larger windows.
    for window in [1, 256, MAX_SCAN as u64] {
        let start = end.saturating_sub(window) + 1;
        let runs = index.from(start, tables).take_while(|run| run.first() <= end);
        if let Some(run) = runs.filter(|run| filter.matches(&run.label.topic)).last() {
            return (vec![Piece::single(&run, run.last.min(end))], None);
        }
        end = start - 1;
    }
    (Vec::new(), Some(end).filter(|end| *end > 0))
}
