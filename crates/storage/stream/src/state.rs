//! The parts of the state. The operations on them are in files of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_topic::{Pattern, PatternTrie};
use sinew_wire::stream::{DEAD_LETTERS, Lineage, Rejection, Response, Sequence, Series, StreamKind, StreamLimit};

use crate::clients::Clients;
use crate::common::{
    CODES_FORMAT, COPIES_FORMAT, Common, FILTERS_FORMAT, INCARNATIONS_FORMAT, JOBS_FORMAT, LEASES_FORMAT, MARKS_FORMAT,
    ORDER_FORMAT, OUTAGES_FORMAT, OWNERS_FORMAT, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, RULES_FORMAT,
};
use crate::ids::Ids;
use crate::incarnation::{Removed, incarnation};
use crate::item::ClientId;
use crate::lookup::Lookup;
use crate::stream::Stream;
use crate::tables::{MemoryTables, Tables};
use crate::tally::Exhausted;
use crate::trash::Trash;

/// The bits of a stream id above these hold the time of the last forced recovery.
const COUNTER_BITS: u32 = 20;

/// A copy that has missed more restores of its source than this starts again, as if the source were new.
const MAX_RESTORES: usize = 16;

/// All streams of a log, as they are after some batch.
#[derive(Debug)]
pub struct State {
    pub(crate) streams: BTreeMap<u64, Stream>,
    pub(crate) names: BTreeMap<String, u64>,
    pub(crate) routes: PatternTrie<u64>,
    pub(crate) lookup: Lookup,
    pub(crate) last_id: u64,
    /// The owner of the newest consumer's keys in the tables.
    pub(crate) last_consumer: u64,
    pub(crate) common: Common,
    pub(crate) clients: Clients,
    pub(crate) ids: Ids,
    pub(crate) trash: Trash,
    pub(crate) removed: Removed,
    /// The next deadline of each stream that has one, with the stream's id.
    pub(crate) timers: BTreeSet<(u64, u64)>,
    /// The streams that the current batch has touched.
    pub(crate) changed: BTreeSet<u64>,
    /// Whether the current batch has changed `routes`, or a consumer that pushes.
    pub(crate) topics_changed: bool,
    /// The names of the streams that the current batch has removed or replaced.
    pub(crate) detached: BTreeSet<String>,
    /// The consumers whose streams the current batch has removed, or given other settings.
    pub(crate) disturbed: Vec<(u64, Arc<str>)>,
    /// The messages that consumers with rules have given up in the current batch.
    pub(crate) exhausted: Vec<Exhausted>,
}

impl Default for State {
    fn default() -> Self {
        Self::new(Box::new(MemoryTables::default()))
    }
}

impl State {
    /// The state of a new log, in the first format. `tables` must be empty.
    pub fn new(tables: Box<dyn Tables>) -> Self {
        let (streams, names, routes, clients, ids, trash, timers, changed) = Default::default();
        let common = Common::new(tables);
        Self {
            streams,
            names,
            routes,
            lookup: Lookup::default(),
            last_id: 0,
            last_consumer: 0,
            removed: Removed::default(),
            common,
            clients,
            ids,
            trash,
            timers,
            changed,
            topics_changed: false,
            detached: BTreeSet::new(),
            disturbed: Vec::new(),
            exhausted: Vec::new(),
        }
    }

    /// Applies all later batches in this format, from `UNBOUNDED_FORMAT` on. Every replica must do so after the same batch.
    pub fn switch_format(&mut self, format: u8) {
        (self.common.has_rules, self.common.has_copies) = (format >= RULES_FORMAT, format >= COPIES_FORMAT);
        self.common.has_fast_filters = format >= FILTERS_FORMAT;
        self.common.has_jobs = format >= JOBS_FORMAT;
        self.common.has_leases = format >= LEASES_FORMAT;
        self.common.has_incarnations = format >= INCARNATIONS_FORMAT;
        self.common.has_plain_writes = format >= PLAIN_WRITES_FORMAT;
        self.common.has_replies = format >= REPLIES_FORMAT;
        self.common.has_owners = format >= OWNERS_FORMAT;
        self.common.excuses_outages = format >= OUTAGES_FORMAT;
        self.common.has_marks = format >= MARKS_FORMAT;
        self.common.has_codes = format >= CODES_FORMAT;
        self.common.has_order = format >= ORDER_FORMAT;
        for stream in self.streams.values_mut().filter(|_| self.common.has_copies) {
            stream.lineage.get_or_insert_with(|| Lineage { born: self.common.now, ..Lineage::default() });
        }
        if !std::mem::replace(&mut self.common.is_unbounded, true) {
            for stream in self.streams.values_mut().filter(|stream| stream.config.kind == StreamKind::Queue) {
                stream.consumers.edit_all(|consumer| consumer.set_delayed_aside(stream.last_seq + 1));
            }
        }
    }

