//! What a stream with rules keeps beyond other streams.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use sinew_wire::stream::StreamRules;

/// A part of the snapshot, in which the chores have records of their own.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ruled {
    pub(crate) rules: StreamRules,
    pub(crate) created: u64,
    /// At most one of each kind and topic.
    #[serde(skip)]
    pub(crate) chores: VecDeque<Chore>,
}

/// A removal that was too large for one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Chore {
    /// The messages before a number, of one topic or of all.
    Rollup { topic: Option<String>, before: u64 },
    /// The messages from a number on that no consumer needs.
    Unneeded { from: u64 },
    /// Those of them that a consumer has passed. From format 6 of the log on.
    Passed { from: u64 },
}

impl Chore {
    /// Whether it does all that an earlier one has left to do.
    pub(crate) fn replaces(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Rollup { topic, .. }, Self::Rollup { topic: other, .. }) => topic == other,
            (Self::Unneeded { .. }, Self::Unneeded { .. }) | (Self::Passed { .. }, Self::Passed { .. }) => true,
            _ => false,
        }
    }
}
