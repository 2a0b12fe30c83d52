//! Key-value buckets.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_topic::validate_topic;
use sinew_wire::Mark;
use sinew_wire::stream::{
    Fetch, Latest, Rejection, Request, Response, Start, StreamConfig, StreamInfo, StreamKind, check_name,
};

use super::error::StreamError;
use super::manage::check_kind;
use super::message::{StoredMessage, Unread};
use super::publish::{StoreOptions, long_millis};
use super::reader::{ReadEvent, Reader, first_fetch};
use super::scope::scope_of;
use super::staleness::check_copy;
use crate::client::Client;
use crate::error::messages::PublishError;
use crate::json;
use crate::publisher::marked_entry;

/// A stream that keeps the last values of each key. A key has the form of a topic, such as `lamp.7`.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let config = client.bucket("config").await?;
/// config.put("lamp.7", "on").await?;
///
/// if let Some(entry) = config.get("lamp.7").await? {
///     println!("the lamp is {}", String::from_utf8_lossy(&entry.value));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Bucket {
    client: Client,
    name: String,
}

/// One revision of a key.
///
/// ```no_run
/// # use sinew_client::streams::{Bucket, StreamError};
/// # async fn example(config: Bucket) -> Result<(), StreamError> {
/// for entry in config.history("lamp.7").await? {
///     if entry.deleted {
///         println!("{}: deleted", entry.revision);
///     } else {
///         println!("{}: {:?}", entry.revision, entry.value);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key, without the bucket's name.
    pub key: String,
    /// The value; empty if `deleted`.
    pub value: Bytes,
    /// Increases with every change in the bucket.
    pub revision: u64,
    /// When it was stored.
    pub time: SystemTime,
    /// The key was deleted or has expired. Occurs only in watches and histories.
    pub deleted: bool,
    /// The key may have a newer value: the bucket is a copy that lags, or a listing or a watch has no leader.
    /// [`Bucket::get_stale`] does not find that out.
    pub is_stale: bool,
    /// The mark of the value.
    #[doc(hidden)]
    pub mark: Option<Mark>,
}

impl Entry {
    /// Parses the value, as [`Message::json`](crate::Message::json) does.
    ///
    /// # Errors
    /// The value is no valid JSON for a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        json::read(&self.value)
    }

    fn of(message: &StoredMessage, is_stale: bool) -> Self {
        Self {
            is_stale,
            key: key_of(message.topic()),
            value: message.payload().clone(),
            revision: message.seq(),
            time: message.time(),
            deleted: message.is_deletion(),
            mark: Mark::of(message.headers()),
        }
    }
}

fn key_of(topic: &str) -> String {
    topic.splitn(3, '.').last().unwrap_or_default().to_owned()
}

impl Client {
    /// Opens a bucket, and creates it if it does not exist.
    ///
    /// # Errors
    /// The name is invalid or belongs to a stream or a queue, or the client may not create the bucket.
    #[doc(alias = "kv")]
    pub async fn bucket(&self, name: &str) -> Result<Bucket, StreamError> {
        self.ensure_stream(StreamConfig::bucket(name)).await?;
        Ok(Bucket::existing(self, name))
    }
}

impl Bucket {
    /// Returns a handle without asking the node. Its requests fail if the bucket does not exist.
    pub fn existing(client: &Client, name: &str) -> Self {
        Self { client: client.clone(), name: name.to_owned() }
    }

    /// The key's value. The result reflects every write that was acknowledged before this call, on any node.
    ///
    /// On a copy that lags, the entry [is stale](Entry::is_stale). With or without a value, that counts in
    /// [`Client::stale_reads`].
    ///
    /// # Errors
    /// The key is invalid, the bucket does not exist, the client may not read the key, or no leader answers in time.
    pub async fn get(&self, key: &str) -> Result<Option<Entry>, StreamError> {
        self.read_key(key, false).await
    }

    /// Like [`Bucket::get`], but possibly outdated. Works while any one replica is running.
    ///
    /// # Errors
    /// Those of [`Bucket::get`], except that it needs no leader.
    pub async fn get_stale(&self, key: &str) -> Result<Option<Entry>, StreamError> {
        self.read_key(key, true).await
    }

