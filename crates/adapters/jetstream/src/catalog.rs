//! An index of the node's catalog, by topic and by the names that NATS clients use.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use sinew_replica::serve::{self, CatalogUpdate, Streams};
use sinew_topic::{Pattern, PatternTrie};
use sinew_wire::stream::{CatalogRow, CatalogStream, DEAD_LETTERS, Replies};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::format::names;

/// How long a client waits for the catalog after it has changed a stream.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Entry {
    /// Its name for NATS clients.
    pub(crate) alias: String,
    /// The start of an acknowledgement.
    pub(crate) ack_prefix: String,
    pub(crate) row: CatalogStream,
    pub(crate) replies: Replies,
}

impl Entry {
    fn patterns(&self) -> impl Iterator<Item = Pattern> {
        let topics = self.row.topics.iter().filter(|_| self.row.name != DEAD_LETTERS);
        topics.filter_map(|topic| Pattern::parse(topic).ok())
    }
}

/// A stream that may have been created, changed or removed.
#[derive(Debug)]
pub(crate) struct Change<'a> {
    pub(crate) name: &'a str,
    pub(crate) former: Option<&'a Entry>,
    pub(crate) new: Option<&'a Entry>,
    /// All its rows in the catalog.
    pub(crate) rows: &'a [CatalogRow],
}

/// It numbers the streams itself, because a catalog without a leader may have equal ids from different logs.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    streams: HashMap<u64, Arc<Entry>>,
    names: HashMap<String, u64>,
    topics: PatternTrie<u64>,
    /// If several streams have one alias, the newest counts.
    aliases: HashMap<String, Vec<u64>>,
    last_number: u64,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.streams.values()).finish()
    }
}

impl Snapshot {
    /// Takes the rows of a stream that it does not have.
    fn insert(&mut self, rows: &[CatalogRow]) {
        let Some(CatalogRow::Stream(row)) = rows.first() else { return };
        let replies = row.replies(match rows.get(1) {
            Some(CatalogRow::Replies { replies, .. }) => Some(*replies),
            _ => None,
        });
        let alias = row.alias.clone().unwrap_or_else(|| names::default_alias(&row.name, row.kind));
        let ack_prefix = format!(r#"{{"stream":{},"seq":"#, serde_json::json!(alias));
        let entry = Entry { alias, ack_prefix, row: row.clone(), replies };

        self.last_number += 1;
        let number = self.last_number;
        entry.patterns().for_each(|pattern| _ = self.topics.insert(&pattern, number));
        self.aliases.entry(entry.alias.clone()).or_default().push(number);
        self.names.insert(row.name.clone(), number);
        self.streams.insert(number, Arc::new(entry));
    }

    fn remove(&mut self, name: &str) -> Option<Arc<Entry>> {
        let number = self.names.remove(name)?;
        let entry = self.streams.remove(&number)?;
        entry.patterns().for_each(|pattern| _ = self.topics.remove(&pattern, &number));

        let mut others = self.aliases.remove(&entry.alias).unwrap_or_default();
        others.retain(|other| *other != number);
        if !others.is_empty() {
            self.aliases.insert(entry.alias.clone(), others);
        }
        Some(entry)
    }

    pub(crate) fn named(&self, alias: &str) -> Option<&Arc<Entry>> {
        let streams = self.aliases.get(alias)?.iter().filter_map(|number| self.streams.get(number));
        streams.max_by_key(|stream| stream.row.id)
    }

    pub(crate) fn storing(&self, topic: &str) -> Option<&Arc<Entry>> {
        let mut found = None;
        self.topics.for_each_match(topic, |number| found = self.streams.get(&number));
        found
    }
}

#[derive(Debug)]
pub(crate) struct Catalog {
    source: Arc<serve::Catalog>,
    current: RwLock<Arc<Snapshot>>,
    /// Changes with `current`. It is 0 while there are no streams.
    generation: AtomicU64,
    /// The version of the source that `current` has.
    indexed: watch::Sender<u64>,
    loaded: CancellationToken,
}

impl Catalog {
    pub(crate) fn new(streams: &Streams) -> Self {
        Self {
            source: Arc::clone(streams.catalog()),
            current: RwLock::default(),
            generation: AtomicU64::new(0),
            indexed: watch::Sender::default(),
            loaded: CancellationToken::new(),
        }
    }

    pub(crate) fn current(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.read())
    }

    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) async fn loaded(&self) {
        // The node first settles, which takes a second too while another one fails.
        let _timed_out = timeout(PATIENCE * 3 / 2, self.loaded.cancelled()).await;
    }

    /// Waits until the catalog has all changes that are done by now.
    pub(crate) async fn sync(&self) {
        let synced = async {
            self.source.sync().await;
            self.caught_up().await;
        };
        let _timed_out = timeout(PATIENCE, synced).await;
    }

    async fn caught_up(&self) {
        let version = self.source.version();
        let _never_closed = self.indexed.subscribe().wait_for(|indexed| *indexed >= version).await.is_ok();
    }

    /// Keeps the index current, and calls `changed` with the new one for each stream that differs. Never returns.
    pub(crate) async fn follow(&self, streams: &Streams, changed: impl Fn(&Snapshot, Change<'_>)) {
        let attending = async {
            let reloads = streams.on_catalog_change(|| self.sync()).await;
            tokio::join!(reloads, self.load());
        };
        tokio::join!(attending, self.index(changed));
    }

    async fn load(&self) {
        let _timed_out = timeout(PATIENCE * 3 / 2, self.source.known()).await;
        self.source.try_sync().await;
        self.caught_up().await;
        self.loaded.cancel();
    }

    async fn index(&self, changed: impl Fn(&Snapshot, Change<'_>)) {
        loop {
            let known = *self.indexed.borrow();
            let update = self.source.rows_after(known).await;
            let formers = self.take_in(&update);

            let current = self.current();
            self.generation.store(if current.streams.is_empty() { 0 } else { update.version }, Ordering::Release);
            for (name, former) in &formers {
                let new = current.names.get(name).map(|number| &*current.streams[number]);
                let rows = update.rows.get(name).map(Vec::as_slice).unwrap_or_default();
                changed(&current, Change { name, former: former.as_deref(), new, rows });
            }
            self.indexed.send_replace(update.version);
        }
    }

    /// Returns the names of the streams that may differ now, each with its former entry.
    fn take_in(&self, CatalogUpdate { rows, changed, .. }: &CatalogUpdate) -> BTreeMap<String, Option<Arc<Entry>>> {
        let Some(changed) = changed else {
            // Publishers would wait too long if this were done under the lock.
            let mut new = Snapshot::default();
            rows.values().for_each(|rows| new.insert(rows));
            let old = std::mem::replace(&mut *self.current.write(), Arc::new(new));

            let mut formers: BTreeMap<_, _> = rows.keys().map(|name| (name.clone(), None)).collect();
            formers.extend(old.streams.values().map(|entry| (entry.row.name.clone(), Some(Arc::clone(entry)))));
            return formers;
        };

        let mut current = self.current.write();
        let snapshot = Arc::make_mut(&mut *current);
        let mut formers = BTreeMap::new();
        for name in changed {
            formers.entry(name.clone()).or_insert_with(|| snapshot.remove(name));
        }
        formers.keys().filter_map(|name| rows.get(name)).for_each(|rows| snapshot.insert(rows));
        formers
    }
}
