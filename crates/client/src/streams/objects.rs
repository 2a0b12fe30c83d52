//! Stores files of any size, in the layout of JetStream's object store, so that NATS clients share them.
//!
//! The stream `OBJ_NAME` has each object's chunks on `$O.NAME.C.ID`, and its description on `$O.NAME.M.NAME64`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use bytes::BytesMut;
use rand::distr::{Alphanumeric, SampleString};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sinew_connection::clock;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, Operation, Put, Rejection, Rollup, Start, StreamConfig, StreamDefinition, StreamRules, WhenFull,
};
use sinew_wire::{Quota, encode_header};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::error::StreamError;
use super::manage::Replicas;
use super::message::StoredMessage;
use super::reader::ReadEvent;
use super::receipt::Receipt;
use super::scope::scope_of;
use super::stream::Stream;
use crate::client::Client;
use crate::clock::deadline_in;

const CHUNK_BYTES: usize = 128 << 10;

/// Chunks that may wait for their receipt.
const MAX_OPEN: usize = 32;

/// A later receipt means that the link or the quota `rate` sets the pace. More open chunks would then only time out.
const SLOW: Duration = Duration::from_secs(2);

/// The pause after the node has refused a write because the login is far ahead of its rate.
const RATE_PAUSE: Duration = Duration::from_secs(4);

/// Describes a stored object.
///
/// ```no_run
/// # use sinew_client::streams::{Objects, StreamError};
/// # async fn example(files: Objects) -> Result<(), StreamError> {
/// for object in files.list().await? {
///     println!("{}: {} bytes, {}", object.name, object.size, object.digest);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ObjectInfo {
    /// Any text, such as a path.
    pub name: String,
    /// Its bytes.
    pub size: u64,
    /// `SHA-256=` and the hash in Base64 for URLs.
    pub digest: String,
    /// When it was stored, in milliseconds since 1970.
    #[serde(skip)]
    pub time_ms: u64,
    bucket: String,
    nuid: String,
    chunks: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    options: serde_json::Value,
}

/// The last message about a name.
#[derive(Default)]
struct Former {
    /// 0 if there is none.
    seq: u64,
    description: Option<ObjectInfo>,
}

/// Why an object was not stored or read.
///
/// ```no_run
/// # use sinew_client::streams::{ObjectError, Objects};
/// # async fn example(files: Objects) -> Result<(), ObjectError> {
/// let mut content = Vec::new();
/// match files.get("plan.pdf", &mut content).await {
///     Ok(Some(object)) => println!("read {} bytes", object.size),
///     Ok(None) => println!("there is no plan"),
///     Err(ObjectError::Incomplete(name)) => eprintln!("got only a part of {name}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// A request to its stream has failed.
    #[error("{0}")]
    Stream(#[from] StreamError),
    /// Reading the input or writing the output has failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// What was written is not the object: it was replaced meanwhile, or retention has removed some of it.
    #[error("the chunks of {0} do not match its size and digest: it was replaced meanwhile, or has partly expired")]
    Incomplete(String),
}

/// An object store. Created by [`Client::objects`].
///
/// Storing needs the permissions `publish` and `subscribe` for `$O.NAME.>`, and reading needs `subscribe`.
///
/// ```no_run
/// # use sinew_client::{Client, streams::ObjectError};
/// # async fn example(client: Client) -> Result<(), ObjectError> {
/// let files = client.objects("files").await?;
/// files.put("plan.pdf", tokio::fs::File::open("plan.pdf").await?).await?;
///
/// let mut content = Vec::new();
/// if files.get("plan.pdf", &mut content).await?.is_some() {
///     println!("read {} bytes", content.len());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Objects {
    client: Client,
    bucket: String,
}