    /// Sets the key's value when the result is awaited, and returns the new revision.
    ///
    /// # Errors
    /// The key is invalid, the value is too large, the bucket is full or missing, the client may not write the key, or
    /// [`Put::if_revision`] does not hold. After [`StreamError::Unknown`] the value may be stored.
    pub fn put(&self, key: &str, value: impl AsRef<[u8]>) -> Put {
        Put {
            bucket: self.clone(),
            key: key.to_owned(),
            value: Ok(Bytes::copy_from_slice(value.as_ref())),
            options: StoreOptions::default(),
            mark: None,
            purges: false,
        }
    }

    /// Like [`Bucket::put`], for a value that is written as [`Draft::json`](crate::Draft::json) does. Read it with
    /// [`Entry::json`].
    ///
    /// # Errors
    /// Those of [`Bucket::put`], and [`PublishError::Encode`].
    pub fn put_json<T: Serialize + ?Sized>(&self, key: &str, value: &T) -> Put {
        let put = self.put(key, []);
        match json::encode(value) {
            Ok((value, mark)) => Put { value: Ok(value), mark, ..put },
            Err(error) => Put { value: Err(PublishError::Encode(error.to_string())), ..put },
        }
    }

    /// Deletes the key when the result is awaited. Its history is kept for another hour.
    ///
    /// # Errors
    /// Those of [`Bucket::put`].
    pub fn delete(&self, key: &str) -> Put {
        Put { options: StoreOptions { delete: true, ..StoreOptions::default() }, ..self.put(key, []) }
    }

    /// Deletes the key and removes its history, when the result is awaited. Only the deletion remains, for watches. Needs
    /// the permission `manage` for the bucket.
    ///
    /// # Errors
    /// Those of [`Bucket::put`], or the permission is missing. The key may then be deleted and still have its history.
    pub fn purge(&self, key: &str) -> Put {
        Put { purges: true, ..self.delete(key) }
    }

    /// Yields the current values of the keys that match `pattern`, and then every change.
    ///
    /// # Errors
    /// The pattern is invalid, the bucket does not exist, the client may not read the keys, or no replica answers in
    /// time.
    pub async fn watch(&self, pattern: &str) -> Result<Watch, StreamError> {
        self.open(self.client.stream_info(&self.name).await?, pattern, true, false).await
    }

    /// The current values of the keys that match `pattern`, sorted by key. `>` matches all keys.
    ///
    /// Like [`Bucket::get`], it reflects every write that was acknowledged before this call.
    ///
    /// # Errors
    /// Those of [`Bucket::watch`], no leader answers in time, or the client reads no arrays and JSON cannot hold a value.
    #[doc(alias = "list")]
    pub async fn entries(&self, pattern: &str) -> Result<Vec<Entry>, StreamError> {
        self.values(self.client.current_info(&self.name).await?, pattern).await
    }

    /// The keys that match `pattern` and have a value, sorted. Unlike [`Bucket::entries`], it reads no values.
    ///
    /// # Errors
    /// Those of [`Bucket::entries`].
    pub async fn keys(&self, pattern: &str) -> Result<Vec<String>, StreamError> {
        let info = self.client.current_info(&self.name).await?;
        check_kind(&info, StreamKind::Bucket)?;

        let keys = self.list_keys(&info, pattern).await?;
        check_copy(self.client.shared(), &self.name).await;
        Ok(keys)
    }

    /// Like [`Bucket::entries`], but possibly outdated if no leader answers. That counts in [`Client::stale_reads`].
    ///
    /// # Errors
    /// Those of [`Bucket::watch`].
    pub async fn entries_stale(&self, pattern: &str) -> Result<Vec<Entry>, StreamError> {
        self.values(self.client.stream_info(&self.name).await?, pattern).await
    }

    /// The stored revisions of a key, oldest first. The bucket's `keep_last` limits their number.
    ///
    /// # Errors
    /// Those of [`Bucket::entries`].
    pub async fn history(&self, key: &str) -> Result<Vec<Entry>, StreamError> {
        self.revisions(self.client.current_info(&self.name).await?, key).await
    }

    /// Like [`Bucket::history`], but possibly outdated if no leader answers.
    ///
    /// # Errors
    /// Those of [`Bucket::watch`].
    pub async fn history_stale(&self, key: &str) -> Result<Vec<Entry>, StreamError> {
        self.revisions(self.client.stream_info(&self.name).await?, key).await
    }