    /// Whether the log's format has rules.
    pub const fn has_rules(&self) -> bool {
        self.common.has_rules
    }

    /// Whether the log's format has order per key and errors.
    pub const fn has_jobs(&self) -> bool {
        self.common.has_jobs
    }

    /// Whether the log's format has the operations on leases.
    pub const fn has_leases(&self) -> bool {
        self.common.has_leases
    }

    /// Whether the log's format has copies.
    pub const fn has_copies(&self) -> bool {
        self.common.has_copies
    }

    /// Whether the log's format has [`crate::Item::Plain`].
    pub const fn has_plain_writes(&self) -> bool {
        self.common.has_plain_writes
    }

    /// Whether the log's format has the setting `replies`.
    pub const fn has_replies(&self) -> bool {
        self.common.has_replies
    }

    /// Whether the log's format has `Verdict::Postpone`.
    pub const fn has_codes(&self) -> bool {
        self.common.has_codes
    }

    /// Whether the log stores arrays as they are. Release 0.2.0 can open a log of an earlier format, and knows none.
    pub const fn has_arrays(&self) -> bool {
        // Both came with format 10.
        self.common.has_order
    }

    /// Its tables.
    pub fn tables(&self) -> &dyn Tables {
        &*self.common.tables
    }

    /// The log time at which something expires, or 0 during a large job. The leader then adds a batch, even an empty one.
    pub fn next_due(&self) -> Option<u64> {
        let streams = self.timers.first().map(|(due, _)| *due);
        let timers = [streams, self.common.replaced.due(), self.ids.outages.due()];
        if self.trash.is_empty() { timers.into_iter().flatten().min() } else { Some(0) }
    }

    /// The names of all streams.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    /// The patterns that clients can publish to a stream, if any, and whether it has opted out of acknowledging.
    pub fn published_to(&self, name: &str) -> Option<(&[String], bool)> {
        let stream = self.named(name).ok().filter(|stream| name != DEAD_LETTERS && !stream.patterns.is_empty())?;
        Some((stream.subjects(), stream.rules().is_some_and(|rules| rules.no_ack)))
    }

