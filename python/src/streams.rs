//! Managing and reading streams and buckets.

use std::time::Duration;

use pyo3::prelude::*;
use sinew_client::streams::{
    self, CopyDirection, DeadLetters, Entry, ReadEvent, Replicas, Start, StoredMessage, StreamConfig, StreamInfo,
    WatchEvent, WhenFull,
};

use crate::arguments::{Options, configure, one_of, texts, time, unknown};
use crate::arrays::{self, Received};
use crate::client::Client;
use crate::marks::{self, MarkName};
use crate::messages::Message;
use crate::operation::{Operation, Outcome};
use crate::process::Owned;
use crate::receipt::write_failure;
use crate::source::Source;
use crate::value::{Value, made, none, timestamp, value};

/// A stream, bucket or queue by its name.
#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Stream {
    client: Owned<sinew_client::Client>,
    name: String,
}

impl Stream {
    pub(crate) fn filtered(&self, filter: Vec<String>) -> PyResult<streams::Stream> {
        Ok(filter.into_iter().fold(self.client.get()?.stream(&self.name), streams::Stream::filter))
    }
}

/// The settings that were given. For a limit, infinity means none.
#[derive(Default)]
struct Changes {
    topics: Option<Vec<String>>,
    keep: Option<Option<Duration>>,
    keep_bytes: Option<Option<u64>>,
    keep_count: Option<Option<u64>>,
    keep_last: Option<Option<u64>>,
    full: Option<WhenFull>,
    dedup: Option<Duration>,
    replicas: Option<u8>,
    without: Vec<String>,
    no_ack: Option<bool>,
    replies: Option<streams::Replies>,
    copy: Option<Option<CopyDirection>>,
}

impl Changes {
    fn set(mut self, name: &str, given: &Bound<'_, PyAny>) -> PyResult<Self> {
        let limit = || if given.extract::<f64>()?.is_infinite() { Ok(None) } else { given.extract().map(Some) };
        match name {
            "topics" => self.topics = Some(texts(given)?),
            "keep" => self.keep = Some(Some(time(given)?).filter(|keep| *keep != Duration::MAX)),
            "keep_bytes" => self.keep_bytes = Some(limit()?),
            "keep_count" => self.keep_count = Some(limit()?),
            "keep_last" => self.keep_last = Some(limit()?),
            "dedup" => self.dedup = Some(time(given)?),
            "replicas" => self.replicas = Some(given.extract()?),
            "without" => self.without = texts(given)?,
            "no_ack" => self.no_ack = Some(given.is_truthy()?),
            "replies" => match given.extract::<&str>()?.parse() {
                Ok(replies) => self.replies = Some(replies),
                Err(_) => return one_of("always, if-unanswered or never"),
            },
            "copy" => match given.extract()? {
                "to-hub" => self.copy = Some(Some(CopyDirection::ToHub)),
                "from-hub" => self.copy = Some(Some(CopyDirection::FromHub)),
                "none" => self.copy = Some(None),
                _ => return one_of("to-hub, from-hub or none"),
            },
            "full" => match given.extract()? {
                "drop-oldest" => self.full = Some(WhenFull::DropOldest),
                "refuse" => self.full = Some(WhenFull::Refuse),
                _ => return one_of("drop-oldest or refuse"),
            },
            _ => return unknown(),
        }
        Ok(self)
    }

    async fn apply(self, client: &sinew_client::Client, mut config: StreamConfig, is_new: bool) -> Outcome {
        let name = config.name.clone();
        config.topics = self.topics.unwrap_or(config.topics);
        config.keep = self.keep.unwrap_or(config.keep);
        config.keep_bytes = self.keep_bytes.unwrap_or(config.keep_bytes);
        config.keep_count = self.keep_count.unwrap_or(config.keep_count);
        config.keep_last = self.keep_last.unwrap_or(config.keep_last);
        config.full = self.full.unwrap_or(config.full);
        config.dedup = self.dedup.unwrap_or(config.dedup);
        // A new store must know of it before it takes three replicas.
        let is_single = self.replicas == Some(1);
        if is_single || !self.without.is_empty() {
            client.replicate(&name, Replicas::at_least(is_single.into()).without(self.without)).await?;
        }
        client.put_stream(config, !is_new, self.no_ack == Some(true)).await?;
        if let Some(no_ack) = self.no_ack {
            client.set_no_ack(&name, no_ack).await?;
        }
        if let Some(replies) = self.replies {
            client.set_replies(&name, replies).await?;
        }
        if let Some(direction) = self.copy {
            client.copy_stream(&name, direction).await?;
        }
        if let Some(count) = self.replicas {
            client.replicate(&name, Replicas::at_least(count)).await?;
        }
        Ok(none())
    }
}

