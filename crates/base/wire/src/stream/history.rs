//! What tells the messages of a stream from those that had the same numbers on another disk, or before a restore.
//!
//! Format 6 of the log has added these types, and stores most of them.

use serde::{Deserialize, Serialize};

use super::copy::Position;

/// A stream remembers this many epochs, and a copy this many receipts.
pub const MAX_EPOCHS: usize = 256;

/// The sequence numbers that a stream has given under one leader. Every start of a node alone is a new leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// A random number other than 0. Two streams with one epoch are equal up to the earlier of its two ends.
    pub id: u64,
    /// The first number.
    pub first: u64,
    /// The last number so far.
    pub last: u64,
    /// A recovery has skipped these numbers, so no message has had them.
    pub is_skipped: bool,
}

/// What a stream remembers of its past, beyond its lineage.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History {
    /// Oldest first.
    pub epochs: Vec<Epoch>,
    /// The number before its oldest message when it was first told to copy to the hub, and its last number when it was
    /// last told so.
    pub offered: Option<(u64, u64)>,
}

/// A position that names its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Place {
    /// The position without its epoch.
    pub position: Position,
    /// The [`Epoch::id`] of its number, or 0 if that is not known.
    pub epoch: u64,
}

impl From<Position> for Place {
    fn from(position: Position) -> Self {
        Self { position, epoch: 0 }
    }
}

/// Says that a copy has passed some numbers of one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The first number.
    pub first: u64,
    /// The last one.
    pub last: Place,
    /// The first id of the hub's stream that has got the messages on its topics, or 0.
    pub target: u64,
    /// That stream was removed.
    pub is_removed: bool,
}

/// What the receiving side of a copy has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Held {
    /// The end of the last page.
    pub place: Option<Place>,
    /// In a hub: all messages of the copy that it has missed. `None` unless the last page has told it.
    pub missed: Option<u64>,
    /// For all histories that it has copied from, least recently changed first.
    pub receipts: Vec<Receipt>,
}

impl Held {
    /// Leaves out the receipts that don't matter if both sides share everything up to `position`.
    #[must_use]
    pub fn since(mut self, position: Position) -> Self {
        self.receipts.retain(|it| it.last.position.born == position.born && it.last.position.seq >= position.seq);
        self
    }
}

impl From<Option<Position>> for Held {
    fn from(position: Option<Position>) -> Self {
        Self { place: position.map(Place::from), ..Self::default() }
    }
}
