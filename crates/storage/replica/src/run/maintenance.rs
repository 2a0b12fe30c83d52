//! The thread that writes state files, erases, frees space and checks the files. Publishers never wait for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_store::{Compaction, Space, StoreError};
use tracing::error;

use super::erase::{Eraser, Step};
use super::worker::{Thread, Worker};
use crate::consensus::checkpoint::{Checkpoint, compaction};
use crate::error::{LogError, Result};
use crate::host;
use crate::machine::{Application, extent};
use crate::shared::{Event, Running, Shared};

const POLL: Duration = Duration::from_millis(250);
/// For this long after a checkpoint, the next one is awaited more eagerly. A flood fills a small disk within a `POLL`.
const BUSY_TIME: Duration = Duration::from_secs(1);
const BUSY_POLL: Duration = Duration::from_millis(25);
/// The pause between rewrites, unless the disk is tight. Meanwhile, retention often empties a file completely.
const REWRITE_INTERVAL: Duration = Duration::from_secs(10);
/// How long one round goes on starting to measure files, and to rewrite them.
const MEASURE_TIME: Duration = Duration::from_millis(50);
const REWRITE_TIME: Duration = Duration::from_secs(1);
const REWRITE_BYTES_PER_SECOND: f64 = 50e6;
/// The newest log file and an old one are checked per interval, and these parts of the tables, which have 4 MiB each.
const SCRUB_INTERVAL: Duration = Duration::from_secs(60);
const SCRUBBED_TABLE_PARTS: usize = 8;
/// A damaged replica stops only at the start of its turn. In the rest of it, the others notice that it is gone.
const TURN_MS: u64 = 10_000;
const TURN_START_MS: u64 = 2_000;
/// At most this much of the log stays complete for replicas that are behind, and no more than the disk can spare.
const KEPT_BYTES: u64 = 1 << 30;
const KEPT_FILES: usize = 64;
/// Replaced objects may take one such part of the space that the disk can spare.
const HELD_SHARE: u64 = 4;

pub(super) struct Maintenance {
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    running: Running,
    unsaved: Arc<Mutex<Option<Checkpoint>>>,
    compaction: Compaction,
    /// See [`Application::held_blocks`].
    held_version: u64,
    eraser: Eraser,
    state_bytes: u64,
    saved_at: Instant,
    /// Whether a file was measured since the rewrites were last all done.
    may_rewrite: bool,
    rewritten_at: Instant,
    scrubbed_at: Instant,
    scrub_from: u64,
    scrub_tables_from: (u64, u64),
}

impl Worker for Maintenance {
    const NAME: &'static str = "store-compact";
    const JOBS: usize = 0;
    type Job = Infallible;

    fn wait(&self) -> Option<Duration> {
        Some(if clock::since(self.saved_at) < BUSY_TIME { BUSY_POLL } else { POLL })
    }

    fn step(&mut self, _: Option<Infallible>, thread: &dyn Thread) -> Result<()> {
        let space = self.running.store.directory().lasting_space()?;
        self.save(space.is_tight())?;
        // After the save, so that the answer covers all that the state file has let go of.
        if let Some(blocks) = self.application.held_blocks(space.spare() / HELD_SHARE, &mut self.held_version) {
            self.compaction.hold(blocks.into_iter().map(extent).collect());
        }

        self.erase(thread)?;
        self.compact(space, thread)?;
        if clock::since(self.scrubbed_at) >= SCRUB_INTERVAL {
            self.scrub()?;
        }
        self.stop_for_repair()
    }
}

impl Maintenance {
    pub(super) fn new(
        shared: Arc<Shared>,
        application: Arc<dyn Application>,
        running: Running,
        unsaved: Arc<Mutex<Option<Checkpoint>>>,
        eraser: Eraser,
    ) -> Self {
        shared.erased_through.store(0, Ordering::Relaxed);
        *shared.damage.lock() = None;
        let now = clock::now();
        Self {
            shared,
            application,
            compaction: compaction(&running.store),
            held_version: 0,
            eraser,
            running,
            unsaved,
            state_bytes: 0,
            saved_at: now,
            may_rewrite: false,
            rewritten_at: now,
            scrubbed_at: now,
            scrub_from: 1,
            scrub_tables_from: (0, 0),
        }
    }