/// The stream's name, kind and topics, its size, its limits, and its id with whether all this may be old.
fn info_row(info: StreamInfo) -> impl for<'py> IntoPyObject<'py> + Send + 'static {
    let StreamConfig { name, kind, topics, keep, keep_bytes, keep_count, keep_last, full, dedup, .. } = info.config;
    let full = if full == WhenFull::Refuse { "refuse" } else { "drop-oldest" };
    (
        (name, kind.to_string(), topics),
        (info.messages, info.bytes, info.first_seq, info.last_seq, info.consumers),
        (keep.map(|keep| keep.as_secs_f64()), keep_bytes, keep_count, keep_last, full, dedup.as_secs_f64()),
        (info.id, info.is_stale),
    )
}

#[pyfunction]
pub(crate) fn list_streams(client: &Client, pattern: Option<String>) -> PyResult<Operation> {
    client.operation(|client| async move {
        let found =
            if let Some(pattern) = pattern { client.streams_for(&pattern).await } else { client.streams().await };
        Ok(value(found?.into_iter().map(info_row).collect::<Vec<_>>()))
    })
}

/// `first`, `last`, `new`, `seq` with a number, or `time` with milliseconds since 1970.
pub(crate) fn start(given: &Bound<'_, PyAny>) -> PyResult<Start> {
    let (kind, number): (String, u64) = given.extract()?;
    match &*kind {
        "first" => Ok(Start::First),
        "last" => Ok(Start::Last),
        "new" => Ok(Start::New),
        "seq" => Ok(Start::Seq(number)),
        "time" => Ok(Start::TimeMs(number)),
        _ => one_of("first, last, new, a sequence number, a datetime or a timedelta"),
    }
}

/// The message, when it was stored, whether it is a deletion, a dead letter's source, a job's key, and a dead letter's
/// attempts and error.
pub(crate) type StoredRow = (Message, f64, bool, Option<(String, u64)>, Option<String>, Option<u32>, Option<String>);

pub(crate) fn stored_row(py: Python<'_>, stored: &StoredMessage) -> PyResult<StoredRow> {
    let source = stored.source().map(|(topic, seq)| (topic.to_owned(), seq));
    let key = stored.key().map(str::to_owned);
    let error = stored.error().map(str::to_owned);
    let message = Message::copy(py, stored)?;
    Ok((message, timestamp(stored.time()), stored.is_deletion(), source, key, stored.attempts(), error))
}

#[pymethods]
impl Stream {
    #[new]
    fn new(client: &Client, name: String) -> PyResult<Self> {
        Ok(Self { client: Owned::new(client.sdk()?.clone())?, name })
    }

    fn create(&self, kind: &str, options: &Options<'_>) -> PyResult<Operation> {
        let (client, changes) = (self.client.get()?.clone(), configure(Changes::default(), options, Changes::set)?);
        let config = match kind {
            "bucket" => StreamConfig::bucket(&self.name),
            "queue" => StreamConfig::queue(&self.name),
            _ => StreamConfig::new(&self.name, [format!("{}.>", self.name)]),
        };
        Operation::new(async move { changes.apply(&client, config, true).await })
    }

    fn update(&self, options: &Options<'_>) -> PyResult<Operation> {
        let (client, changes) = (self.client.get()?.clone(), configure(Changes::default(), options, Changes::set)?);
        let name = self.name.clone();
        Operation::new(async move { changes.apply(&client, client.current_info(&name).await?.config, false).await })
    }

