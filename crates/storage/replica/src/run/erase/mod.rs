//! Erases the messages that were deleted by their number from the log's files.
//!
//! It works in *rounds*. A round waits for a state file that includes the deletions, and then rewrites each of their
//! files once. The work that is left is in the tables, so a restart only repeats the round.

#[cfg(test)]
mod tests;

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_store::{Compaction, Extent, Store, StoreError, Tables};
use sinew_stream::erasures::{self, Erasure};
use sinew_stream::references;

use crate::consensus::checkpoint::Checkpoint;
use crate::error::Result;
use crate::machine::{Location, extent};

/// The pause after a round doubles between these two. So rare deletions are erased at once, and constant ones rewrite
/// a file three times an hour.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(20 * 60);
/// A read that selected the message before its deletion should end first.
const READ_TIME: Duration = Duration::from_secs(2);
/// How long a round waits for a replica that is behind. It can no longer get the batches of a rewritten file, and
/// must then copy files.
const PATIENCE: Duration = Duration::from_secs(5 * 60);
/// A new leader may cut off the end of a sealed file, which must then be sealed again.
const SEAL_INTERVAL: Duration = Duration::from_secs(10);
/// Beyond this many erased ranges, the nearest two are joined.
const MAX_RANGES: usize = 64;

/// What [`Eraser::step`] has done or needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Idle,
    /// The active file must be sealed, so that a state file follows.
    Seal,
    /// It has finished a file, and may have more.
    Erased,
}

enum Phase {
    Resting,
    /// Waits for a state file with this batch.
    Sealing(u64),
    Erasing(Round),
}

struct Round {
    /// Those of the state file when the round began. Later deletions are left to the next round.
    tables: Arc<Tables>,
    /// The first batch whose file is not done.
    next: u64,
}

pub(super) struct Eraser {
    store: Arc<Store>,
    tables: Arc<Tables>,
    phase: Phase,
    /// When the phase began.
    since: Instant,
    pause: Duration,
    /// The batch of the last deletion that a finished round has seen.
    seen: u64,
    /// Whether a dead letter keeps the bytes of a deleted message. Rounds go on until it is gone.
    is_held_up: bool,
    /// See `Summary::erased`.
    erased: Vec<(u64, u64)>,
}

/// The batch of the last deletion, or 0.
pub(crate) fn last_deletion(tables: &Tables) -> Result<u64> {
    Ok(tables.get(erasures::LAST)?.map_or(0, |value| erasures::batch(&value)))
}

impl Eraser {
    pub(super) const fn new(store: Arc<Store>, tables: Arc<Tables>, erased: Vec<(u64, u64)>, now: Instant) -> Self {
        let (phase, pause) = (Phase::Resting, Duration::ZERO);
        Self { store, tables, phase, since: now, pause, seen: 0, is_held_up: false, erased }
    }

    /// A batch up to which all deletions are erased, if it is at rest.
    pub(super) fn done_through(&self) -> Option<u64> {
        (matches!(self.phase, Phase::Resting) && !self.is_held_up).then_some(self.seen)
    }

    /// Every checkpoint must pass through here before it is saved.
    pub(super) fn complete(&self, mut checkpoint: Checkpoint) -> Checkpoint {
        checkpoint.summary.erased.clone_from(&self.erased);
        checkpoint
    }

    /// Rewrites one file at most. `pace` is called with the bytes written.
    pub(super) fn step(
        &mut self,
        now: Instant,
        applied_by_all: u64,
        compaction: &mut Compaction,
        pace: &mut dyn FnMut(usize),
    ) -> Result<Step> {
        let waited = now.saturating_duration_since(self.since);
        match self.phase {
            Phase::Resting if waited >= self.pause => {
                let last = last_deletion(&self.tables)?;
                if last > self.seen || (self.is_held_up && waited >= MAX_PAUSE) {
                    let pause = if waited >= 2 * MAX_PAUSE { MIN_PAUSE } else { 2 * self.pause };
                    (self.phase, self.since) = (Phase::Sealing(last), now);
                    (self.pause, self.is_held_up) = (pause.clamp(MIN_PAUSE, MAX_PAUSE), false);
                    return Ok(Step::Seal);
                }
            }
            Phase::Sealing(last) if self.store.state_index() >= last => {
                (self.phase, self.since) = (Phase::Erasing(Round { tables: self.store.saved_tables(), next: 0 }), now);
            }
            Phase::Sealing(_) if waited >= SEAL_INTERVAL => {
                self.since = now;
                return Ok(Step::Seal);
            }
            Phase::Erasing(Round { ref tables, next }) if waited >= READ_TIME => {
                let saved = Arc::clone(tables);
                let Some(batches) = self.next_file(&saved, next)? else {
                    (self.phase, self.since, self.seen) = (Phase::Resting, now, last_deletion(&saved)?);
                    return Ok(Step::Idle);
                };
                let last = *batches.end();
                if (applied_by_all >= last || waited >= PATIENCE) && self.erase(&saved, batches, compaction, pace)? {
                    self.phase = Phase::Erasing(Round { tables: saved, next: last + 1 });
                    return Ok(Step::Erased);
                }
            }
            _ => {}
        }
        Ok(Step::Idle)
    }

