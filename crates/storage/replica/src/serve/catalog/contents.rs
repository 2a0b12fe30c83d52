//! What a node knows of the realm's streams.
//!
//! Any node's word adds a stream, but only a current replica's removes it. A pattern too many costs a needless write,
//! and one too few loses messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sinew_pubsub::Acknowledge;
use sinew_wire::stream::{CatalogRow, DEAD_LETTERS};

/// Each pattern, and whether its stream has opted out of acknowledging.
pub(super) type Patterns = BTreeMap<String, bool>;

/// The rows of each stream, by its name. The stream's own row is the first.
pub(super) type Rows = BTreeMap<String, Vec<CatalogRow>>;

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
    pub(super) rows: Arc<Rows>,
    /// Those of the rows, and those that a leader has announced or another node has named.
    pub(super) patterns: Patterns,
}

impl Contents {
    pub(super) fn new(knowledge: Knowledge, rows: Vec<CatalogRow>) -> Self {
        Self { knowledge, rows: Arc::new(by_stream(&rows)), patterns: patterns_of(&rows) }
    }

    /// Replaces the rows of some streams, and removes those that have none. Returns their former and their new patterns.
    pub(super) fn replace(&mut self, changed: Rows) -> (Patterns, Patterns) {
        let rows = Arc::make_mut(&mut self.rows);
        let former: Vec<_> = changed.keys().filter_map(|name| rows.remove(name)).flatten().collect();
        let (former, new) = (patterns_of(&former), patterns_of(changed.values().flatten()));
        rows.extend(changed.into_iter().filter(|(_, rows)| !rows.is_empty()));

        former.keys().for_each(|pattern| _ = self.patterns.remove(pattern));
        self.patterns.extend(new.clone());
        (former, new)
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

        for (name, rows) in other.rows.iter() {
            if !self.rows.contains_key(name) {
                let lasting = rows.iter().filter(|row| is_lasting(row)).cloned().collect();
                Arc::make_mut(&mut self.rows).insert(name.clone(), lasting);
            }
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
        self.rows.values().flatten().filter(|row| is_lasting(row))
    }
}

const fn is_lasting(row: &CatalogRow) -> bool {
    !matches!(row, CatalogRow::Push { .. })
}

/// The other rows of a stream follow its own.
pub(super) fn by_stream(rows: &[CatalogRow]) -> Rows {
    let streams = rows.chunk_by(|_, next| !matches!(next, CatalogRow::Stream(_)));
    let named = streams.filter_map(|rows| match rows.first()? {
        CatalogRow::Stream(stream) => Some((stream.name.clone(), rows.to_vec())),
        _ => None,
    });
    named.collect()
}

fn patterns_of<'a>(rows: impl IntoIterator<Item = &'a CatalogRow>) -> Patterns {
    let mut patterns = Patterns::new();
    for row in rows {
        if let CatalogRow::Stream(stream) = row
            && stream.name != DEAD_LETTERS
        {
            patterns.extend(stream.topics.iter().map(|pattern| (pattern.clone(), stream.no_ack)));
        }
    }
    patterns
}