    fn info(&self) -> PyResult<Operation> {
        let stream = self.filtered(Vec::new())?;
        Operation::new(async move { Ok(value(info_row(stream.info().await?))) })
    }

    fn replies(&self) -> PyResult<Operation> {
        let client = self.client.get()?.clone();
        let name = self.name.clone();
        Operation::new(async move { Ok(value(client.replies(&name).await?.to_string())) })
    }

    fn consumers(&self) -> PyResult<Operation> {
        let stream = self.filtered(Vec::new())?;
        Operation::new(async move {
            let rows = stream.consumers().await?.into_iter().map(|of| {
                let streams::ConsumerConfig { name, filter, ack_wait, max_deliveries, .. } = of.config;
                let ack_wait = ack_wait.as_secs_f64();
                (name, filter, ack_wait, max_deliveries, of.pending, of.in_progress, of.retrying, of.dead, of.missed)
            });
            Ok(value(rows.collect::<Vec<_>>()))
        })
    }

    /// The message with this number, or else the last one.
    fn get(&self, seq: Option<u64>, filter: Vec<String>) -> PyResult<Operation> {
        let stream = self.filtered(filter)?;
        Operation::new(async move {
            let found = if let Some(seq) = seq { stream.get(seq).await? } else { stream.last().await? };
            Ok(made(|py| found.map(|stored| stored_row(py, &stored)).transpose()))
        })
    }

    fn topics(&self, filter: Vec<String>) -> PyResult<Operation> {
        let stream = self.filtered(filter)?;
        Operation::new(async move {
            let rows = stream.topics().await?.into_iter().map(|of| (of.topic, of.messages, of.last_seq));
            Ok(value(rows.collect::<Vec<_>>()))
        })
    }

    fn purge(&self, filter: Vec<String>, options: &Options<'_>) -> PyResult<Operation> {
        let purge = configure(self.filtered(filter)?.purge(), options, |purge, name, given| match name {
            "from_seq" => Ok(purge.from_seq(given.extract()?)),
            "to_seq" => Ok(purge.to_seq(given.extract()?)),
            "keep_newest" => Ok(purge.keep_newest(given.extract()?)),
            _ => unknown(),
        })?;
        Operation::new(async { Ok(value(purge.await?)) })
    }

    /// Requeues or discards one dead letter, or all.
    fn clear_dead(&self, seq: Option<u64>, requeues: bool) -> PyResult<Operation> {
        let letters = seq.into_iter().fold(self.client.get()?.dead_letters(&self.name), DeadLetters::only);
        Operation::spawned(async move {
            Ok(value(if requeues { letters.requeue().await? } else { letters.discard().await? }))
        })
    }

    fn republish_dead(&self, seq: Option<u64>) -> PyResult<Operation> {
        let letters = seq.into_iter().fold(self.client.get()?.dead_letters(&self.name), DeadLetters::only);
        Operation::spawned(async move { Ok(value(letters.republish().await?)) })
    }

    /// Removes the consumer, or else the stream.
    fn remove(&self, consumer: Option<String>) -> PyResult<Operation> {
        let stream = self.filtered(Vec::new())?;
        Operation::new(async move {
            if let Some(name) = consumer {
                stream.remove_consumer(&name).await?
            } else {
                stream.remove().await?
            }
            Ok(none())
        })
    }

