//! The thread that writes state files, frees space and checks old files. Publishers never wait for it.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use sinew_store::{Compaction, Store};

use crate::consensus::checkpoint::Checkpoint;
use crate::error::Result;
use crate::machine::Application;
use crate::shared::Shared;

const POLL: Duration = Duration::from_millis(250);
/// The pause between rewrites. Meanwhile, retention often empties a file completely.
const REWRITE_INTERVAL: Duration = Duration::from_secs(10);
const REWRITE_BYTES_PER_SECOND: f64 = 50e6;
/// One file is checked per interval.
const SCRUB_INTERVAL: Duration = Duration::from_secs(60);
/// At most this much of the log stays complete for replicas that are behind.
const KEPT_BYTES: u64 = 1 << 30;
const KEPT_FILES: usize = 64;

pub(super) struct Maintenance {
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    store: Arc<Store>,
    state_bytes: u64,
    /// The state's index and the limit for which nothing is left to compact.
    compacted: (u64, u64),
    rewritten_at: Instant,
    scrubbed_at: Instant,
    scrub_from: u64,
}

impl Maintenance {
    pub(super) fn new(shared: Arc<Shared>, application: Arc<dyn Application>, store: Arc<Store>) -> Self {
        let now = Instant::now();
        Self {
            shared,
            application,
            store,
            state_bytes: 0,
            compacted: (0, 0),
            rewritten_at: now,
            scrubbed_at: now,
            scrub_from: 1,
        }
    }

    /// Runs until the sender of `stopped` is dropped.
    pub(super) fn run(mut self, stopped: &Receiver<()>) -> Result<()> {
        while pause(stopped, POLL) {
            self.checkpoint_and_compact(stopped)?;
            // Finding damage stops the replica, which only helps if others can repair it.
            if self.scrubbed_at.elapsed() >= SCRUB_INTERVAL && self.shared.overview.lock().tolerates_failure() {
                (self.scrub_from, self.scrubbed_at) = (self.store.verify(self.scrub_from)?, Instant::now());
            }
        }
        Ok(())
    }

    fn checkpoint_and_compact(&mut self, stopped: &Receiver<()>) -> Result<()> {
        let (applied, applied_by_all) = {
            let overview = self.shared.overview.lock();
            (overview.applied, overview.applied_by_all)
        };
        let (store, mut files) = (&*self.store, self.store.sealed());
        files.retain(|(last, _)| *last <= applied);
        let Some(&(index, _)) = files.last() else { return Ok(()) };
        let (saved, is_full) = (store.state_index(), store.directory().space()?.is_low());
        let limit = if is_full { index } else { compaction_limit(&files, applied_by_all) };
        let new_bytes: u64 = files.iter().filter(|(last, _)| *last > saved).map(|(_, size)| size).sum();
        // Each round writes the state, so it waits another second per MiB of that.
        let interval = REWRITE_INTERVAL + Duration::from_secs(self.state_bytes >> 20);
        let rewrites = is_full || self.rewritten_at.elapsed() >= interval;
        // A large state is written less often, so that its two copies cost no more than the log does.
        if self.compacted == (index, limit) || (!rewrites && new_bytes <= 2 * self.state_bytes) {
            return Ok(());
        }
        let checkpoint = Checkpoint::build(store, &*self.application, index)?;
        if index > saved {
            self.state_bytes = checkpoint.save(store)?;
            self.shared.counters.checkpoints.inc();
        }
        let compaction = Compaction::new(store, checkpoint.into_live(), limit);
        compaction.delete_unused()?;
        if rewrites && self.rewrite(&compaction, stopped)? {
            (self.compacted, self.rewritten_at) = ((index, limit), Instant::now());
        }
        Ok(())
    }

    /// Rewrites files for a limited time, so that the state file does not fall behind. Returns whether all are done.
    fn rewrite(&self, compaction: &Compaction<'_>, stopped: &Receiver<()>) -> Result<bool> {
        let (started, mut written) = (Instant::now(), 0);
        let mut pace = |bytes: usize| {
            written += bytes;
            self.shared.counters.rewritten_bytes.inc_by(bytes as u64);
            let due = Duration::from_secs_f64(written as f64 / REWRITE_BYTES_PER_SECOND);
            if let Some(ahead) = due.checked_sub(started.elapsed()) {
                pause(stopped, ahead.max(Duration::from_millis(10)));
            }
        };
        while started.elapsed() < REWRITE_INTERVAL / 2 && pause(stopped, Duration::ZERO) {
            if !compaction.rewrite_next(&mut pace)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns false at once if the replica has stopped.
fn pause(stopped: &Receiver<()>, time: Duration) -> bool {
    stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
}

/// The last index that may be compacted.
fn compaction_limit(files: &[(u64, u64)], applied_by_all: u64) -> u64 {
    let mut bytes = 0;
    for (count, &(last, size)) in files.iter().rev().enumerate() {
        if last <= applied_by_all || bytes >= KEPT_BYTES || count >= KEPT_FILES {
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
    fn files_are_kept_for_a_lagging_replica_up_to_a_limit() {
        let files = |size| (1..=100).map(|file| (file * 10, size)).collect::<Vec<_>>();
        assert_eq!(compaction_limit(&files(64 << 20), 1_000), 1_000);
        assert_eq!(compaction_limit(&files(64 << 20), 985), 980);
        assert_eq!(compaction_limit(&files(64 << 20), 0), 840);
        assert_eq!(compaction_limit(&files(100), 0), 360);
    }
}
