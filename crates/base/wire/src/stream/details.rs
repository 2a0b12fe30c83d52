//! What a replica reports about streams and consumers with rules. None of this is stored.

use serde::{Deserialize, Serialize};

use super::config::{ConsumerConfig, StreamConfig, StreamKind};
use super::replies::Replies;
use super::rules::{ConsumerRules, Push, StreamRules};

/// A stream's settings, rules and size. Times are in milliseconds since 1970, and 0 if they are unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamDetails {
    /// Its settings.
    pub config: StreamConfig,
    /// Its rules, if it has any.
    pub rules: Option<StreamRules>,
    /// See [`super::StreamInfo::id`].
    pub id: u64,
    /// When it got its first rules.
    pub created_ms: u64,
    /// See [`super::StreamInfo::messages`].
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// The number and time of the oldest stored message. Without one, the next number.
    pub first: (u64, u64),
    /// The last number that was assigned, and the time of the newest stored message.
    pub last: (u64, u64),
    /// The number of consumers.
    pub consumers: u32,
    /// The number of topics with messages, if it is cheap to find.
    pub topics: Option<u64>,
    /// The first of the numbers between `first` and `last` that have no message, if they were asked for.
    pub gaps: Vec<u64>,
}

/// The number of a delivery, and that of a message in its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Mark {
    /// Counts a consumer's deliveries from 1.
    pub delivery: u64,
    /// A sequence number.
    pub seq: u64,
}

/// A consumer's settings, rules and progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerDetails {
    /// Its settings.
    pub config: ConsumerConfig,
    /// Its rules, if it has any.
    pub rules: Option<ConsumerRules>,
    /// When it got its first rules, in milliseconds since 1970.
    pub created_ms: u64,
    /// The last delivery, and the highest message that was delivered.
    pub delivered: Mark,
    /// Up to here, everything is acknowledged.
    pub acknowledged: Mark,
    /// Messages that were delivered and are not acknowledged.
    pub unacknowledged: u64,
    /// Those among them that were delivered more than once.
    pub redelivered: u64,
    /// Messages that were never delivered.
    pub undelivered: u64,
    /// Whether `undelivered` is still being counted.
    pub is_counting: bool,
}

/// What comes with the page of a pull or a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Of a pull: the number of the first delivery, or 0 if the consumer has no rules.
    pub first_delivery: u64,
    /// Of a pull: the messages that were never delivered. Of a scan: those that were counted.
    pub messages: u64,
    /// Of a scan: the last number that counting has looked at.
    pub through: u64,
    /// The stream's last sequence number.
    pub last_seq: u64,
    /// Of a scan: the page's `next` is a matching message.
    pub has_more: bool,
}

/// What a node needs to know in order to serve NATS clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogRow {
    /// A stream.
    Stream(CatalogStream),
    /// A consumer that pushes.
    Push {
        /// Its stream's name.
        stream: String,
        /// Its name.
        consumer: String,
        /// Distinguishes it from earlier consumers of the same name.
        id: u64,
        /// Its subscriptions.
        to: Push,
    },
    /// Follows a stream for which this was chosen. It needs [`crate::Features::REPLIES`].
    Replies {
        /// The stream's id.
        stream_id: u64,
        /// See [`CatalogStream::replies`].
        replies: Replies,
    },
}

/// A stream in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogStream {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// Its kind.
    pub kind: StreamKind,
    /// Its patterns.
    pub topics: Vec<String>,
    /// See [`StreamRules::alias`]. `None` without rules.
    pub alias: Option<String>,
    /// See [`StreamRules::allow_direct`].
    pub allow_direct: bool,
    /// See [`StreamRules::no_ack`].
    pub no_ack: bool,
    /// Whether it removes messages for their age.
    pub has_max_age: bool,
    /// Whether it limits the number of messages.
    pub has_max_count: bool,
}

/// A part of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CatalogPage {
    /// Changes with the catalog. Each replica has numbers of its own.
    pub version: u64,
    /// Some rows.
    pub rows: Vec<CatalogRow>,
    /// Whether more may follow.
    pub has_more: bool,
}

impl CatalogStream {
    /// The value that applies, given the one that was chosen for the stream.
    pub fn replies(&self, chosen: Option<Replies>) -> Replies {
        match chosen {
            _ if self.no_ack => Replies::Never,
            Some(chosen) => chosen,
            None if self.alias.is_some() || self.kind == StreamKind::Bucket => Replies::Always,
            None => Replies::IfUnanswered,
        }
    }
}