impl Client {
    /// Returns the object store of this name, and creates it if necessary. That needs `manage` for `OBJ_NAME`.
    ///
    /// # Errors
    /// The name is invalid, or a permission is missing.
    #[doc(alias = "object_store")]
    pub async fn objects(&self, name: &str) -> Result<Objects, StreamError> {
        let objects = Objects::existing(self, name);
        let name = objects.stream_name();
        let Err(StreamError::Rejected(Rejection::NoSuchStream(_))) = self.stream_info(&name).await else {
            return Ok(objects);
        };
        let mut config = StreamConfig::new(&name, ["C", "M"].map(|part| objects.topic(part, ">")));
        config.full = WhenFull::Refuse;
        let notes = json!({ "max_consumers": -1, "max_msg_size": -1, "num_replicas": 1, "allow_direct": true, "allow_rollup_hdrs": true });
        let rules = StreamRules {
            alias: name.clone(),
            allow_rollup: true,
            allow_direct: true,
            notes: notes.to_string(),
            ..StreamRules::default()
        };
        self.replicate(&name, Replicas::default()).await?;
        match self
            .shared()
            .execute(Operation::Define(Box::new(StreamDefinition { config, rules, exists: false, next_seq: 0 })))
            .await
        {
            Err(StreamError::Rejected(Rejection::Conflict(_))) if self.stream_info(&name).await.is_ok() => Ok(objects),
            created => created.map(|()| objects),
        }
    }
}

impl Objects {
    /// Returns a handle without checking that the store exists.
    pub fn existing(client: &Client, name: &str) -> Self {
        Self { client: client.clone(), bucket: name.to_owned() }
    }

    fn stream_name(&self) -> String {
        format!("OBJ_{}", self.bucket)
    }

    fn topic(&self, part: &str, rest: &str) -> String {
        format!("$O.{}.{part}.{rest}", self.bucket)
    }

    fn description_topic(&self, name: &str) -> String {
        sinew_topic::fit_object_name(self.topic("M", &URL_SAFE.encode(name)), |name| {
            ring::digest::digest(&SHA256, name)
        })
    }

    fn matching(&self, pattern: String) -> Stream {
        self.client.stream(self.stream_name()).filter(pattern)
    }

    /// Stores all of `input` under a name, in place of any other object. Readers see the old object until the new one is
    /// whole. If the future is dropped, or `input` pauses for a day, the store removes its chunks after that day.
    ///
    /// # Errors
    /// [`ObjectError::Io`] if `input` fails, and [`ObjectError::Incomplete`] if chunks were removed during the upload.
    /// [`ObjectError::Stream`] if a permission is missing, or the store is full or unavailable; the name then has
    /// either the old object or the new one.
    pub async fn put(&self, name: &str, input: impl AsyncRead + Unpin + Send) -> Result<ObjectInfo, ObjectError> {
        let mut former = self.last_description(name).await?;
        let (nuid, options) =
            (Alphanumeric.sample_string(&mut rand::rng(), 22), json!({ "max_chunk_size": CHUNK_BYTES }));
        let mut info =
            ObjectInfo { name: name.to_owned(), bucket: self.bucket.clone(), nuid, options, ..ObjectInfo::default() };
        if let Err(error) = self.put_chunks(&mut info, input).await {
            let _may_fail_too = self.remove_chunks(&info).await;
            return Err(error);
        }

        while !self.describe(&info, &mut former).await? {}
        if let Some(former) = former.description {
            self.remove_chunks(&former).await?;
        }
        Ok(info)
    }

    async fn put_chunks(
        &self,
        info: &mut ObjectInfo,
        mut input: impl AsyncRead + Unpin + Send,
    ) -> Result<(), ObjectError> {
        let publisher = self.client.publisher(self.topic("C", &info.nuid)).map_err(StreamError::from)?;
        let (mut hash, mut chunk, mut receipts) =
            (Context::new(&SHA256), Vec::with_capacity(CHUNK_BYTES), VecDeque::new());
        let mut quick = 0;
        while (&mut input).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).await? > 0 {
            hash.update(&chunk);
            (info.size, info.chunks) = (info.size + chunk.len() as u64, info.chunks + 1);

            let sent = clock::now();
            if receipts.is_empty() && quick < 2 {
                // Only a chunk that is alone can be sent again without changing the order.
                self.at_rate(|| publisher.send_chunk(&chunk)).await?;
                quick = count_quick(quick, sent);
            } else {
                receipts.push_back((sent, publisher.send_chunk(&chunk).await?));
            }
            chunk.clear();

            while receipts.len() >= quick
                && let Some((sent, oldest)) = receipts.pop_front()
            {
                oldest.await?;
                quick = count_quick(quick, sent);
            }
        }
        for (_, receipt) in receipts {
            receipt.await?;
        }

