//! This node's copy of the streams' names and topics, so that a publish needs no query.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use sinew_replica::serve::Streams;
use sinew_topic::{Pattern, PatternTrie};
use sinew_wire::stream::{CatalogRow, CatalogStream, DEAD_LETTERS, Rejection, Replies};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::format::names;

/// How long a client waits for the catalog after it has changed a stream.
const PATIENCE: Duration = Duration::from_secs(1);

/// The pause after a failure. It is short for a while after news of the log, which may be ahead of the log's record.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
const LONG_PAUSE: Duration = Duration::from_secs(1);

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

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    current: RwLock<Arc<Snapshot>>,
    /// Changes with `current`. It is 0 while there are no streams.
    generation: AtomicU64,
    /// Counts the calls of [`Catalog::sync`].
    wanted: watch::Sender<u64>,
    /// The last of those that was served; `None` before the first attempt to load the catalog has ended.
    served: watch::Sender<Option<u64>>,
}

impl Catalog {
    pub(crate) fn current(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.read())
    }

    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) async fn loaded(&self) {
        // The node first settles, which takes a second too while another one fails.
        let _timed_out = timeout(PATIENCE * 3 / 2, self.served.subscribe().wait_for(Option::is_some)).await.is_err();
    }

    /// Waits until the catalog has all changes that are done by now.
    pub(crate) async fn sync(&self) {
        let mut number = 0;
        self.wanted.send_modify(|wanted| (*wanted, number) = (*wanted + 1, *wanted + 1));
        let _timed_out =
            timeout(PATIENCE, self.served.subscribe().wait_for(|served| *served >= Some(number))).await.is_err();
    }

    /// Keeps the catalog current, and calls `changed` with the former and the new one and its rows. Never returns.
    pub(crate) async fn follow(&self, streams: &Streams, changed: impl Fn(&Snapshot, &Snapshot, Vec<CatalogRow>)) {
        let reloads = streams.on_catalog_change(|| self.sync()).await;
        tokio::join!(reloads, self.poll(streams, changed));
    }

    async fn poll(&self, streams: &Streams, changed: impl Fn(&Snapshot, &Snapshot, Vec<CatalogRow>)) {
        let (mut wanted, mut news) = (self.wanted.subscribe(), streams.topics_learned());
        let (mut version, mut asked, mut served, mut generation, mut heard) = (0, 0, 0, 0, Instant::now());
        loop {
            if std::mem::replace(&mut asked, *wanted.borrow_and_update()) != asked {
                heard = Instant::now();
            }
            let loaded = tokio::select! {
                loaded = load(streams, version, asked == served) => loaded,
                _ = wanted.changed(), if asked == served => continue,
            };
            let (has_failed, mut pause) = (loaded.is_err(), Duration::ZERO);
            if let Some((new_version, rows)) =
                loaded.unwrap_or_else(|error| (error == Rejection::NoLog).then(|| (0, Vec::new())))
            {
                let new = Arc::new(Snapshot::new(&rows));
                let old = std::mem::replace(&mut *self.current.write(), Arc::clone(&new));
                // All rows are sent each time, so a large catalog is asked for less often.
                (version, generation, pause) =
                    (new_version, generation + 1, Duration::from_micros(10 * rows.len() as u64));
                self.generation.store(if new.streams.is_empty() { 0 } else { generation }, Ordering::Release);
                changed(&old, &new, rows);
            }
            if has_failed {
                pause = if heard.elapsed() < LONG_PAUSE { SHORT_PAUSE } else { LONG_PAUSE };
            } else {
                (served, heard) = (asked, Instant::now());
            }
            self.served.send_replace(Some(served));
            if pause >= Duration::from_millis(1) {
                tokio::select! {
                    () = sleep(pause) => {}
                    _ = wanted.changed() => {}
                    Ok(()) = news.changed(), if has_failed => heard = Instant::now(),
                }
            }
        }
    }
}

/// The version and all rows, unless the version is still `known`. With `may_wait`, it waits a while for another.
async fn load(streams: &Streams, known: u64, may_wait: bool) -> Result<Option<(u64, Vec<CatalogRow>)>, Rejection> {
    // Usually the change that a caller of `sync` cares about has ended the wait already.
    if !may_wait && streams.catalog(None, u64::MAX).await?.version == known {
        return Ok(None);
    }
    let mut all = streams.catalog(may_wait.then_some(known), 0).await?;
    while all.has_more {
        let page = streams.catalog(Some(!all.version), all.rows.len() as u64).await?;
        if page.version == all.version {
            all.rows.extend(page.rows);
            all.has_more = page.has_more;
        } else {
            all = streams.catalog(Some(!page.version), 0).await?;
        }
    }
    Ok((known != all.version).then_some((all.version, all.rows)))
}
