//! What the log needs from the state machine that it replicates.

use std::sync::Arc;

use bytes::Bytes;
use sinew_store::{Extent, Kind, Record, Tables};
use sinew_stream::Calendar;
pub use sinew_stream::Location;

use crate::channel::Channel;
use crate::error::Result;

/// A committed batch.
#[derive(Debug, Clone)]
pub struct Batch {
    /// Its position in the log. Indexes rise, with gaps.
    pub index: u64,
    /// Log time in milliseconds. It never goes back.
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

/// The owner of the state. An error stops the replica.
///
/// Its tables must have a key of [`sinew_stream::references`] for all bytes of the log that it may still read.
pub trait Application: Send + Sync + 'static {
    /// Replaces the state. `None` is the empty one. While it fills the tables, it must call `pause` often.
    fn restore(&self, snapshot: Option<&[u8]>, tables: Arc<Tables>, pause: &mut dyn FnMut()) -> Result<()>;
    /// Applies the next committed batch.
    fn apply(&self, batch: &Batch) -> Result<()>;
    /// The later batches have this format, which is 3 or later. It may be told so again after a restore.
    fn switch_format(&self, format: u8);
    /// The batch that the state needs before its log leaves format 8, if any.
    fn migration(&self) -> Option<Bytes> {
        None
    }
    /// Called by a forced recovery, with the new log's format and the wall clock in milliseconds. Clients may have seen
    /// batches that are gone.
    fn recovered(&self, format: u8, _clock: u64) {
        self.switch_format(format);
    }
    /// Encodes the part of the state that is not in the tables. The result must not be empty.
    fn snapshot(&self) -> Result<Vec<u8>>;
    /// Joins an earlier snapshot and its tables into what a state file holds before the switch of the format.
    fn whole_snapshot(&self, snapshot: &[u8], tables: Arc<Tables>) -> Result<Vec<u8>>;
    /// Fails if a read has found the tables damaged.
    fn check(&self) -> Result<()> {
        Ok(())
    }
    /// How many streams refuse messages, because they are at their limit.
    fn full_streams(&self) -> usize {
        0
    }
    /// The blocks of at most `room` bytes that it would like to read although its tables have let go of them. `None` if
    /// they are the same as at the last call with this `version`, which starts at 0.
    fn held_blocks(&self, _room: u64, _version: &mut u64) -> Option<Vec<Location>> {
        None
    }
    /// The dates of the log's times.
    fn calendar(&self) -> Arc<Calendar> {
        Arc::default()
    }
    /// The log time at which retention by age first removes a message that the hub lacks.
    fn first_uncopied_expiry(&self) -> Option<u64> {
        None
    }
    /// The log time at which the state needs a batch, even an empty one.
    fn next_due(&self) -> Option<u64>;
    /// Takes a channel that another node has opened with `Log::connect`.
    fn accept(&self, channel: Channel);
}
