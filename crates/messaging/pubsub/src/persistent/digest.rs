//! A short summary of a node's persistent values, by which two nodes find the ones that may differ.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use sinew_wire::retained::Record;

/// Topics are spread over 256 buckets. For each bucket, the sum of the hashes of its values' topics and stamps.
///
/// Deletions are left out, because nodes forget them at different times.
pub type Digest = [[u8; 8]; 256];

/// A digest that follows every update.
#[derive(Debug)]
pub(super) struct Sums([AtomicU64; 256]);

impl Default for Sums {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; 256])
    }
}

impl Sums {
    pub(super) fn add(&self, value: &Record<'_>) {
        self.0[bucket(value.topic.as_bytes())].fetch_add(hash(value), Relaxed);
    }

    pub(super) fn subtract(&self, value: &Record<'_>) {
        self.0[bucket(value.topic.as_bytes())].fetch_sub(hash(value), Relaxed);
    }

    pub(super) fn digest(&self) -> Box<Digest> {
        Box::new(self.0.each_ref().map(|sum| sum.load(Relaxed).to_le_bytes()))
    }
}

pub(super) fn bucket(topic: &[u8]) -> usize {
    usize::from(fnv(&[topic]) as u8)
}

fn hash(value: &Record<'_>) -> u64 {
    fnv(&[&value.stamp.time.to_le_bytes(), value.stamp.node.public_key(), value.topic.as_bytes()])
}

/// FNV-1a. Unlike the standard library's hash, it is the same in every version.
fn fnv(parts: &[&[u8]]) -> u64 {
    let step = |hash: u64, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    parts.iter().fold(0xcbf2_9ce4_8422_2325, |hash, part| part.iter().fold(hash, step))
}