        // The first chunks of a stalled upload may have been taken for abandoned ones.
        let stored = self.matching(self.topic("C", &info.nuid)).topics().await?;
        if stored.iter().map(|topic| topic.messages).sum::<u64>() < info.chunks {
            return Err(ObjectError::Incomplete(info.name.clone()));
        }
        info.digest = format!("SHA-256={}", URL_SAFE.encode(hash.finish()));
        Ok(())
    }

    /// Repeats a write while the quota `rate` refuses it.
    async fn at_rate<F>(&self, send: impl Fn() -> F) -> Result<(), StreamError>
    where
        F: Future<Output = Result<Receipt, StreamError>>,
    {
        loop {
            match send().await?.await {
                Err(StreamError::Rejected(cause)) if cause.quota().is_some_and(|over| over.quota == Quota::Rate) => {}
                stored => return stored.map(drop),
            }
            self.client.shared().clock.sleep_until(deadline_in(RATE_PAUSE)).await;
        }
    }

    /// If `former` is out of date, updates it and returns false. So whoever replaces an object knows its chunks.
    async fn describe(&self, info: &ObjectInfo, former: &mut Former) -> Result<bool, StreamError> {
        let (mut headers, mut description) = (BytesMut::new(), json!(info));
        encode_header("Nats-Rollup", b"sub", &mut headers).expect("one short header fits");
        if let Some(replaced) = former.description.as_ref().filter(|_| !info.deleted) {
            // The replicas then go on serving its chunks after the purge.
            let _no_valid_id = encode_header("Sinew-Replaces", replaced.nuid.as_bytes(), &mut headers);
        }

        // Clients need the field, and take the time from the message.
        description["mtime"] = "0001-01-01T00:00:00Z".into();
        let append = Append { topic: self.description_topic(&info.name), messages: 1, ..Append::default() };
        let if_last_on = Some((append.topic.clone(), former.seq));
        let put = Operation::Put(append, Box::new(Put { if_last_on, rollup: Some(Rollup::Topic), ..Put::default() }));
        let payload = description.to_string();
        let entry = Entry { id: &[], headers: &headers, payload: payload.as_bytes() };
        match self.at_rate(|| self.client.send_operation(put.clone(), Some(entry))).await {
            Err(StreamError::Rejected(Rejection::WrongRevision { current, .. })) => {
                // A description that was lost to damage has a number, but cannot be read.
                *former = self.last_description(&info.name).await?;
                former.seq = former.seq.max(current);
                Ok(false)
            }
            stored => stored.map(|_| true),
        }
    }

    async fn last_description(&self, name: &str) -> Result<Former, StreamError> {
        let message = self.matching(self.description_topic(name)).last().await?;
        Ok(message
            .map(|message| Former { seq: message.seq(), description: description_in(&message) })
            .unwrap_or_default())
    }

    async fn remove_chunks(&self, info: &ObjectInfo) -> Result<(), StreamError> {
        let stream = self.client.stream_info(&self.stream_name()).await?;
        if !info.nuid.is_empty() {
            let scope = scope_of(&stream, &[self.topic("C", &info.nuid)]);
            self.client.purge_with(Operation::Clear, &scope, 0..=u64::MAX, u64::MAX).await?;
        }
        Ok(())
    }

    /// The description of an object, if there is one. On a copy that lags, this and every other read counts in
    /// [`Client::stale_reads`].
    ///
    /// # Errors
    /// The object store does not exist, the client may not read it, or it does not answer in time.
    pub async fn info(&self, name: &str) -> Result<Option<ObjectInfo>, StreamError> {
        Ok(self.last_description(name).await?.description)
    }

    /// Writes an object to `output`, and checks its digest. It follows a link that a NATS client has stored.
    ///
    /// If [`Objects::put`] replaces the object meanwhile, the download has an hour to end, unless the room is needed.
    ///
    /// # Errors
    /// Those of [`Objects::info`], [`ObjectError::Io`] if `output` fails, and [`ObjectError::Incomplete`] if the size
    /// or digest is wrong. Discard what was written to `output` then.
    pub async fn get(
        &self,
        name: &str,
        mut output: impl AsyncWrite + Unpin + Send,
    ) -> Result<Option<ObjectInfo>, ObjectError> {
        let Some(mut info) = self.info(name).await? else { return Ok(None) };
        let mut store = self.clone();
        if let [Some(bucket), Some(name)] = ["bucket", "name"].map(|field| info.options["link"][field].as_str()) {
            store = Self::existing(&self.client, bucket);
            let Some(target) = store.info(name).await? else { return Ok(None) };
            info = target;
        }

        // If it has just been replaced, its chunks may lie before the stream's first message.
        let mut reader = store.matching(store.topic("C", &info.nuid)).read(Start::Seq(1)).await?;
        let (mut hash, mut size, mut chunks) = (Context::new(&SHA256), 0, 0);
        while chunks < info.chunks {
            match reader.next().await? {
                ReadEvent::Message(chunk) => {
                    hash.update(chunk.payload());
                    (size, chunks) = (size + chunk.payload().len() as u64, chunks + 1);
                    output.write_all(chunk.payload()).await?;
                }
                ReadEvent::CaughtUp => break,
                _ => {}
            }
        }
        output.flush().await?;
        let digest = format!("SHA-256={}", URL_SAFE.encode(hash.finish()));
        let is_whole = size == info.size && digest.trim_end_matches('=') == info.digest.trim_end_matches('=');
        if is_whole { Ok(Some(info)) } else { Err(ObjectError::Incomplete(info.name)) }
    }

    /// Removes an object, and ends the downloads of all its versions. Returns whether there was one.
    ///
    /// # Errors
    /// Those of [`Objects::info`], or the client may not write. If the store has stopped answering, the object may be
    /// gone.
    pub async fn delete(&self, name: &str) -> Result<bool, StreamError> {
        let mut former = self.last_description(name).await?;
        while let Some(info) = former.description.take() {
            let deleted = ObjectInfo { deleted: true, size: 0, chunks: 0, digest: String::new(), ..info };
            if self.describe(&deleted, &mut former).await? {
                return self.remove_chunks(&deleted).await.map(|()| true);
            }
        }
        Ok(false)
    }

    /// All objects, sorted by name.
    ///
    /// # Errors
    /// Those of [`Objects::info`].
    pub async fn list(&self) -> Result<Vec<ObjectInfo>, StreamError> {
        let mut reader = self.matching(self.topic("M", ">")).read_current(Start::Last).await?;
        let mut objects = std::collections::BTreeMap::new();
        loop {
            match reader.next().await? {
                ReadEvent::Message(message) => {
                    drop(objects.insert(message.topic().to_owned(), description_in(&message)))
                }
                ReadEvent::CaughtUp => break,
                _ => {}
            }
        }
        let mut objects: Vec<_> = objects.into_values().flatten().collect();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }
}

fn description_in(message: &StoredMessage) -> Option<ObjectInfo> {
    let info: ObjectInfo = message.json().ok()?;
    (!info.deleted).then(|| ObjectInfo { time_ms: message.run.time_ms, ..info })
}

debug_fields!(Objects, bucket);

/// The receipts in a row that were not [`SLOW`]. As many chunks may be open.
fn count_quick(before: usize, sent: Instant) -> usize {
    if clock::since(sent) < SLOW { MAX_OPEN.min(before + 1) } else { 0 }
}
