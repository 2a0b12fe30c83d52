//! Streams that are filled from others of their realm, or rename their topics. Format 6 of the log has added them.

use serde::{Deserialize, Serialize};

use super::config::Start;

/// The most sources of one stream.
pub const MAX_SOURCES: usize = 256;

/// What a stream gets besides the publishes on its topics, and under which names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Feed {
    /// Applies to every message that the stream stores.
    pub transform: Option<Mapping>,
    /// The streams that it copies.
    pub sources: Vec<Source>,
    /// The messages of its one source keep their numbers and times.
    pub is_mirror: bool,
}

/// Selects topics, and renames them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    /// A pattern.
    pub from: String,
    /// The destination of a subject transform. If it is empty, the topics keep their names.
    pub to: String,
}

/// What one stream copies from another, its *origin*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The origin's name for NATS clients. It need not exist yet.
    pub origin: String,
    /// The first one that matches a message applies. Other messages are left out.
    pub mappings: Vec<Mapping>,
    /// The first message to copy.
    pub start: Start,
    /// The patterns for which the client's node has checked the permissions. The origin may get other topics later, and
    /// the copy stops at their first message.
    pub allowed: Vec<String>,
}

/// How far a source has been copied. This is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceState {
    /// At most this many messages wait.
    pub lag: u64,
    /// Messages that the origin removed for its limits before they were looked at.
    pub missed: u64,
    /// Why it does not advance.
    pub problem: Option<String>,
}
