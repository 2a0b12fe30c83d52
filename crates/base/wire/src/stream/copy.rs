//! Streams that are copied between a leaf realm and its hub. Format 5 of the log has added them.

use serde::{Deserialize, Serialize};

use crate::PeerId;

/// The publisher of the messages that a leaf stores as history, such as those that it had before a reset. Nobody has this
/// key. It is a stored format.
pub const HISTORY_PUBLISHER: PeerId = PeerId::from_public_key(*b"sinew: history copied from a hub");

/// Which way a leaf's stream is copied.
///
/// ```no_run
/// # use sinew_wire::stream::CopyDirection;
/// // For `Client::copy_stream` on a leaf that reports readings and receives its settings.
/// let copies = [("readings", CopyDirection::ToHub), ("settings", CopyDirection::FromHub)];
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CopyDirection {
    /// Its messages are appended to the hub's streams for their topics.
    ToHub,
    /// It gets the messages of the hub's stream of the same name, and takes no others.
    FromHub,
}

/// How far a stream has been copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// The source's [`Lineage::born`].
    pub born: u64,
    /// The source's id.
    pub stream_id: u64,
    /// The last of its sequence numbers that is copied.
    pub seq: u64,
}

/// Tells a stream from an earlier one of its name, and its numbers from those before a restore.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// When it was created, in milliseconds since 1970. Ids alone repeat in a new log.
    pub born: u64,
    /// For each of its last restores, oldest first: its id before, and the last number that was restored.
    pub restores: Vec<(u64, u64)>,
}

/// A leaf's record of one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyState {
    /// Which way.
    pub direction: CopyDirection,
    /// What the receiving side is known to have stored.
    pub position: Option<Position>,
    /// Messages that retention removed before they were copied.
    pub missed: u64,
}

/// Describes consecutive messages on their way to a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedRun {
    /// Their topic.
    pub topic: String,
    /// The first one's number in the source.
    pub first_seq: u64,
    /// The number of entries.
    pub messages: u32,
    /// The size of the entries.
    pub bytes: u32,
    /// What is left of their time to live; 0 for none.
    pub ttl_ms: u64,
    /// What is left of their delay.
    pub delay_ms: u64,
    /// The message marks its key as deleted.
    pub deleted: bool,
}

/// The result of storing a page of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Copied {
    /// The position now. Nothing was stored if it was not the expected one.
    pub position: Option<Position>,
    /// For each run from the first on: the number that it has got, and how many of its messages were stored.
    pub stored: Vec<(u64, u32)>,
}
