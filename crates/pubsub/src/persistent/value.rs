//! One persistent value, and its conversion to and from a record.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::{Bytes, BytesMut};
use sinew_core::Budget;
use sinew_topic::Topic;
use sinew_wire::entry::{self, Entries, Summary};
use sinew_wire::retained::{Record, Stamp};

use crate::run::{Origin, Run, Slice};

/// The wall clock in microseconds. Stamps and expiry times must mean the same on other nodes and after a restart.
pub(super) fn wall_clock() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

#[derive(Debug, Clone)]
pub(super) struct Value {
    pub(super) stamp: Stamp,
    /// A run of one message.
    pub(super) slice: Slice,
    /// See [`Record::expires`].
    expires: u64,
}

impl Value {
    /// Copies the last message of a slice.
    pub(super) fn new(slice: &Slice, stamp: Stamp, budget: &Arc<Budget>, now: Instant) -> Self {
        let run = Run { retained: true, ack: None, ..slice.last().to_run(budget) };
        let expires = run.expires.map_or(0, |at| wall_clock() + at.saturating_duration_since(now).as_micros() as u64);
        Self { stamp, slice: Slice::whole(Arc::new(run)), expires }
    }

    pub(super) fn from_record(record: &Record<'_>, topic: Topic, budget: &Arc<Budget>, now: Instant) -> Self {
        let Record { stamp, publisher, instance, seq, expires, entry, .. } = *record;
        let any_headers = Entries::new(entry).any(|(_, entry)| !entry.headers.is_empty());
        let summary = Summary { messages: 1, any_id: false, any_headers };
        let origin = Arc::new(Origin { peer: publisher, instance });
        let mut run = Run::new(topic, &origin, Bytes::copy_from_slice(entry), summary, seq, now).admitted(0, budget);
        run.retained = true;
        if expires > 0 {
            run.expires = now.checked_add(Duration::from_micros(expires.saturating_sub(wall_clock())));
        }
        Self { stamp, slice: Slice::whole(Arc::new(run)), expires }
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.slice.run().topic
    }

    pub(super) fn payload_len(&self) -> usize {
        Entries::new(self.slice.block()).next().map_or(0, |(_, entry)| entry.payload.len())
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.payload_len() == 0
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        let Origin { peer: publisher, instance } = *self.slice.run().origin;
        let (topic, entry, seq) = (self.topic().as_str(), self.slice.block(), self.slice.first_seq());
        Record { stamp: self.stamp, publisher, instance, seq, expires: self.expires, topic, entry }.encode(out);
    }
}

/// Encodes a deletion of which only the stamp is left.
pub(super) fn encode_tombstone(topic: &Topic, stamp: Stamp, out: &mut BytesMut) {
    let (topic, entry) = (topic.as_str(), &[0; entry::FIXED_LEN]);
    Record { stamp, publisher: stamp.node, instance: 0, seq: 0, expires: 0, topic, entry }.encode(out);
}
