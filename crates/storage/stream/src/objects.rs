//! Lists the chunks and descriptions of object stores, so that the leader can find chunks that nothing refers to.

use sinew_topic::OBJECT_PREFIX;
use sinew_wire::stream::{PAGE_BYTES, Purge, Rejection, Scope};

use crate::common::STEP;
use crate::key::{Fields, Reader, Section};
use crate::replaced::Replaced;
use crate::run::Piece;
use crate::state::State;
use crate::stream::Stream;

/// An upload writes its description last. After this long without a chunk, it counts as given up.
const UPLOAD_PAUSE_MS: u64 = 24 * 3_600_000;

/// A stream with the layout of JetStream's object store.
#[derive(Debug, Clone)]
pub struct ObjectStore {
    /// The stream's name.
    pub name: String,
    id: u64,
    /// What the topics start with. Those of chunks end with the id of their *upload*.
    chunks: String,
    descriptions: String,
}

impl ObjectStore {
    fn of(stream: &Stream) -> Option<Self> {
        // A copy may get the description of an object long after its chunks.
        let bucket = stream.config.name.strip_prefix("OBJ_").filter(|_| stream.sources().is_empty())?;
        let chunks = format!("{OBJECT_PREFIX}{bucket}.C.");
        let descriptions = format!("{OBJECT_PREFIX}{bucket}.M.");

        let has_layout =
            [&chunks, &descriptions].iter().all(|start| stream.config.topics.contains(&format!("{start}>")));
        has_layout.then(|| Self { name: stream.config.name.clone(), id: stream.id, chunks, descriptions })
    }

    /// Removes the chunks of an upload up to this number.
    pub fn purge(&self, upload: &str, through: u64) -> Purge {
        let topics = vec![format!("{}{upload}", self.chunks)];
        let scope = Scope { stream: self.name.clone(), stream_id: self.id, topics, filtered: true };
        Purge { scope, from: 0, through, limit: u64::MAX }
    }
}

impl State {
    /// The earlier versions of objects that downloads may still read.
    pub const fn replaced(&self) -> &Replaced {
        &self.common.replaced
    }

    /// Drops the oldest of them until the rest have at most `room` bytes. Replicas need not agree on that.
    pub fn shrink_replaced(&mut self, room: u64) {
        self.common.replaced.shrink_to(room);
    }

    /// Call it after messages were stored. Earlier versions get only the room that the stream's limit leaves.
    pub(crate) fn note_object_write(&mut self, id: u64, topic: &str, entries: &[u8]) {
        if !topic.starts_with(OBJECT_PREFIX) {
            return;
        }
        self.common.replaced.note_stored(id, topic, entries, self.common.now);

        let stream = &self.streams[&id];
        if let Some(limit) = stream.config.keep_bytes {
            self.common.replaced.shrink_stream_to(id, limit.saturating_sub(stream.index.bytes));
        }
    }

    /// The object stores whose chunks may be removed. In an import or a copy, a description may follow at any time.
    pub fn object_stores(&self) -> Vec<ObjectStore> {
        let is_open = |stream: &&Stream| {
            let imports = Fields::section(Section::Positions).text("$import").number(stream.index.owner);
            let is_imported = stream.rules().is_some_and(|rules| rules.importing)
                || self.common.tables.last(&imports, &imports.end()).is_some();
            stream.copy.is_none() && !is_imported && stream.check_removal(false).is_ok()
        };
        let mut stores: Vec<_> = self.streams.values().filter(is_open).filter_map(ObjectStore::of).collect();

        let positions = Fields::section(Section::Positions);
        self.common.tables.scan(&positions, &positions.end(), &mut |key, _| {
            let source = Reader::after(&positions, key).text();
            stores.retain(|store| !source.ends_with(&store.name));
            !stores.is_empty()
        });
        stores
    }

    /// The first upload with chunks whose id sorts after `after`.
    pub fn upload_after(&self, store: &ObjectStore, after: &str) -> Option<String> {
        let index = &self.streams.get(&store.id)?.index;
        let topic = index.topic_after(&format!("{}{after}", store.chunks), &*self.common.tables)?;
        topic.strip_prefix(&store.chunks).map(str::to_owned)
    }

    /// The number of an upload's last chunk, if that is so old that no other will follow.
    pub fn end_of_upload(&self, store: &ObjectStore, upload: &str) -> Option<u64> {
        let index = &self.streams.get(&store.id)?.index;
        let tables = &*self.common.tables;
        let last = index.last_on(&format!("{}{upload}", store.chunks), u64::MAX, tables)?;
        (self.common.now.saturating_sub(index.get(last, tables)?.time) >= UPLOAD_PAUSE_MS).then_some(last)
    }

    /// Some descriptions from the number `from` on, and where to continue unless these are the last.
    pub fn descriptions(&self, store: &ObjectStore, from: u64) -> Result<(Vec<Piece>, Option<u64>), Rejection> {
        let mut pieces = Vec::new();
        let mut bytes = 0;
        for (seen, run) in self.with_id(store.id, &store.name)?.index.from(from, &*self.common.tables).enumerate() {
            if seen == STEP || bytes >= PAGE_BYTES {
                return Ok((pieces, Some(run.first())));
            } else if run.label.topic.starts_with(&store.descriptions) && !run.label.deleted {
                bytes += run.response_bytes();
                pieces.push(Piece { run, deliveries: 0 });
            }
        }
        Ok((pieces, None))
    }
}
