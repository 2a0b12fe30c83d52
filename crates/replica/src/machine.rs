//! What the log needs from the state machine that it replicates.

use bytes::Bytes;
use sinew_store::{Extent, Kind, Record};
pub use sinew_stream::Location;

use crate::channel::Channel;

/// A committed batch.
#[derive(Debug, Clone)]
pub struct Batch {
    /// Its position in the log. Indexes rise, with gaps.
    pub index: u64,
    /// Log time in milliseconds since 1970. It never goes back.
    pub time: u64,
    /// The proposed items, concatenated. Empty if only time has passed.
    pub data: Bytes,
}

impl Batch {
    /// `None` for a change of replicas, and for the entry without a time that Raft adds after an election.
    pub(crate) fn of(record: &Record) -> Option<Self> {
        let Record { kind, index, time, .. } = *record;
        (kind == Kind::Data && time > 0).then(|| Self { index, time, data: record.data.clone() })
    }
}

pub(crate) const fn extent(location: Location) -> Extent {
    Extent { index: location.batch, offset: location.offset, len: location.len }
}

/// A private copy of the state, from which a background thread writes the state file.
pub trait Machine: Send {
    /// Applies a batch. An error stops the replica.
    fn apply(&mut self, batch: &Batch) -> Result<(), String>;
    /// Called by a forced recovery, with the wall clock in milliseconds. Clients may have seen batches that are gone.
    fn recovered(&mut self, _clock: u64) {}
    /// Encodes the state. The result must not be empty.
    fn snapshot(&self) -> Vec<u8>;
    /// Visits all bytes that may still be read, in any order.
    fn live(&self, visit: &mut dyn FnMut(Location));
}

/// The owner of the live state.
pub trait Application: Send + Sync + 'static {
    /// Decodes a private copy of a state. `None` is the empty state.
    fn load(&self, snapshot: Option<&[u8]>) -> Result<Box<dyn Machine>, String>;
    /// Replaces the live state. `None` is the empty state.
    fn restore(&self, snapshot: Option<&[u8]>) -> Result<(), String>;
    /// Applies the next committed batch, without blocking. An error stops the replica.
    fn apply(&self, batch: &Batch) -> Result<(), String>;
    /// The log time at which the state needs a batch, even an empty one.
    fn next_due(&self) -> Option<u64>;
    /// Takes a channel that another node has opened with `Log::connect`.
    fn accept(&self, channel: Channel);
}