    fn save(&mut self, is_tight: bool) -> Result<()> {
        let store = &self.running.store;
        let saved = store.state_index();
        // Before the switch, the state file holds everything. A large one is then written less often, so that its two
        // copies cost no more than the log does, or after a second per MiB.
        let is_due = |checkpoint: &mut Checkpoint| {
            let new_bytes =
                || store.sealed().iter().filter(|(last, _)| *last > saved).map(|(_, size)| size).sum::<u64>();
            let is_old = clock::since(self.saved_at) >= REWRITE_INTERVAL + Duration::from_secs(self.state_bytes >> 20);
            checkpoint.summary.members.has_switched() || is_tight || is_old || new_bytes() > 2 * self.state_bytes
        };
        let Some(checkpoint) = self.unsaved.lock().take_if(is_due) else { return Ok(()) };
        self.state_bytes = self.eraser.complete(checkpoint).save(store, &*self.application, &mut self.compaction)?;
        self.shared.state_bytes.store(self.state_bytes, Ordering::Relaxed);
        self.saved_at = clock::now();
        self.shared.counters.checkpoints.inc();
        Ok(())
    }

    /// Like [`Maintenance::rewrite`], it works for a limited time.
    fn erase(&mut self, thread: &dyn Thread) -> Result<()> {
        let (applied_by_all, started) = (self.shared.overview.lock().applied_by_all, clock::now());
        let mut pace = pacer(&self.shared, thread);
        while clock::since(started) < REWRITE_TIME && thread.pause(Duration::ZERO) {
            match self.eraser.step(clock::now(), applied_by_all, &mut self.compaction, &mut pace)? {
                Step::Idle => break,
                Step::Seal => thread.tell(Event::Seal),
                // The rounds leave small files behind.
                Step::Erased => self.may_rewrite = true,
            }
        }
        if let Some(batch) = self.eraser.done_through() {
            self.shared.erased_through.store(batch, Ordering::Relaxed);
        }
        Ok(())
    }

    fn compact(&mut self, space: Space, thread: &dyn Thread) -> Result<()> {
        let (applied_by_all, started) = (self.shared.overview.lock().applied_by_all, clock::now());
        let room = self.shared.overview.lock().room_of_last.unwrap_or(u64::MAX);
        let limit = compaction_limit(&self.running.store.sealed(), applied_by_all, space.spare().min(room / 2));

        // The less room there is, the less it takes to make a rewrite worthwhile.
        self.may_rewrite |= space.is_tight();
        while !host::is_slice_over(started, MEASURE_TIME) && self.compaction.measure_next(limit)? {
            self.may_rewrite = true;
        }
        if self.may_rewrite {
            self.compaction.delete_unused(limit)?;
        }
        if self.may_rewrite
            && (space.is_tight() || clock::since(self.rewritten_at) >= REWRITE_INTERVAL)
            && self.rewrite(limit, thread)?
        {
            self.may_rewrite = space.is_tight();
            self.rewritten_at = clock::now();
        }
        Ok(())
    }

    /// Rewrites files for a limited time, so that the state file does not fall behind. Returns whether all are done.
    fn rewrite(&mut self, limit: u64, thread: &dyn Thread) -> Result<bool> {
        let (started, mut pace) = (clock::now(), pacer(&self.shared, thread));
        while clock::since(started) < REWRITE_TIME && thread.pause(Duration::ZERO) {
            if !self.compaction.rewrite_next(limit, &mut pace)? {
                return Ok(true);
            } else if self.unsaved.lock().is_some() && self.running.store.directory().space()?.is_tight() {
                // It may free whole files at no cost.
                break;
            }
        }
        Ok(false)
    }