    /// Gives a source of stored messages, numbers of missed ones, and the names of other events. With it comes whether
    /// the reader is stale at its start.
    fn read(&self, start: &Bound<'_, PyAny>, filter: Vec<String>, stale: bool) -> PyResult<Operation> {
        let (stream, start) = (self.filtered(filter)?, self::start(start)?);
        let item = |event| match event {
            ReadEvent::Message(stored) => made(move |py| stored_row(py, &stored)),
            ReadEvent::Lagged(missed) => value(missed),
            ReadEvent::CaughtUp => value("caught-up"),
            ReadEvent::Stale => value("stale"),
            _ => value("resumed"),
        };
        Operation::new(async move {
            let reader = if stale { stream.read(start).await? } else { stream.read_current(start).await? };
            let is_stale = reader.is_stale();
            Ok(made(move |_| {
                let source = Source::unfold(reader, move |mut reader| async move {
                    (Some(reader.next().await.map(item).map_err(Into::into)), reader)
                });
                Ok((source?, is_stale))
            }))
        })
    }
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Bucket(Owned<streams::Bucket>);

#[pyfunction]
pub(crate) fn open_bucket(client: &Client, name: String) -> PyResult<Operation> {
    client.operation(|client| async move {
        let bucket = client.bucket(&name).await?;
        Ok(made(|_| Ok(Bucket(Owned::new(bucket)?))))
    })
}

fn entry_row(entry: Entry) -> (String, Received, u64, f64, bool, MarkName, bool) {
    let Entry { key, value, revision, time, deleted, mark, is_stale, .. } = entry;
    (key, arrays::received(value, mark), revision, timestamp(time), deleted, marks::name(mark), is_stale)
}

fn entry_rows(entries: Vec<Entry>) -> Value {
    value(entries.into_iter().map(entry_row).collect::<Vec<_>>())
}

impl Bucket {
    pub(crate) fn change(&self, key: &str, value: Option<&[u8]>, options: &Options<'_>) -> PyResult<streams::Put> {
        let bucket = self.0.get()?;
        let put = value.map_or_else(|| bucket.delete(key), |value| bucket.put(key, value));
        configure(put, options, |put, name, given| match name {
            "_mark" => Ok(put.marked(marks::named(given.extract()?))),
            "if_revision" => Ok(put.if_revision(given.extract()?)),
            "ttl" => Ok(put.ttl(time(given)?)),
            _ => unknown(),
        })
    }
}

#[pymethods]
impl Bucket {
    fn get(&self, key: String, stale: bool) -> PyResult<Operation> {
        let bucket = self.0.get()?.clone();
        Operation::new(async move {
            let entry = if stale { bucket.get_stale(&key).await } else { bucket.get(&key).await };
            Ok(value(entry?.map(entry_row)))
        })
    }

    /// Without a value it deletes the key. Gives the new revision.
    fn put(&self, key: &str, value: Option<&Bound<'_, PyAny>>, options: &Options<'_>) -> PyResult<Operation> {
        let put = self.change(key, value.map(arrays::borrowed).transpose()?, options)?;
        Operation::new(async { Ok(self::value(put.await.map_err(write_failure)?)) })
    }

    fn purge(&self, key: &str, if_revision: Option<u64>) -> PyResult<Operation> {
        let purge = if_revision.into_iter().fold(self.0.get()?.purge(key), streams::Put::if_revision);
        Operation::new(async { Ok(value(purge.await?)) })
    }

    fn entries(&self, pattern: String, stale: bool) -> PyResult<Operation> {
        let bucket = self.0.get()?.clone();
        Operation::new(async move {
            Ok(entry_rows(if stale { bucket.entries_stale(&pattern).await? } else { bucket.entries(&pattern).await? }))
        })
    }

    fn keys(&self, pattern: String) -> PyResult<Operation> {
        let bucket = self.0.get()?.clone();
        Operation::new(async move { Ok(value(bucket.keys(&pattern).await?)) })
    }

    fn history(&self, key: String, stale: bool) -> PyResult<Operation> {
        let bucket = self.0.get()?.clone();
        Operation::new(async move {
            Ok(entry_rows(if stale { bucket.history_stale(&key).await? } else { bucket.history(&key).await? }))
        })
    }

    /// Like `Stream.read`, with entries.
    fn watch(&self, pattern: String) -> PyResult<Operation> {
        let bucket = self.0.get()?.clone();
        let item = |event| match event {
            WatchEvent::Entry(entry) => value(entry_row(entry)),
            WatchEvent::Lagged(missed) => value(missed),
            WatchEvent::CaughtUp => value("caught-up"),
            WatchEvent::Stale => value("stale"),
            _ => value("resumed"),
        };
        Operation::new(async move {
            let watch = bucket.watch(&pattern).await?;
            Ok(made(move |_| {
                Source::unfold(watch, move |mut watch| async move {
                    (Some(watch.next().await.map(item).map_err(Into::into)), watch)
                })
            }))
        })
    }
}