    /// The batches from the first one with a deleted message to the end of its file.
    fn next_file(&self, saved: &Tables, next: u64) -> Result<Option<RangeInclusive<u64>>> {
        let ((from, to), mut first) = (erasures::bounds(next..=u64::MAX), None);
        saved.scan(&from, &to, &mut |key, _| first.replace(Erasure::decode(key).block.batch).is_some())?;
        let mut ends = self.store.sealed().into_iter().map(|(last, _)| last);
        Ok(first.and_then(|first| Some(first..=ends.find(|last| *last >= first)?)))
    }

    /// Returns false if the disk has no room for that.
    fn erase(
        &mut self,
        saved: &Tables,
        batches: RangeInclusive<u64>,
        compaction: &mut Compaction,
        pace: &mut dyn FnMut(usize),
    ) -> Result<bool> {
        if !compaction.can_erase(*batches.start())? {
            return Ok(false);
        }
        let (keys, mut holes, mut done) = (keys(saved, erasures::bounds(batches))?, Vec::new(), Vec::<Erasure>::new());
        let all: Vec<_> = keys.iter().map(|key| Erasure::decode(key)).collect();
        for same in all.chunk_by(|a, b| a.block == b.block) {
            let used = used_parts(saved, same[0].block)?;
            holes.extend(self.holes(same, &used)?);
            // Deleting a dead letter asks nothing of its original. An original waits for its dead letters.
            done.extend(same.iter().filter(|erasure| erasure.is_dead_letter || !erasure.is_in(&used)));
        }
        compaction.erase(&holes, pace)?;
        self.is_held_up |= done.len() < all.len();
        if let Some((first, last)) = done.first().zip(done.last()) {
            add_range(&mut self.erased, (first.block.batch, last.block.batch));
        }
        done.iter().for_each(|erasure| self.tables.remove(&erasure.key()));
        Ok(true)
    }

    /// The bytes that the file still has of these messages of one block, and that no run needs.
    fn holes(&self, same: &[Erasure], used: &[Range<u32>]) -> Result<Vec<Extent>> {
        let block = extent(same[0].block);
        let bytes = match self.store.read(&[block]) {
            Err(StoreError::Removed) => return Ok(Vec::new()),
            read => read?.remove(0),
        };
        if used.is_empty() {
            return Ok(vec![block]);
        }
        let unused = same.iter().filter(|erasure| !erasure.is_in(used));
        Ok(unused.filter_map(|erasure| erasure.remains(&bytes)).map(extent).collect())
    }
}

fn keys(tables: &Tables, (from, to): (Vec<u8>, Vec<u8>)) -> Result<Vec<Vec<u8>>> {
    let mut keys = Vec::new();
    tables.scan(&from, &to, &mut |key, _| {
        keys.push(key.to_vec());
        true
    })?;
    Ok(keys)
}

/// The entries of a block that belong to runs.
fn used_parts(tables: &Tables, block: Location) -> Result<Vec<Range<u32>>> {
    let mut parts = Vec::new();
    for reference in keys(tables, references::bounds_of(block))? {
        parts.extend(tables.get(&references::run_key(&reference))?.map(|run| references::entries(&run)));
    }
    Ok(parts)
}

/// Keeps the ranges sorted and apart.
fn add_range(ranges: &mut Vec<(u64, u64)>, range: (u64, u64)) {
    ranges.push(range);
    ranges.sort_unstable();
    while let Some((gap, at)) = ranges.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].1)).zip(0..).min()
        && (gap <= 1 || ranges.len() > MAX_RANGES)
    {
        let (_, last) = ranges.remove(at + 1);
        ranges[at].1 = ranges[at].1.max(last);
    }
}
