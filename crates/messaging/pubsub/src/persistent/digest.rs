//! A short summary of a node's persistent values, by which two nodes find the ones that may differ.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use sinew_wire::retained::Record;
use sinew_wire::spread::Place;
use sinew_wire::stable_hash;

use crate::retained::value::{Value, wall_clock};
use crate::retained::values::{Values, Walk};

/// The pages of [`Differences`] that a repair searches before it lets other tasks run.
pub(super) const PAGES_PER_TURN: usize = 8;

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

    pub(super) fn total(&self) -> u64 {
        self.0.iter().fold(0, |total, sum| total.wrapping_add(sum.load(Relaxed)))
    }

    pub(super) fn digest(&self) -> Box<Digest> {
        Box::new(self.0.each_ref().map(|sum| sum.load(Relaxed).to_le_bytes()))
    }
}

/// The values of the buckets in which two digests differ, page by page. A page may be empty.
#[derive(Debug)]
pub(super) struct Differences {
    /// From last to first, each with its number and whether it selects the deletions. Those come first, because they
    /// may free room.
    walks: Vec<(u32, Walk, bool)>,
    differs: Box<[bool; 256]>,
    begun: u64,
    min_age: Duration,
}

impl Differences {
    /// Leaves out the updates younger than `min_age`.
    pub(super) fn new(tables: &[Values], ours: &Digest, theirs: &Digest, min_age: Duration) -> Self {
        let differs = Box::new(std::array::from_fn(|bucket| ours[bucket] != theirs[bucket]));
        let pass = |deletions| tables.iter().map(move |values| (values, deletions));
        let numbered = (0..).zip(pass(false).chain(pass(true)));
        let needed = numbered.filter(|(_, (values, _))| ours != theirs && !values.is_empty());
        let walks = needed.map(|(number, (values, deletions))| (number, values.walk(), deletions)).collect();
        Self { walks, differs, begun: wall_clock(), min_age }
    }

    /// The number of the walk that the next page belongs to. It is the same for any two digests.
    pub(super) fn walk(&self) -> Option<u32> {
        self.walks.last().map(|(number, ..)| *number)
    }

    pub(super) fn skip_to(&mut self, place: Place<'_>) {
        self.walks.retain(|(number, ..)| *number <= place.walk);
        if let Some((_, walk, _)) = self.walks.last_mut().filter(|(number, ..)| *number == place.walk) {
            walk.skip_to(place.topic.as_bytes());
        }
    }
}

impl Iterator for Differences {
    type Item = Vec<Value>;

    fn next(&mut self) -> Option<Vec<Value>> {
        let (_, walk, deletions) = self.walks.last_mut()?;
        let page = walk.page(|value| {
            value.is_deletion() == *deletions
                && self.differs[bucket(value.key())]
                && Duration::from_micros(self.begun.abs_diff(value.stamp().time)) >= self.min_age
        });

        self.walks.pop_if(|(_, walk, _)| walk.is_done());
        page
    }
}

fn bucket(topic: &[u8]) -> usize {
    usize::from(stable_hash(&[topic]) as u8)
}

fn hash(value: &Record<'_>) -> u64 {
    stable_hash(&[&value.stamp.time.to_le_bytes(), value.stamp.node.public_key(), value.topic.as_bytes()])
}
