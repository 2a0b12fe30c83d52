//! The tables of the state. The operations on them are in files of their own.

use std::collections::{BTreeMap, BTreeSet};

use sinew_topic::{Pattern, PatternTrie};
use sinew_wire::stream::{Rejection, StreamLimit};

use crate::clients::Clients;
use crate::ids::Ids;
use crate::index::Location;
use crate::stream::{Common, Stream};

/// The bits of a stream id above these hold the time of the last forced recovery.
const COUNTER_BITS: u32 = 20;

/// All streams of a log, as they are after some batch.
#[derive(Debug, Default)]
pub struct State {
    pub(crate) streams: BTreeMap<u64, Stream>,
    pub(crate) names: BTreeMap<String, u64>,
    pub(crate) routes: PatternTrie<u64>,
    pub(crate) last_id: u64,
    pub(crate) common: Common,
    pub(crate) clients: Clients,
    pub(crate) ids: Ids,
    /// The next deadline of each stream that has one, with the stream's id.
    pub(crate) timers: BTreeSet<(u64, u64)>,
    /// The streams that the current batch has touched.
    pub(crate) changed: BTreeSet<u64>,
    /// Whether the current batch has changed `routes`.
    pub(crate) topics_changed: bool,
}

impl State {
    /// The log time at which something expires. The leader then adds a batch, even an empty one.
    pub fn next_due(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// The parts of the log that hold stored messages. They may repeat.
    pub fn live(&self) -> impl Iterator<Item = Location> {
        let runs = self.streams.values().flat_map(|stream| stream.index.from(0));
        runs.map(|run| run.span.block).filter(|block| block.len > 0)
    }

    /// The topics of all streams.
    pub fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.streams.values().flat_map(|stream| &stream.patterns)
    }

    /// The size of the table that a limit bounds; 0 for limits per stream or client.
    pub fn used(&self, limit: StreamLimit) -> usize {
        match limit {
            StreamLimit::Streams => self.streams.len(),
            StreamLimit::Keys => self.common.keys,
            StreamLimit::Ids => self.ids.by_expiry.len(),
            StreamLimit::Clients => self.clients.known.len(),
            StreamLimit::Runs => self.common.runs,
            _ => 0,
        }
    }

    pub(crate) fn admit(&self, limit: StreamLimit) -> Result<(), Rejection> {
        limit.admit(self.used(limit))
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Stream, Rejection> {
        self.names.get(name).map(|id| &self.streams[id]).ok_or_else(|| Rejection::NoSuchStream(name.to_owned()))
    }

    pub(crate) fn with_id(&self, id: u64, name: &str) -> Result<&Stream, Rejection> {
        self.streams.get(&id).ok_or_else(|| match self.names.get(name) {
            Some(current) if current >> COUNTER_BITS != id >> COUNTER_BITS => Rejection::Store(format!(
                "{name} was recovered or restored, and may reuse sequence numbers; start reading it again"
            )),
            _ => Rejection::NoSuchStream(name.to_owned()),
        })
    }

    /// Gives every stream a new id, which ends its open readers and workers. After a forced recovery they would
    /// otherwise skip or acknowledge new messages that reuse the numbers of lost ones.
    pub fn renew_stream_ids(&mut self, clock_ms: u64) {
        self.last_id = clock_ms.max((self.last_id >> COUNTER_BITS) + 1) << COUNTER_BITS;
        let renewed: BTreeMap<u64, u64> = self.streams.keys().copied().zip(self.last_id + 1..).collect();
        self.last_id += renewed.len() as u64;
        for (&old, &id) in &renewed {
            let stream = Stream { id, ..self.detach(old) };
            self.attach(stream);
        }
        for (&(expires, old, seq), message_id) in &std::mem::take(&mut self.ids).by_expiry {
            if let Some(&stream) = renewed.get(&old) {
                self.ids.insert(expires, stream, seq, message_id);
            }
        }
        self.reschedule();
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

    pub(crate) fn attach(&mut self, stream: Stream) {
        stream.patterns.iter().for_each(|pattern| _ = self.routes.insert(pattern, stream.id));
        self.names.insert(stream.config.name.clone(), stream.id);
        self.changed.insert(stream.id);
        self.topics_changed = true;
        self.streams.insert(stream.id, stream);
    }

    pub(crate) fn detach(&mut self, id: u64) -> Stream {
        let mut stream = self.streams.remove(&id).expect("the caller has looked the stream up");
        stream.patterns.iter().for_each(|pattern| _ = self.routes.remove(pattern, &id));
        self.names.remove(&stream.config.name);
        if let Some(due) = stream.due.take() {
            self.timers.remove(&(due, id));
        }
        self.changed.insert(id);
        self.topics_changed = true;
        stream
    }
}