    async fn list_keys(&self, info: &StreamInfo, pattern: &str) -> Result<Vec<String>, StreamError> {
        let scope = scope_of(info, &[format!("$kv.{}.{pattern}", self.name)]);
        let (mut keys, mut after) = (Vec::new(), None);
        loop {
            let request = Request::Keys(scope.clone(), after);
            let (Response::Topics(rows, next), _) = self.client.shared().ask(&request).await? else {
                return Err(StreamError::Protocol);
            };
            keys.extend(rows.iter().map(|row| key_of(&row.topic)));
            if next.is_none() {
                // The revisions of one key may span two pages.
                keys.dedup();
                return Ok(keys);
            }
            after = next;
        }
    }

    async fn values(&self, info: StreamInfo, pattern: &str) -> Result<Vec<Entry>, StreamError> {
        let (changes, has_gap) = self.open(info.clone(), pattern, true, true).await?.until_caught_up().await?;
        let mut latest = BTreeMap::new();
        latest.extend(changes.into_iter().map(|entry| (entry.key.clone(), entry)));

        // A gap is a replaced value, or one that this client cannot read. A lookup fails for the latter.
        if has_gap && !info.is_stale {
            for key in self.list_keys(&info, pattern).await? {
                if latest.get(&key).is_none_or(|entry| entry.deleted) {
                    self.get(&key).await?;
                }
            }
        }
        Ok(latest.into_values().filter(|entry| !entry.deleted).collect())
    }

    async fn revisions(&self, info: StreamInfo, key: &str) -> Result<Vec<Entry>, StreamError> {
        let scope = scope_of(&info, &[format!("$kv.{}.{key}", self.name)]);
        let mut latest = Latest { scope, through: info.last_seq, max: 1, stale: info.is_stale };
        let (revisions, has_gap) = self.open(info, key, false, true).await?.until_caught_up().await?;

        // A gap is a removed revision, or one that this client cannot read. A lookup fails for the latter.
        while has_gap && latest.through > 0 {
            let (_, page) = Unread::decode(self.client.shared().ask(&Request::Latest(latest.clone())).await?)?;
            latest.through = page.next.min(latest.through - 1);
        }
        Ok(revisions)
    }

    async fn open(
        &self,
        info: StreamInfo,
        pattern: &str,
        current_only: bool,
        finite: bool,
    ) -> Result<Watch, StreamError> {
        let is_stale = info.is_stale;
        check_kind(&info, StreamKind::Bucket)?;
        let fetch = first_fetch(info, vec![format!("$kv.{}.{pattern}", self.name)], Start::First);
        Reader::open(self.client.clone(), Fetch { current_only, ..fetch }, finite, is_stale).await.map(Watch)
    }

    async fn read_key(&self, key: &str, stale: bool) -> Result<Option<Entry>, StreamError> {
        let answer = self.client.shared().ask(&Request::Get { topic: self.topic(key)?, stale }).await?;
        let (mut value, page) = Unread::decode(answer)?;

        let is_stale = !stale && page.is_of_copy() && check_copy(self.client.shared(), &self.name).await;
        Ok(value.pop().map(|value| Entry::of(&value, is_stale)))
    }

    fn topic(&self, key: &str) -> Result<String, Rejection> {
        check_name(&self.name)?;
        validate_topic(key).map_err(|error| Rejection::Invalid(format!("invalid key: {error}")))?;
        Ok(format!("$kv.{}.{key}", self.name))
    }
}

/// A change of a key that is not yet stored. Created by [`Bucket::put`], [`Bucket::delete`] and [`Bucket::purge`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::streams::{Bucket, StreamError};
/// # async fn example(seats: Bucket) -> Result<(), StreamError> {
/// // Reserves the seat for ten minutes, unless somebody has it.
/// match seats.put("12a", "ann").if_revision(0).ttl(Duration::from_secs(600)).await {
///     Ok(revision) => println!("reserved at revision {revision}"),
///     Err(error) if error.current_revision().is_some() => println!("taken"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until awaited"]
pub struct Put {
    bucket: Bucket,
    key: String,
    value: Result<Bytes, PublishError>,
    mark: Option<Mark>,
    options: StoreOptions,
    purges: bool,
}

impl Put {
    /// Fails with [`Rejection::WrongRevision`] unless the key has this revision. With 0, the key must have no value.
    #[doc(alias = "compare_and_set", alias = "cas")]
    pub const fn if_revision(mut self, revision: u64) -> Self {
        self.options.if_revision = Some(revision);
        self
    }

    /// Sets the mark of the value, for the bindings of other languages.
    #[doc(hidden)]
    pub const fn marked(mut self, mark: Option<Mark>) -> Self {
        self.mark = mark;
        self
    }