    /// The topics of all streams.
    pub fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.streams.values().flat_map(|stream| &stream.patterns)
    }

    /// The size of the table that a limit bounds; 0 for limits per stream or client.
    pub fn used(&self, limit: StreamLimit) -> usize {
        match limit {
            StreamLimit::Streams => self.streams.len(),
            StreamLimit::Keys => self.common.keys as usize,
            StreamLimit::Ids => self.ids.len as usize,
            StreamLimit::Clients => self.clients.known.len(),
            StreamLimit::Runs => self.common.runs as usize,
            _ => 0,
        }
    }

    /// Whether a limit holds in the log's format.
    pub const fn has_limit(&self, limit: StreamLimit) -> bool {
        !(self.common.is_unbounded && matches!(limit, StreamLimit::Keys | StreamLimit::Ids | StreamLimit::Runs))
    }

    pub(crate) fn admit(&self, limit: StreamLimit) -> Result<(), Rejection> {
        if self.has_limit(limit) { limit.admit(self.used(limit)) } else { Ok(()) }
    }

    /// The session through which a client has last stored a message, if this replica knows it.
    pub fn last_session(&self, client: &ClientId) -> Option<u64> {
        self.clients.last_session(client)
    }

    /// The response to a write that must not be executed.
    pub(crate) fn intercept(&self, client: &ClientId, sequence: Sequence) -> Option<Response> {
        let max_open = if self.has_plain_writes() { Series::OPEN_WRITES } else { StreamLimit::OpenWrites.allowed() };
        self.clients.intercept(client, sequence, max_open)
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Stream, Rejection> {
        self.names.get(name).map(|id| &self.streams[id]).ok_or_else(|| Rejection::NoSuchStream(name.to_owned()))
    }

    /// Whether the id is that of a stream with another name.
    pub fn is_misnamed(&self, id: u64, name: &str) -> bool {
        self.streams.get(&id).is_some_and(|stream| stream.config.name != name)
    }

    /// Refuses the id of another stream, because the client's node has checked the permissions only for the name.
    pub(crate) fn with_id_and_name(&self, id: u64, name: &str) -> Result<&Stream, Rejection> {
        if self.is_misnamed(id, name) {
            return Err(Rejection::NoSuchStream(name.to_owned()));
        }

        self.with_id(id, name)
    }

    /// From format 6 on, the name must fit too. The items of older formats were applied by the id alone.
    pub(crate) fn with_id(&self, id: u64, name: &str) -> Result<&Stream, Rejection> {
        let stream = self.streams.get(&id).filter(|stream| !self.has_plain_writes() || stream.config.name == name);
        stream.ok_or_else(|| match self.names.get(name) {
            Some(current) if current >> COUNTER_BITS != id >> COUNTER_BITS => Rejection::Store(format!(
                "{name} was recovered or restored, and may reuse sequence numbers; start reading it again"
            )),
            _ => Rejection::NoSuchStream(name.to_owned()),
        })
    }

    /// Gives every stream a new id, which ends its open readers and workers. After a forced recovery they would
    /// otherwise skip or acknowledge new messages that reuse the numbers of lost ones.
    pub fn renew_stream_ids(&mut self, clock_ms: u64) {
        self.common.term.renew(clock_ms);
        self.last_id = clock_ms.max((self.last_id >> COUNTER_BITS) + 1) << COUNTER_BITS;
        let renewed: BTreeMap<u64, u64> = self.streams.keys().copied().zip(self.last_id + 1..).collect();
        self.last_id += renewed.len() as u64;
        for (&old, &id) in &renewed {
            let mut stream = Stream { id, ..self.detach(old) };
            if let Some(lineage) = &mut stream.lineage {
                let kept = usize::from(incarnation(lineage).is_some());
                let restores = &mut lineage.restores;
                restores.drain(kept..restores.len().saturating_sub(MAX_RESTORES - 1).max(kept));
                restores.push((old, stream.last_seq));
            }
            self.attach(stream);
        }
        self.reschedule();
    }

    /// After a forced recovery, makes every stream go on above the numbers that clients may have seen.
    pub fn skip_ahead(&mut self, clock_ms: u64) {
        let clock_ms = clock_ms.max(self.common.now);
        self.streams.values_mut().for_each(|stream| stream.skip_ahead(clock_ms, &self.common));
    }

    /// The date of the last forced recovery, if there was one.
    pub(crate) fn recovered_at(&self) -> Option<u64> {
        Some(self.last_id >> COUNTER_BITS).filter(|date| *date > 0)
    }

    /// Whether both have the same streams and consumers, with the same numbers and counts. It reads no tables.
    pub fn has_totals_of(&self, other: &Self) -> bool {
        let totals = |stream: &Stream| {
            let Stream { id, last_seq, keys, index, config, lineage, consumers, .. } = stream;
            let consumers: Vec<_> = consumers.values().map(|it| (it.info(), consumers.progress(it).next)).collect();
            (
                [*id, *last_seq, index.runs, index.messages, index.bytes],
                *keys,
                config.clone(),
                lineage.clone(),
                consumers,
            )
        };
        self.streams.values().map(totals).eq(other.streams.values().map(totals))
    }

    pub(crate) fn storing(&self, topic: &str) -> Result<&Stream, Rejection> {
        let mut found = None;
        self.routes.for_each_match(topic, |id| found = self.streams.get(&id));
        found.ok_or_else(|| Rejection::NoStreamFor(topic.to_owned()))
    }

    /// Gives access to an existing stream, and records that it has changed.
    pub(crate) fn edit(&mut self, id: u64) -> (&mut Stream, &mut Common) {
        self.changed.insert(id);
        (self.streams.get_mut(&id).expect("the caller has looked the stream up"), &mut self.common)
    }

    /// Call it after a change of an attached stream's rules, sources, login or timetable.
    pub(crate) fn reindex(&mut self, id: u64) {
        self.lookup.insert(&self.streams[&id]);
    }

    pub(crate) fn reindex_all(&mut self) {
        self.streams.values().for_each(|stream| self.lookup.insert(stream));
    }

    /// Makes the waiting pulls of a stream look at it again.
    pub(crate) fn disturb_consumers(&mut self, id: u64) {
        let names = self.streams[&id].consumers.values().map(|consumer| Arc::from(consumer.config.name.as_str()));
        self.disturbed.extend(names.map(|name| (id, name)));
    }

    pub(crate) fn attach(&mut self, stream: Stream) {
        self.lookup.insert(&stream);
        stream.patterns.iter().for_each(|pattern| _ = self.routes.insert(pattern, stream.id));
        self.names.insert(stream.config.name.clone(), stream.id);
        self.changed.insert(stream.id);
        self.topics_changed = true;
        self.streams.insert(stream.id, stream);
    }

    pub(crate) fn detach(&mut self, id: u64) -> Stream {
        self.disturb_consumers(id);
        self.lookup.remove(id);
        let mut stream = self.streams.remove(&id).expect("the caller has looked the stream up");
        stream.patterns.iter().for_each(|pattern| _ = self.routes.remove(pattern, &id));
        self.names.remove(&stream.config.name);
        self.detached.insert(stream.config.name.clone());
        if let Some(due) = stream.due.take() {
            self.timers.remove(&(due, id));
        }
        self.changed.insert(id);
        self.topics_changed = true;
        stream
    }
}
