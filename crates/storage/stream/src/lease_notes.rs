//! What a consumer keeps about the few leases to which something unusual has happened, from format 7 of the log on.

use serde::{Deserialize, Serialize};

use crate::key::{Fields, Reader, Section};
use crate::tables::Tables;

/// The errors of attempts that have ended without an answer.
pub(crate) const TIMED_OUT: &str = "the worker did not answer within ack-wait";
pub(crate) const DISCONNECTED: &str = "the worker crashed or lost its connection";

/// Names one delivery of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder {
    pub(crate) worker: u64,
    /// The count of deliveries. In a request, 0 stands for the latest.
    pub(crate) attempt: u32,
}

/// It ends with its lease. A part of the snapshot.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LeaseNote {
    /// The timeout that the holder was told, if the consumer's was lowered since.
    pub(crate) promised_ms: u64,
    /// It has been extended for an outage since its last renewal.
    pub(crate) is_extended: bool,
    /// Its message has left the stream, and so gets no further attempt.
    pub(crate) is_removed: bool,
    /// It is lost to its holder, and only holds up its key until that has stopped.
    pub(crate) is_cancelled: bool,
}

/// For each open message of the consumer that owns these tables, the last delivery that has ended without an answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lapses(pub(crate) u64);

impl Lapses {
    fn entry(self, seq: u64) -> Fields {
        Fields::of(Section::Lapses, self.0).number(seq)
    }

    pub(crate) fn get(self, seq: u64, tables: &dyn Tables) -> Option<Holder> {
        let [worker, attempt] = Reader(&tables.get(&self.entry(seq))?).numbers();
        Some(Holder { worker, attempt: attempt as u32 })
    }

    pub(crate) fn set(self, seq: u64, holder: Holder, tables: &mut dyn Tables) {
        tables.replace(&self.entry(seq), &Fields::default().numbers([holder.worker, holder.attempt.into()]));
    }

    pub(crate) fn remove(self, seq: u64, tables: &mut dyn Tables) {
        if self.get(seq, tables).is_some() {
            tables.remove(&self.entry(seq));
        }
    }
}
