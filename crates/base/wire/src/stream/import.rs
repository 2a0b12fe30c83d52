//! Messages that are brought over from another log. Format 6 of the log has added them.

use serde::{Deserialize, Serialize};

use super::response::Label;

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
    /// An earlier value. It is stored only while nobody else has written to the stream.
    History,
}
