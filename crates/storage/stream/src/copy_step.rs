//! The items by which an uplink copies streams.

use serde::{Deserialize, Serialize};
use sinew_wire::stream::{CopiedRun, Position};

/// A change that an uplink makes. This is a stored format: add variants at the end, and never change one.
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