    /// Its topic, entry and options, for a transaction.
    pub(super) fn as_part(&self) -> Result<(String, sinew_wire::entry::Entry<'_>, StoreOptions), StreamError> {
        if self.purges {
            return Err(Rejection::Invalid("a transaction can delete a key, but not purge it".to_owned()).into());
        }
        Ok((self.bucket.topic(&self.key)?, self.entry()?, self.options))
    }

    fn entry(&self) -> Result<sinew_wire::entry::Entry<'_>, PublishError> {
        Ok(marked_entry(self.value.as_ref().map_err(Clone::clone)?, self.mark))
    }

    /// Deletes the key after this time, unless it is written again.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl_ms = long_millis(ttl).max(1);
        self
    }
}

impl IntoFuture for Put {
    type Output = Result<u64, StreamError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (client, topic, mut history) = (&self.bucket.client, self.bucket.topic(&self.key)?, None);
            if self.purges {
                let info = client.stream_info(&self.bucket.name).await?;
                check_kind(&info, StreamKind::Bucket)?;
                client.check_purge(history.insert(scope_of(&info, std::slice::from_ref(&topic)))).await?;
            }
            let entry = self.entry()?;
            let revision = client.shared().store(&topic, &entry, self.options).await?.await?.seq;
            if let Some(history) = history {
                client.purge_range(&history, 1..=revision.saturating_sub(1), u64::MAX).await?;
            }
            Ok(revision)
        })
    }
}

/// What a [`Watch`] yields.
///
/// ```no_run
/// # use sinew_client::streams::{StreamError, Watch, WatchEvent};
/// # async fn example(mut watch: Watch) -> Result<(), StreamError> {
/// match watch.next().await? {
///     WatchEvent::Entry(entry) if entry.deleted => println!("{} is gone", entry.key),
///     WatchEvent::Entry(entry) => println!("{} is {:?}", entry.key, entry.value),
///     WatchEvent::CaughtUp => println!("only changes follow"),
///     other => eprintln!("{other:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// A key's value at the start, or a change.
    Entry(Entry),
    /// The watch was so far behind that this many changes in the bucket were no longer stored.
    Lagged(u64),
    /// All current values have been yielded.
    CaughtUp,
    /// The values may be out of date. See [`ReadEvent::Stale`].
    Stale,
    /// The leader or the hub is reachable again, after [`WatchEvent::Stale`].
    Resumed,
}

/// The changes of some keys, in order. Created by [`Bucket::watch`].
///
/// ```no_run
/// # use sinew_client::streams::{Bucket, StreamError, WatchEvent};
/// # async fn example(config: Bucket) -> Result<(), StreamError> {
/// let mut watch = config.watch("lamp.*").await?;
/// loop {
///     if let WatchEvent::Entry(entry) = watch.next().await? {
///         println!("{} is {:?}", entry.key, entry.value);
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watch(Reader);

impl Watch {
    /// Returns the next event, like [`Reader::next`]. Cancel safe.
    ///
    /// # Errors
    /// The bucket was removed, the client has lost its permission, or the client is closed.
    pub async fn next(&mut self) -> Result<WatchEvent, StreamError> {
        Ok(match self.0.next().await? {
            ReadEvent::Message(message) => WatchEvent::Entry(Entry::of(&message, self.0.is_stale())),
            ReadEvent::Lagged(missed) => WatchEvent::Lagged(missed),
            ReadEvent::CaughtUp => WatchEvent::CaughtUp,
            ReadEvent::Stale => WatchEvent::Stale,
            ReadEvent::Resumed => WatchEvent::Resumed,
        })
    }

    /// Turns the watch into a `Stream` of the results of [`Watch::next`]. The stream ends after an error.
    pub fn into_stream(self) -> BoxStream<'static, Result<WatchEvent, StreamError>> {
        stream::try_unfold(self, async |mut watch| Ok(Some((watch.next().await?, watch)))).boxed()
    }

    /// Also returns whether there was a gap.
    async fn until_caught_up(mut self) -> Result<(Vec<Entry>, bool), StreamError> {
        let (mut entries, mut has_gap) = (Vec::new(), false);
        loop {
            match self.next().await? {
                WatchEvent::Entry(entry) => entries.push(entry),
                WatchEvent::Lagged(_) => has_gap = true,
                WatchEvent::Stale | WatchEvent::Resumed => {}
                WatchEvent::CaughtUp => return Ok((entries, has_gap)),
            }
        }
    }
}

debug_fields!(Bucket, name);
debug_fields!(Put, bucket, key);
