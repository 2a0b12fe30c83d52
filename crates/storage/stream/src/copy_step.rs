//! The items by which streams are copied, across an uplink or within a realm.

use serde::{Deserialize, Serialize};
use sinew_wire::stream::{CopiedRun, Label, Place, Position, StreamConfig, StreamKind};

use crate::fed::Bookmark;

/// A change that a copy makes. This is a stored format: add variants at the end, and never change one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStep {
    /// Stores the entries of the item. Without runs, it asks for the position.
    Store {
        /// Where they go.
        target: CopyTarget,
        /// The position that the copy must have.
        expected: Option<Position>,
        /// The position after the last run.
        next: Position,
        /// The runs, in the order of their entries.
        runs: Vec<CopiedRun>,
    },
    /// Notes that the hub has a stream's messages up to a position. In a queue, that finishes them.
    Confirm {
        /// The stream's name.
        stream: String,
        /// What the hub has.
        position: Position,
        /// The messages that were missed since the last confirmation.
        missed: u64,
    },
    /// Removes from the copy of a bucket what the hub no longer has. Answered like a step of a purge.
    Prune {
        /// The bucket's name.
        stream: String,
        /// The first and the last revision that this step is about.
        within: (u64, u64),
        /// The revisions to keep, as ascending inclusive ranges.
        kept: Vec<(u64, u64)>,
    },
    /// Asks what the copy has. This step and the later ones need format 6 of the log.
    Held(CopyTarget),
    /// Like [`Self::Store`], but keeps receipts, and fails unless the copy is at the expected place.
    Receive(CopyPage),
    /// Like [`Self::Confirm`], but also goes back if the hub has.
    Settle {
        /// The stream's name.
        stream: String,
        /// What was confirmed before. Otherwise the copy was set anew, and the step fails.
        expected: Option<Position>,
        /// What the hub has.
        position: Position,
        /// All messages that the hub has missed.
        missed: u64,
    },
    /// Gives the unconfirmed messages of the present leader a new epoch, because a twin of it has sent others.
    Fork {
        /// The stream's name.
        stream: String,
        /// Tells the twins apart.
        random: u64,
    },
    /// Like [`Self::Fork`] in a hub, which has no confirmations: only the stream's next messages get a new epoch.
    EndEpoch(String),
    /// Like [`Self::Store`], from a stream of the same log. The leader makes it.
    Source(SourcePage),
    /// Like [`Self::Source`], but the stream remembers the ids of the messages. Unless it is a mirror, it leaves out those
    /// whose ids it knows. It needs format 7 of the log.
    SourceWithIds(SourcePage),
    /// Notes in a hub how far a leaf has copied. Answered with the furthest position that this leaf has ever had. It
    /// needs format 7 of the log.
    Pass {
        /// The stream's name.
        stream: String,
        /// The stream's id.
        stream_id: u64,
        /// The leaf's login, or else its key.
        leaf: String,
        /// The last number that the leaf has now.
        seq: u64,
    },
}

impl CopyStep {
    /// The number of runs that it stores.
    pub fn run_count(&self) -> usize {
        if let Self::Source(page) | Self::SourceWithIds(page) = self { page.runs.len() } else { self.runs().len() }
    }

    /// The runs that it brings from another realm.
    pub fn runs(&self) -> &[CopiedRun] {
        match self {
            Self::Store { runs, .. } | Self::Receive(CopyPage { runs, .. }) => runs,
            _ => &[],
        }
    }

    /// Like [`Self::runs`], to change them.
    pub const fn runs_mut(&mut self) -> Option<&mut Vec<CopiedRun>> {
        match self {
            Self::Store { runs, .. } | Self::Receive(CopyPage { runs, .. }) => Some(runs),
            _ => None,
        }
    }

    pub(crate) const fn needs_histories(&self) -> bool {
        !matches!(self, Self::Store { .. } | Self::Confirm { .. } | Self::Prune { .. })
    }
}

/// Messages of one epoch, whose entries are those of the item. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPage {
    /// Where they go.
    pub target: CopyTarget,
    /// The place that the copy must have.
    pub expected: Option<Place>,
    /// The place after the last run.
    pub next: Place,
    /// The runs, in the order of their entries.
    pub runs: Vec<CopiedRun>,
    /// For a hub: all messages that it has missed before the first run.
    pub missed: Option<u64>,
    /// For a copy that [`starts_empty`]: the source's end when the page was read. The page lacks the values that were
    /// replaced up to there, so it holds only in a history with that place.
    pub seen: Option<Place>,
}

/// Whether [`CopyStep::Receive`] empties a copy from the hub when it restarts. Values and objects that the hub has lost
/// would otherwise stay current.
pub fn starts_empty(config: &StreamConfig) -> bool {
    config.kind == StreamKind::Bucket || config.name.starts_with("OBJ_")
}

/// Where the messages of a copy go. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyTarget {
    /// Into the hub's streams for their topics.
    Topics {
        /// Names the leaf and its stream. The position is stored under the first name, and found under any.
        source: Vec<String>,
    },
    /// Into the leaf's copy of a stream. The messages keep their numbers while these ascend.
    Mirror {
        /// The stream's name.
        stream: String,
        /// The history of the hub's bucket.
        keep_last: Option<u64>,
        /// The source was recreated or restored. A bucket then starts empty.
        is_restart: bool,
        /// The messages that were missed before the first run.
        missed: u64,
    },
}

/// Messages for a stream from one of its sources, whose entries are those of the item. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePage {
    pub(crate) stream_id: u64,
    /// That of the stream's declaration.
    pub(crate) version: (u64, u32),
    /// Its place among the stream's sources.
    pub(crate) source: usize,
    pub(crate) expected: Bookmark,
    pub(crate) next: Bookmark,
    pub(crate) runs: Vec<SourceRun>,
}

/// Consecutive messages of an origin. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceRun {
    /// With the topic that the source's mapping has given.
    pub(crate) label: Label,
    pub(crate) first_seq: u64,
    pub(crate) date: u64,
    pub(crate) messages: u32,
    pub(crate) bytes: u32,
    /// They replace the earlier messages on their topic.
    pub(crate) rolls_up: bool,
}

impl SourcePage {
    /// Why the copy stops here, if it does.
    pub fn problem(&self) -> Option<&str> {
        self.next.problem.as_deref()
    }

    /// The messages that the origin has removed before this page.
    pub const fn missed(&self) -> u64 {
        self.next.missed.saturating_sub(self.expected.missed)
    }
}
