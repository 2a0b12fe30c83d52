//! Messages that are brought over from another log. Format 6 of the log has added them.

use serde::{Deserialize, Serialize};

use super::response::Label;
use super::schedule::Schedule;

/// One step of importing a stream. The log stores the message together with the position after it, so an import that
/// is repeated stores nothing twice.
///
/// The answer is [`super::Appended`], with `duplicate` set if no message was stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The name of the stream that gets the message.
    pub stream: String,
    /// That stream's id.
    pub stream_id: u64,
    /// The ids of the log and the stream that it comes from.
    pub source: (u64, u64),
    /// The `seq` of the step before, or 0. If that is wrong, [`super::Rejection::WrongRevision`] names the right one.
    pub after: u64,
    /// The message's number in the source.
    pub seq: u64,
    /// Describes the one entry of the frame. Without it, only the position moves.
    pub message: Option<Imported>,
}

impl Import {
    /// The source of the messages of a JetStream server. It needs format 7 of the log.
    ///
    /// The stream must be [importing](super::StreamRules::importing), so its last number is the position. The client
    /// becomes the publisher.
    pub const SERVER: (u64, u64) = (0, 0);
}

/// What an import brings after a stream's messages. Format 7 of the log has added it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportedState {
    /// For each source of a stream that is being imported, the origin's last number that it has passed, or 0.
    Sources(Vec<u64>),
    /// A schedule, unless one has its name.
    Schedule {
        /// Its name. In a stream, that is the topic of its message.
        name: String,
        /// The number of that message, which must still be the last on its topic. 0 in a queue.
        seq: u64,
        /// The leader fills in its first date only if that is 0.
        schedule: Box<Schedule>,
    },
}

/// A message as its source has stored it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// Topic, publisher and options.
    pub label: Label,
    /// When it was stored, in milliseconds since 1970.
    pub time_ms: u64,
    /// Decides whether it is stored beside the messages of others.
    pub role: ImportRole,
}

/// What a message means for its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportRole {
    /// One of many. It is always stored.
    Message,
    /// The last value of a key. It is stored unless somebody else has written that key.
    Value,
    /// An earlier value. It is stored only while nobody else has written to the stream. From format 7 on, that
    /// holds for buckets, and in other streams only its topic counts.
    History,
}
