//! What the node needs to save its persistent values and to compare them with another node's.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;

use super::value::{Value, encode_tombstone, wall_clock};
use crate::hub::PubSub;

/// A chunk of records ends once it has this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Topics are spread over 256 buckets. For each bucket, the sum of the hashes of its values' topics and stamps.
///
/// Tombstones are left out, because nodes forget them at different times.
pub type Digest = [[u8; 8]; 256];

/// The persistent values and the tombstones of a node.
#[derive(Debug, Default)]
pub struct RetainedSnapshot {
    values: Vec<Value>,
    tombstones: Vec<(Topic, Stamp)>,
}

/// Counts of the persistent values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedStats {
    /// Topics with a value.
    pub values: usize,
    /// Their entry bytes.
    pub bytes: usize,
    /// Updates since the start.
    pub changes: u64,
    /// Updates that a limit kept out.
    pub refused: u64,
}

impl RetainedSnapshot {
    /// Whether there is neither a value nor a tombstone.
    pub const fn is_empty(&self) -> bool {
        self.values.is_empty() && self.tombstones.is_empty()
    }

    /// The digest of the values.
    pub fn digest(&self) -> Box<Digest> {
        let mut digest = Box::new([[0; 8]; 256]);
        for value in &self.values {
            let Stamp { time, node } = value.stamp;
            let hash = fnv(&[&time.to_le_bytes(), node.public_key(), value.topic().as_str().as_bytes()]);
            let sum = &mut digest[bucket(value.topic())];
            *sum = u64::from_le_bytes(*sum).wrapping_add(hash).to_le_bytes();
        }
        digest
    }

    /// Keeps only the buckets that differ from another node's, without the updates younger than `min_age`.
    pub fn keep_differences(&mut self, theirs: &Digest, min_age: Duration) {
        let (ours, now) = (self.digest(), wall_clock());
        let keep = |topic: &Topic, stamp: &Stamp| {
            ours[bucket(topic)] != theirs[bucket(topic)] && Duration::from_micros(now.abs_diff(stamp.time)) >= min_age
        };
        self.values.retain(|value| keep(value.topic(), &value.stamp));
        self.tombstones.retain(|(topic, stamp)| keep(topic, stamp));
    }

    /// Encodes the records, in chunks of about 64 KiB. Tombstones come first, because they may free room.
    pub fn into_chunks(self) -> impl Iterator<Item = Bytes> {
        let (mut tombstones, mut values) = (self.tombstones.into_iter(), self.values.into_iter());
        std::iter::from_fn(move || {
            let mut chunk = BytesMut::new();
            while chunk.len() < CHUNK_BYTES
                && let Some((topic, stamp)) = tombstones.next()
            {
                encode_tombstone(&topic, stamp, &mut chunk);
            }
            while chunk.len() < CHUNK_BYTES
                && let Some(value) = values.next()
            {
                value.encode(&mut chunk);
            }
            (!chunk.is_empty()).then(|| chunk.freeze())
        })
    }
}

fn bucket(topic: &Topic) -> usize {
    usize::from(fnv(&[topic.as_str().as_bytes()]) as u8)
}

/// FNV-1a. Unlike the standard library's hash, it is the same in every version.
fn fnv(parts: &[&[u8]]) -> u64 {
    let step = |hash: u64, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    parts.iter().copied().flatten().fold(0xcbf2_9ce4_8422_2325, step)
}

impl PubSub {
    /// Makes the retained values of SDK clients persistent, like those of other protocols.
    pub fn persist_sdk_values(&self) {
        self.0.persistence.includes_sdk.store(true, Relaxed);
    }

    /// Sets the nodes that get copies of persistent values. Returns those that did not get them until now.
    pub fn set_replicas(&self, nodes: &[PeerId]) -> Vec<PeerId> {
        let mut current: Vec<_> = self.0.nodes.read().values().cloned().collect();
        current.retain(|remote| nodes.contains(&remote.node()));
        let before = std::mem::replace(&mut *self.0.persistence.replicas.write(), current.clone());
        current.retain(|remote| !before.iter().any(|known| Arc::ptr_eq(known, remote)));
        current.iter().map(|remote| remote.node()).collect()
    }

    /// Counts the persistent values.
    pub fn retained_stats(&self) -> RetainedStats {
        let all = &self.0.persistence;
        let (values, bytes) = (all.values.load(Relaxed), all.bytes.load(Relaxed));
        RetainedStats { values, bytes, changes: all.changes.load(Relaxed), refused: all.refused.load(Relaxed) }
    }

    /// Frees the room of expired persistent values and old tombstones.
    pub fn sweep_retained(&self, now: Instant) {
        self.0.shards.iter().for_each(|shard| shard.state.lock().persistent.sweep(now));
    }

    /// The current persistent values. Their payloads are shared, not copied.
    pub fn retained_snapshot(&self) -> RetainedSnapshot {
        let mut snapshot = RetainedSnapshot::default();
        for shard in &self.0.shards {
            let table = &shard.state.lock().persistent;
            snapshot.values.extend(table.values.values().cloned());
            snapshot.tombstones.extend(table.tombstones.iter().rev().map(|(topic, stamp)| (topic.clone(), *stamp)));
        }
        snapshot
    }
}