    /// Damage that cannot be repaired here stops the replica, which only helps if others can repair it.
    fn scrub(&mut self) -> Result<()> {
        let has_help = self.shared.overview.lock().tolerates_failure();
        self.scrubbed_at = clock::now();
        for _ in 0..SCRUBBED_TABLE_PARTS {
            self.scrub_tables_from = match self.running.tables.scrub(self.scrub_tables_from) {
                Err(_) if !has_help => (self.scrub_tables_from.0.wrapping_add(1), 0),
                position => position?,
            };
            if self.scrub_tables_from == (0, 0) {
                break;
            }
        }

        match self.scrub_log(has_help) {
            Err(cause @ StoreError::Damaged(..)) => {
                error!(%cause, "the replica needs a repair, which begins when the others have a majority without it");
                *self.shared.damage.lock() = Some(cause.to_string());
                Ok(())
            }
            Err(cause) if has_help => Err(cause.into()),
            _ => Ok(()),
        }
    }

    fn scrub_log(&mut self, has_help: bool) -> sinew_store::Result<()> {
        if self.shared.damage.lock().is_some() {
            return Ok(());
        } else if has_help {
            self.scrub_from = self.running.store.verify(self.scrub_from)?;
        }
        self.running.store.verify_active()
    }

    /// Replicas that have started together also find damage together. If they all stopped, no leader would be left to
    /// repair them. So they take turns, by the wall clock, which they have in common.
    fn stop_for_repair(&self) -> Result<()> {
        let Some(cause) = self.shared.damage.lock().clone() else { return Ok(()) };

        let overview = self.shared.overview.lock();
        let placements = &overview.members.placements;
        let place = placements.iter().position(|placement| placement.node == self.shared.config.node);
        let has_turn = place.is_some_and(|place| is_turn_of(place, placements.len(), host::wall_clock_ms()));
        if has_turn && overview.tolerates_failure() { Err(LogError::Damaged(cause)) } else { Ok(()) }
    }
}

const fn is_turn_of(place: usize, places: usize, now_ms: u64) -> bool {
    (now_ms / TURN_MS) % (places as u64) == (place as u64) && now_ms % TURN_MS < TURN_START_MS
}

/// Counts the bytes of rewrites, and limits their rate.
fn pacer(shared: &Shared, thread: &dyn Thread) -> impl FnMut(usize) {
    let (started, mut written) = (clock::now(), 0);
    move |bytes| {
        written += bytes;
        shared.counters.rewritten_bytes.inc_by(bytes as u64);
        let due = Duration::from_secs_f64(written as f64 / REWRITE_BYTES_PER_SECOND);
        if let Some(ahead) = due.checked_sub(clock::since(started)) {
            thread.pause(ahead.max(Duration::from_millis(10)));
        }
    }
}

/// The last index that may be compacted.
fn compaction_limit(files: &[(u64, u64)], applied_by_all: u64, spare: u64) -> u64 {
    let mut bytes = 0;
    for (count, &(last, size)) in files.iter().rev().enumerate() {
        if last <= applied_by_all || bytes >= KEPT_BYTES.min(spare) || count >= KEPT_FILES {
            return last;
        }
        bytes += size;
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_replicas_stop_one_after_the_other() {
        for (place, expected) in [(0, [0_u64, 1, 30, 31]), (1, [10, 11, 40, 41]), (2, [20, 21, 50, 51])] {
            let seconds: Vec<u64> = (0..60_u64).filter(|second| is_turn_of(place, 3, *second * 1_000)).collect();
            assert_eq!(seconds, expected);
        }
    }

    #[test]
    fn files_are_kept_for_a_lagging_replica_up_to_a_limit() {
        let files = |size| (1..=100).map(|file| (file * 10, size)).collect::<Vec<_>>();
        assert_eq!(compaction_limit(&files(64 << 20), 1_000, u64::MAX), 1_000);
        assert_eq!(compaction_limit(&files(64 << 20), 985, u64::MAX), 980);
        assert_eq!(compaction_limit(&files(64 << 20), 0, u64::MAX), 840);
        assert_eq!(compaction_limit(&files(64 << 20), 0, 128 << 20), 980);
        assert_eq!(compaction_limit(&files(100), 0, u64::MAX), 360);
    }
}
