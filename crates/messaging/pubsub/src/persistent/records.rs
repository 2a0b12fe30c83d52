//! What the node needs to count, save and back up its persistent values.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bytes::{Bytes, BytesMut};

use super::digest::Digest;
use super::history::RetainedHistory;
use super::unwritten::UnwrittenValues;
use crate::hub::PubSub;
use crate::retained::value::Value;
use crate::retained::values::Values;

/// A chunk of records ends once it has this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Counts of the persistent values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedStats {
    /// Topics with a value.
    pub values: usize,
    /// Their entry bytes.
    pub bytes: usize,
    /// The bytes of the records of all values and remembered deletions.
    pub record_bytes: usize,
    /// Updates since the start.
    pub changes: u64,
    /// Updates that a limit kept out.
    pub refused: u64,
    /// Those of the refused updates that another node had accepted.
    pub refused_copies: u64,
    /// Copies that this node has yet to send, holds back, or has asked for.
    pub pending: usize,
}

/// A moment in the updates of a node's persistent values. The default is before the first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RetainedMark(Vec<u64>);

impl RetainedMark {
    fn serial(&self, shard: usize) -> u64 {
        self.0.get(shard).copied().unwrap_or(0)
    }
}

impl PubSub {
    /// Makes the retained values of SDK clients persistent, like those of other protocols.
    pub fn persist_sdk_values(&self) {
        self.0.persistence.includes_sdk.store(true, Relaxed);
    }

    /// Counts the persistent values.
    pub fn retained_stats(&self) -> RetainedStats {
        let all = &self.0.persistence;
        RetainedStats {
            values: all.values.load(Relaxed),
            bytes: all.bytes.load(Relaxed),
            record_bytes: all.record_bytes.load(Relaxed),
            changes: all.changes.load(Relaxed),
            refused: all.refused.load(Relaxed),
            refused_copies: all.refused_copies.load(Relaxed),
            pending: self.0.spread.lock().pending(),
        }
    }

    /// Frees the room of old deletions and expired persistent values. With a million values it takes milliseconds.
    pub fn sweep_retained(&self, now: Instant) {
        for (shard, values) in self.0.shards.iter().zip(self.tables()) {
            while shard.state.lock().persistent.forget_outdated() {}
            for value in values.walk().select(|value| value.is_expired(now)) {
                shard.state.lock().persistent.discard(&value);
            }
        }
    }

    /// The present moment.
    pub fn retained_mark(&self) -> RetainedMark {
        RetainedMark(self.tables().iter().map(Values::last_serial).collect())
    }

    /// The records of the topics that were updated after `mark`, in chunks of about 64 KiB.
    ///
    /// They are read as the iterator advances, which may take as long as a search through all values.
    pub fn retained_since(&self, mark: &RetainedMark) -> impl Iterator<Item = Bytes> + use<> {
        let mark = mark.clone();
        chunks(self.tables().into_iter().enumerate().flat_map(move |(shard, values)| {
            let serial = mark.serial(shard);
            values.walk().select(move |value| value.serial > serial)
        }))
    }

    /// Whether [`PubSub::retained_since`] may have lacked a deletion, because the node has forgotten it.
    pub fn forgot_retained_since(&self, mark: &RetainedMark) -> bool {
        let mut shards = self.0.shards.iter().enumerate();
        shards.any(|(number, shard)| shard.state.lock().persistent.forgotten > mark.serial(number))
    }

    /// What keeps the values that were deleted long ago from coming back. Save it before the values.
    pub fn retained_history(&self) -> RetainedHistory {
        self.0.persistence.history.export()
    }

    /// Applies a saved history, right after the values that were saved with it.
    pub fn restore_retained_history(&self, history: &RetainedHistory) {
        self.0.persistence.history.restore(history);
    }

    /// The digest of the persistent values.
    pub fn retained_digest(&self) -> Box<Digest> {
        self.0.persistence.sums.digest()
    }

    fn tables(&self) -> Vec<Values> {
        self.0.shards.iter().map(|shard| shard.state.lock().persistent.values.clone()).collect()
    }
}

impl PubSub {
    /// From now on, a result or a flush waits until the publisher's persistent values are
    /// [taken](Self::take_unwritten_retained) and written.
    pub fn write_retained_first(&self) {
        self.0.persistence.unwritten.want();
    }

    /// Waits until there may be values that should be written now. Only one task may wait. Cancel safe.
    pub async fn retained_write_due(&self) {
        self.0.persistence.unwritten.due().await;
    }

    /// The values that this node's clients have set since the last call.
    pub fn take_unwritten_retained(&self) -> UnwrittenValues {
        self.0.persistence.unwritten.take()
    }
}

impl UnwrittenValues {
    /// Their records, in chunks of about 64 KiB.
    pub fn records(&self) -> impl Iterator<Item = Bytes> {
        chunks(self.values())
    }
}

fn chunks(mut values: impl Iterator<Item = Value>) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let mut chunk = BytesMut::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(value) = values.next()
        {
            value.exported().encode(&mut chunk);
        }
        (!chunk.is_empty()).then(|| chunk.freeze())
    })
}
