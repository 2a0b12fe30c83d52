//! The settings of streams and consumers, and their reserved names.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::Rejection;

/// The stream that holds the messages on `$dead.STREAM.CONSUMER`. It is created with the first consumer.
pub const DEAD_LETTERS: &str = "dead-letters";

/// The start of the topics of dead letters.
pub const DEAD_PREFIX: &str = "$dead.";

/// The most patterns of a stream or a filter.
pub const MAX_PATTERNS: usize = 1_024;

/// The name of a queue's only consumer.
pub const QUEUE_CONSUMER: &str = "workers";

/// The id under which a dead letter is stored again, so that a repeated request does not store it twice. It includes the
/// id of the stream of dead letters, because a new one counts from 1 again.
pub fn requeue_id(stream_id: u64, seq: u64) -> String {
    format!("dead-letter.{stream_id}.{seq}")
}

/// Checks the name of a stream or a consumer, which must be usable as one token of a topic.
pub fn check_name(name: &str) -> Result<(), Rejection> {
    let is_allowed = |c: char| !c.is_whitespace() && !c.is_control() && !".*>/\\".contains(c);
    if (1..=255).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('$') {
        return Ok(());
    }
    let name: String = name.chars().take(80).collect();
    let rule = "use at most 255 bytes, without spaces, '.', '*', '>', slashes or a leading '$'";
    Err(Rejection::Invalid(format!("invalid name {name:?}: {rule}")))
}

/// Whether a name or a number of patterns is beyond what a log allows before its format 4.
pub(super) fn is_wide(name: &str, patterns: &[String]) -> bool {
    name.len() > 64 || !name.chars().all(|c| c.is_alphanumeric() || c == '-' || c == '_') || patterns.len() > 16
}

/// What a stream is used as.
///
/// ```no_run
/// # use sinew_wire::stream::{StreamInfo, StreamKind};
/// # fn example(streams: Vec<StreamInfo>) {
/// for queue in streams.iter().filter(|info| info.config.kind == StreamKind::Queue) {
///     println!("{} has {} jobs", queue.config.name, queue.messages);
/// }
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StreamKind {
    /// The messages on some topics.
    Stream,
    /// A key-value bucket on `$kv.NAME.>`.
    Bucket,
    /// A work queue on `$queue.NAME.>`, which deletes acknowledged messages.
    Queue,
}

impl fmt::Display for StreamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Stream => "stream",
            Self::Bucket => "bucket",
            Self::Queue => "queue",
        })
    }
}

/// What a stream does at its limit of messages or bytes.
///
/// ```no_run
/// # use sinew_wire::stream::{StreamConfig, WhenFull};
/// // Publishers get an error, and no order is removed.
/// let mut config = StreamConfig::new("orders", ["orders.>"]);
/// config.keep_count = Some(1_000_000);
/// config.full = WhenFull::Refuse;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WhenFull {
    /// Remove the oldest messages.
    DropOldest,
    /// Refuse new messages.
    Refuse,
}

/// The settings of a stream.
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_wire::stream::StreamConfig;
/// let mut config = StreamConfig::new("orders", ["orders.>"]);
/// config.keep = Some(Duration::from_secs(7 * 24 * 3600));
/// config.keep_bytes = Some(10 << 30);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamConfig {
    /// Unique among the streams, buckets and queues of the realm.
    pub name: String,
    /// Cannot be changed later.
    pub kind: StreamKind,
    /// 1 to 1,024 patterns. No topic may match two patterns, in this or any other stream.
    pub topics: Vec<String>,
    /// Messages older than this are removed.
    pub keep: Option<Duration>,
    /// The limit on bytes: payloads, headers, ids, and 8 per message.
    pub keep_bytes: Option<u64>,
    /// The limit on messages.
    pub keep_count: Option<u64>,
    /// Messages kept per topic. In a bucket, the length of a key's history.
    pub keep_last: Option<u64>,
    /// What happens at `keep_bytes` or `keep_count`.
    pub full: WhenFull,
    /// How long message ids are remembered. Default 2 min.
    pub dedup: Duration,
    /// The log that holds the stream. Always 0.
    pub log: u8,
}

impl StreamConfig {
    /// A stream that keeps all messages on `topics`.
    pub fn new(name: impl Into<String>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            name: name.into(),
            kind: StreamKind::Stream,
            topics: topics.into_iter().map(Into::into).collect(),
            keep: None,
            keep_bytes: None,
            keep_count: None,
            keep_last: None,
            full: WhenFull::DropOldest,
            dedup: Duration::from_secs(120),
            log: 0,
        }
    }

    /// A bucket that keeps the last value of each key.
    pub fn bucket(name: &str) -> Self {
        let stream = Self::new(name, [format!("$kv.{name}.>")]);
        Self { kind: StreamKind::Bucket, keep_last: Some(1), full: WhenFull::Refuse, ..stream }
    }

    /// A queue without a size limit.
    pub fn queue(name: &str) -> Self {
        Self { kind: StreamKind::Queue, full: WhenFull::Refuse, ..Self::new(name, [format!("$queue.{name}.>")]) }
    }
}

/// Where a reader or a new consumer starts.
///
/// ```no_run
/// # use sinew_wire::stream::Start;
/// # fn example(last_processed: Option<u64>) {
/// // Goes on where an earlier run has stopped.
/// let start = last_processed.map_or(Start::First, |seq| Start::Seq(seq + 1));
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Start {
    /// At the oldest message that is still stored.
    First,
    /// At the next message that will be stored.
    New,
    /// At this sequence number.
    Seq(u64),
    /// At the first message stored at or after this time, in milliseconds since 1970.
    TimeMs(u64),
    /// With the last message of each topic, and then at the next one that will be stored. Not for consumers.
    Last,
}

/// The settings of a consumer.
///
/// ```no_run
/// # use sinew_wire::stream::{ConsumerConfig, ConsumerInfo};
/// # fn example(consumer: ConsumerInfo) {
/// let ConsumerConfig { name, ack_wait, max_deliveries, .. } = consumer.config;
/// println!("{name} allows {max_deliveries} attempts of {ack_wait:?}");
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// Unique within its stream.
    pub name: String,
    /// The patterns that it receives. Empty for the whole stream.
    pub filter: Vec<String>,
    /// How long a worker may hold a message without acknowledging it. Default 30 s.
    pub ack_wait: Duration,
    /// After this many failed deliveries a message becomes a dead letter. Default 20.
    pub max_deliveries: u32,
}

impl ConsumerConfig {
    /// A consumer of the whole stream, with the defaults.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), filter: Vec::new(), ack_wait: Duration::from_secs(30), max_deliveries: 20 }
    }
}
