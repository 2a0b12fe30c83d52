//! How long the threads of this process were ready to run and had no processor, as the scheduler of Linux counts it.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

/// A reading opens a file for each thread. The nodes of one process share it for this long.
const FRESH: Duration = Duration::from_millis(100);

/// One for the whole process, because its nodes share their threads. The number is the id of that process.
static SHARED: ArcSwapOption<(u32, Mutex<RunQueue>)> = ArcSwapOption::const_empty();

/// The sum since the start of the process; `None` where the system does not report it.
pub(crate) fn waited() -> Option<Duration> {
    let process = std::process::id();
    let found = SHARED.load_full();

    // A forked child may inherit its parent's queue locked and half updated, so it must neither use nor drop it.
    if found.as_ref().is_none_or(|shared| shared.0 != process) {
        SHARED.compare_and_swap(&found, Some(Arc::new((process, Mutex::default()))));
        std::mem::forget(found);
    }

    SHARED.load_full()?.1.lock().read()
}

/// The total time that this process's threads have waited for a processor. The kernel drops a thread's counter when the
/// thread ends, so this adds up the increases between readings, and the total never falls.
#[derive(Debug, Default)]
struct RunQueue {
    /// Nanoseconds at the last reading, by thread id.
    threads: HashMap<OsString, u64>,
    total: Duration,
    read_at: Option<Instant>,
}

impl RunQueue {
    fn read(&mut self) -> Option<Duration> {
        if self.read_at.is_some_and(|at| at.elapsed() < FRESH) {
            return Some(self.total);
        }
        let waited = |thread: fs::DirEntry| {
            let figures = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), figures.split(' ').nth(1)?.parse().ok()?))
        };
        let threads: HashMap<_, _> = fs::read_dir("/proc/self/task").ok()?.flatten().filter_map(waited).collect();
        self.read_at = (!threads.is_empty()).then(Instant::now);
        self.read_at.map(|_| self.update(threads))
    }

    fn update(&mut self, threads: HashMap<OsString, u64>) -> Duration {
        for (thread, now) in &threads {
            self.total += Duration::from_nanos(now.saturating_sub(self.threads.get(thread).copied().unwrap_or(0)));
        }
        self.threads = threads;
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_another_process_has_left_behind_is_not_awaited() {
        let inherited = Arc::new((std::process::id() + 1, Mutex::<RunQueue>::default()));
        let _held = inherited.1.lock();
        SHARED.store(Some(Arc::clone(&inherited)));

        assert_eq!(waited().is_some(), RunQueue::default().read().is_some());
    }

    #[test]
    fn a_thread_that_has_ended_stays_in_the_sum() {
        let mut queue = RunQueue::default();
        assert_eq!(queue.update([("1".into(), 10), ("2".into(), 500)].into()).as_nanos(), 510);
        assert_eq!(queue.update([("1".into(), 15), ("3".into(), 2)].into()).as_nanos(), 517);
        assert_eq!(queue.threads.len(), 2);
    }
}
