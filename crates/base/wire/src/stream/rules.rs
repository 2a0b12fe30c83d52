//! The settings and operations that format 4 of the log has added. JetStream's API needs them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::{Start, StreamConfig};

/// When a stream removes messages that are within its limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Retention {
    /// Never.
    #[default]
    Limits,
    /// As soon as no consumer needs them.
    Interest,
    /// When their consumer has acknowledged them. Each topic has at most one consumer.
    WorkQueue,
}

/// A stream's settings beyond its [`StreamConfig`].
///
/// In a bucket with rules, the markers of deleted keys stay like any other message.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StreamRules {
    /// Its name for NATS clients.
    pub alias: String,
    /// When messages are removed.
    pub retention: Retention,
    /// The most consumers.
    pub max_consumers: Option<u32>,
    /// The largest payload and headers of one message.
    pub max_message_bytes: Option<u32>,
    /// No message is added or purged.
    pub sealed: bool,
    /// Single messages cannot be removed.
    pub deny_delete: bool,
    /// It cannot be purged.
    pub deny_purge: bool,
    /// Allows [`Put::rollup`].
    pub allow_rollup: bool,
    /// Allows a time to live in a [`Put`].
    pub allow_ttl: bool,
    /// NATS clients may use direct gets.
    pub allow_direct: bool,
    /// NATS clients get no acknowledgements.
    pub no_ack: bool,
    /// Only imported messages are stored.
    pub importing: bool,
    /// When a topic's last message expires, a marker takes its place for this many milliseconds; 0 for no marker.
    pub marker_ttl_ms: u64,
    /// JSON that is only stored.
    pub notes: String,
}

/// Creates or changes a stream with rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamDefinition {
    /// Its settings.
    pub config: StreamConfig,
    /// Its rules.
    pub rules: StreamRules,
    /// Whether the stream must exist. Otherwise it must not.
    pub exists: bool,
    /// The next message gets at least this number.
    pub next_seq: u64,
}

/// Which messages an acknowledgement stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Acks {
    /// Those that it names.
    #[default]
    Each,
    /// Also all earlier ones.
    All,
    /// A message counts as acknowledged when it is delivered.
    None,
}

/// A consumer's settings beyond its [`super::ConsumerConfig`].
///
/// A consumer with rules numbers its deliveries, and repeats a failed one at once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConsumerRules {
    /// Cannot be changed later.
    pub acks: Acks,
    /// The most unacknowledged messages. It replaces the limit per worker.
    pub max_unacknowledged: Option<u64>,
    /// The timeout of the first, second and later deliveries, in milliseconds. Empty for `ack_wait`.
    pub backoff_ms: Vec<u64>,
    /// It is removed when nobody has used it for this many milliseconds; 0 for never.
    pub idle_ms: u64,
    /// Whoever may use it may remove it.
    pub ephemeral: bool,
    /// Where NATS clients get its messages without asking.
    pub push: Option<Push>,
    /// JSON that is only stored.
    pub notes: String,
}

/// The subscriptions that get a consumer's messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// Their topic.
    pub topic: String,
    /// Their queue group.
    pub group: Option<String>,
}

/// Creates or changes a consumer with rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerDefinition {
    /// Whether it receives only the topics of its reference, and not the whole stream.
    pub filtered: bool,
    /// Where a new consumer starts. [`Start::Last`] is the last message of each topic.
    pub start: Start,
    /// See [`super::ConsumerConfig::ack_wait`].
    pub ack_wait: Duration,
    /// See [`super::ConsumerConfig::max_deliveries`].
    pub max_deliveries: u32,
    /// Its rules.
    pub rules: ConsumerRules,
    /// The topics of the consumer that is changed. `None` if there must be none.
    pub replaces: Option<Vec<String>>,
}

/// The conditions and effects of storing one message.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Put {
    /// The stream's last sequence number must be this.
    pub if_last: Option<u64>,
    /// The last message on this pattern, which may be a marker, must have this number; 0 for none.
    pub if_last_on: Option<(String, u64)>,
    /// Removes earlier messages.
    pub rollup: Option<Rollup>,
    /// The number and the time in milliseconds that an imported message keeps.
    pub original: Option<(u64, u64)>,
}

/// The messages that a new one replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rollup {
    /// Those on its topic.
    Topic,
    /// All of its stream, which has this name.
    Stream(String),
}
