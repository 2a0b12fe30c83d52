//! An index of the node's catalog, by topic and by the names that NATS clients use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use sinew_replica::serve::{self, Streams};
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

#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) streams: Vec<Arc<Entry>>,
    topics: PatternTrie<usize>,
    aliases: HashMap<String, usize>,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(&self.streams).finish()
    }
}

impl Snapshot {
    fn new(rows: &[CatalogRow]) -> Self {
        let mut snapshot = Self::default();
        for (position, row) in rows.iter().enumerate() {
            let CatalogRow::Stream(row) = row else { continue };
            let replies = row.replies(match rows.get(position + 1) {
                Some(CatalogRow::Replies { replies, .. }) => Some(*replies),
                _ => None,
            });
            let (at, alias) = (
                snapshot.streams.len(),
                row.alias.clone().unwrap_or_else(|| names::default_alias(&row.name, row.kind)),
            );
            let patterns =
                row.topics.iter().filter(|_| row.name != DEAD_LETTERS).filter_map(|topic| Pattern::parse(topic).ok());
            patterns.for_each(|pattern| _ = snapshot.topics.insert(&pattern, at));
            snapshot.aliases.insert(alias.clone(), at);
            let ack_prefix = format!(r#"{{"stream":{},"seq":"#, serde_json::json!(alias));
            snapshot.streams.push(Arc::new(Entry { alias, ack_prefix, row: row.clone(), replies }));
        }
        snapshot
    }

    pub(crate) fn named(&self, alias: &str) -> Option<&Arc<Entry>> {
        self.streams.get(*self.aliases.get(alias)?)
    }

    pub(crate) fn storing(&self, topic: &str) -> Option<&Arc<Entry>> {
        let mut found = None;
        self.topics.for_each_match(topic, |at| found = self.streams.get(at));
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

    /// Keeps the index current, and calls `changed` with the former and the new one and its rows. Never returns.
    pub(crate) async fn follow(&self, streams: &Streams, changed: impl Fn(&Snapshot, &Snapshot, Vec<CatalogRow>)) {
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

    async fn index(&self, changed: impl Fn(&Snapshot, &Snapshot, Vec<CatalogRow>)) {
        loop {
            let known = *self.indexed.borrow();
            let (version, rows) = self.source.rows_after(known).await;

            let new = Arc::new(Snapshot::new(&rows));
            let old = std::mem::replace(&mut *self.current.write(), Arc::clone(&new));
            self.generation.store(if new.streams.is_empty() { 0 } else { version }, Ordering::Release);

            changed(&old, &new, rows.to_vec());
            self.indexed.send_replace(version);
        }
    }
}
