//! What a node knows of the realm's streams.
//!
//! Any node's word adds a stream, but only a current replica's removes it. A pattern too many costs a needless write,
//! and one too few loses messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sinew_pubsub::Acknowledge;
use sinew_wire::stream::{CatalogRow, DEAD_LETTERS};

/// Each pattern, and whether its stream has opted out of acknowledging.
pub(super) type Patterns = BTreeMap<String, bool>;

pub(in crate::serve) const fn acknowledge(no_ack: bool) -> Acknowledge {
    if no_ack { Acknowledge::AtOnce } else { Acknowledge::WhenStored }
}

/// Whether a topic without a stream in the catalog has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Knowledge {
    #[default]
    Unknown,
    NoStore,
    /// Another node has named the streams.
    Told,
    /// They are those of this node's replica.
    Own,
}

impl Knowledge {
    pub(super) const fn has_streams(self) -> bool {
        matches!(self, Self::Told | Self::Own)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) knowledge: Knowledge,
    pub(super) rows: Arc<Vec<CatalogRow>>,
    /// Those of the rows, and those that a leader has announced or another node has named.
    pub(super) patterns: Patterns,
}

impl Contents {
    pub(super) fn new(knowledge: Knowledge, rows: Vec<CatalogRow>) -> Self {
        let mut patterns = Patterns::new();
        for row in &rows {
            if let CatalogRow::Stream(stream) = row
                && stream.name != DEAD_LETTERS
            {
                patterns.extend(stream.topics.iter().map(|pattern| (pattern.clone(), stream.no_ack)));
            }
        }
        Self { knowledge, rows: Arc::new(rows), patterns }
    }

    /// For a source that says "none" also when it does not know, such as a replica that has not applied its log yet.
    pub(super) fn unless_empty(self) -> Self {
        if self.patterns.is_empty() { Self::default() } else { self }
    }

    /// Takes the word of a node that may be behind.
    pub(super) fn add(&mut self, other: Self) {
        if other.knowledge.has_streams() && !self.knowledge.has_streams() {
            self.knowledge = other.knowledge;
        }

        let known: BTreeSet<_> = self.rows.iter().filter_map(stream_name).collect();
        let mut is_new = false;
        let mut added = Vec::new();
        for row in other.lasting_rows() {
            // The other rows of a stream follow its own.
            is_new = stream_name(row).map_or(is_new, |name| !known.contains(name));
            added.extend(is_new.then(|| row.clone()));
        }
        if !added.is_empty() {
            Arc::make_mut(&mut self.rows).extend(added);
        }

        self.add_patterns(other.patterns);
    }

    pub(super) fn add_patterns(&mut self, patterns: Patterns) {
        for (pattern, no_ack) in patterns {
            self.patterns.entry(pattern).or_insert(no_ack);
        }
    }

    /// Without the push consumers, which change often and need a leader anyway.
    pub(super) fn lasting_rows(&self) -> impl Iterator<Item = &CatalogRow> {
        self.rows.iter().filter(|row| !matches!(row, CatalogRow::Push { .. }))
    }
}

fn stream_name(row: &CatalogRow) -> Option<&str> {
    if let CatalogRow::Stream(stream) = row { Some(&stream.name) } else { None }
}
