//! What this node knows of consumers beyond the log: its readers, and the pulls that wait here.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_access::{Permit, Quota};
use sinew_pubsub::PubSub;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::copies::Copies;
use super::reader::Reader;
use crate::format::error::ApiError;
use crate::format::subject::ConsumerName;
use crate::port::Port;

/// Further readers are refused.
const MAX_READERS: usize = 100_000;

/// A changed idle time takes effect within this time.
const RECHECK: Duration = Duration::from_secs(60);

/// Readers that move into the log at once. Further ones wait their turn.
const MAX_MOVES: usize = 64;

/// A stream's id and a consumer's name.
type Key = (u64, String);

#[derive(Debug)]
pub(crate) struct Consumers {
    readers: Mutex<BTreeMap<Key, Arc<Reader>>>,
    waiting: Mutex<HashMap<Key, usize>>,
    pub(super) moves: Semaphore,
    pub(crate) copies: Arc<Copies>,
}

impl Consumers {
    pub(crate) fn new(pubsub: PubSub) -> Self {
        let copies = Arc::new(Copies::new(pubsub));
        Self { readers: Mutex::default(), waiting: Mutex::default(), moves: Semaphore::new(MAX_MOVES), copies }
    }

    /// Finds nothing while the catalog lacks the stream.
    pub(super) fn reader_named(&self, port: &Port, name: &ConsumerName) -> Option<Arc<Reader>> {
        self.reader(port.log.catalog.current().named(&name.stream)?.row.id, &name.consumer)
    }

    pub(crate) fn reader(&self, stream_id: u64, name: &str) -> Option<Arc<Reader>> {
        self.readers.lock().get(&(stream_id, name.to_owned())).cloned()
    }

    /// Sorted by name.
    pub(crate) fn readers_of(&self, stream_id: u64) -> Vec<Arc<Reader>> {
        let readers = self.readers.lock();
        let from_first = readers.range((stream_id, String::new())..).map(|(_, reader)| reader);
        from_first.take_while(|reader| reader.stream_id == stream_id).cloned().collect()
    }

    pub(crate) fn readers(&self) -> u64 {
        self.readers.lock().len() as u64
    }

    /// Holds a reader until it is unused or removed, in place of any other of its name. Fails at the limit.
    pub(crate) fn add_reader(self: &Arc<Self>, reader: Reader, permit: &Permit) -> Result<Arc<Reader>, ApiError> {
        let (mut readers, reader) = (self.readers.lock(), Arc::new(reader));
        if readers.len() >= MAX_READERS {
            return Err(ApiError::too_many_consumers());
        }
        permit.check_quota(Quota::Consumers, || {
            readers.values().filter(|it| it.login == reader.login).count() as u64 + 1
        })?;

        readers
            .insert((reader.stream_id, reader.name.clone()), Arc::clone(&reader))
            .inspect(|former| former.removed.cancel());
        let (this, held) = (Arc::downgrade(self), Arc::clone(&reader));
        tokio::spawn(reader.removed.clone().run_until_cancelled_owned(async move {
            loop {
                let now = Instant::now();
                match held.idle_at().map_or(now + RECHECK, Instant::from_std) {
                    at if at > now => sleep_until(at.min(now + RECHECK)).await,
                    _ => return this.upgrade().iter().for_each(|this| this.remove_reader(&held)),
                }
            }
        }));
        Ok(reader)
    }

    pub(crate) fn remove_reader(&self, reader: &Reader) {
        let mut readers = self.readers.lock();
        if !reader.removed.is_cancelled() {
            readers.remove(&(reader.stream_id, reader.name.clone()));
            reader.removed.cancel();
        }
    }

    pub(crate) fn remove_readers(&self, stream_id: u64) {
        self.readers_of(stream_id).iter().for_each(|reader| self.remove_reader(reader));
    }

    /// The pull requests for a consumer that wait on this node.
    pub(crate) fn waiting(&self, stream_id: u64, name: &str) -> usize {
        self.waiting.lock().get(&(stream_id, name.to_owned())).copied().unwrap_or(0)
    }

    pub(crate) fn all_waiting(&self) -> u64 {
        self.waiting.lock().values().sum::<usize>() as u64
    }

    /// Notes that one connection's requests have changed in number.
    pub(crate) fn count_waiting(&self, stream_id: u64, name: &str, before: usize, now: usize) {
        let (mut waiting, key) = (self.waiting.lock(), (stream_id, name.to_owned()));
        let count = waiting.remove(&key).unwrap_or(0) + now - before;
        waiting.extend((count > 0).then_some((key, count)));
    }
}
