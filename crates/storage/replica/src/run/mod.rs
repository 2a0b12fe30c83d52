//! A running replica: one task around the consensus core, and threads for the log, the tables and maintenance.

mod backlog;
pub(crate) mod erase;
pub(crate) mod links;
mod maintenance;
mod task;
mod throttle;
mod timekeeper;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_store::{Write, Writer};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::backlog::{Backlog, MAX_FLUSHES};
use self::erase::Eraser;
use self::links::Links;
use self::maintenance::Maintenance;
use self::task::Task;
use self::worker::{Thread, Worker};
use crate::cache::Cache;
use crate::consensus::applied::{Flush, Flusher};
use crate::consensus::checkpoint::Checkpoint;
use crate::consensus::core::{Core, Limits, Stop};
use crate::consensus::files::{Files, Loaded};
use crate::consensus::overview::Overview;
use crate::error::{LogError, Result};
use crate::host;
use crate::machine::Application;
use crate::network::LogId;
use crate::shared::{Event, Phase, Running, Shared, View};

/// Capacity of the task's queue. Links and threads wait when it is full.
const EVENTS: usize = 256;

/// How often an idle replica looks for tables to merge, and for merged ones that it may delete.
const MERGE_POLL: Duration = Duration::from_secs(1);
const DELETE_POLL: Duration = Duration::from_millis(25);

/// Runs a replica until `stop` or a failure. Its threads have ended when this returns.
pub(crate) async fn run(
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    (loaded, Files { store, writer, applied, flusher, unsaved }): (Loaded, Files),
    stop: CancellationToken,
) -> std::result::Result<(), Stop> {
    let links = Links::new(Arc::clone(&shared), LogId::of(loaded.vote));
    let core = Core::new(loaded, Limits::new(shared.config.cache_bytes), host::random())?;
    *shared.overview.lock() = Overview::of(&core);
    let (events, inputs) = mpsc::channel(EVENTS);
    let running = Running { store, tables: Arc::clone(&applied.tables), events };

    let erased = applied.summary.erased.clone();
    let eraser = Eraser::new(Arc::clone(&running.store), Arc::clone(&running.tables), erased, clock::now());
    let maintenance =
        Maintenance::new(Arc::clone(&shared), Arc::clone(&application), running.clone(), Arc::clone(&unsaved), eraser);
    let (writes, writer_ended) = worker::start(LogWriter { shared: Arc::clone(&shared), writer }, &running.events)?;
    let (flushes, keeper_ended) = worker::start(TableKeeper { flusher, unsaved, wait: MERGE_POLL }, &running.events)?;
    let (keep_maintaining, maintenance_ended) = worker::start(maintenance, &running.events)?;

    shared.local.send_modify(|local| local.phase = Phase::Running(running.clone()));
    // In a task of its own, a panic stops only the replica.
    let task =
        Task::new(Arc::clone(&shared), application, core, running, links, writes, Backlog::new(applied, flushes));
    let result = tokio::spawn(task.run(inputs, stop)).await;
    shared.local.send_modify(|local| local.phase = Phase::Starting);
    shared.set_view(View::default());
    *shared.cache.write() = Cache::default();
    drop(keep_maintaining);
    tokio::join!(writer_ended, keeper_ended, maintenance_ended);
    result.map_err(LogError::unavailable)?
}

struct LogWriter {
    shared: Arc<Shared>,
    writer: Writer,
}

impl Worker for LogWriter {
    const NAME: &'static str = "store-writer";
    const JOBS: usize = 1;
    type Job = Write;

    fn wait(&self) -> Option<Duration> {
        None
    }

    fn step(&mut self, write: Option<Write>, thread: &dyn Thread) -> Result<()> {
        let Some(write) = write else { return Ok(()) };

        let started = clock::now();
        self.writer.write(&write)?;
        self.shared.counters.fsync.observe(clock::since(started), 1);
        thread.tell(Event::Written);
        Ok(())
    }
}

struct TableKeeper {
    flusher: Flusher,
    unsaved: Arc<Mutex<Option<Checkpoint>>>,
    wait: Duration,
}

impl Worker for TableKeeper {
    const NAME: &'static str = "store-tables";
    const JOBS: usize = MAX_FLUSHES;
    type Job = Flush;

    fn wait(&self) -> Option<Duration> {
        Some(self.wait)
    }

    /// Flushes go before merges, because batches wait for them.
    fn step(&mut self, flush: Option<Flush>, thread: &dyn Thread) -> Result<()> {
        if let Some(flush) = flush {
            self.flusher.flush(flush, &self.unsaved)?;
            thread.tell(Event::Flushed);
        }

        self.wait = if self.flusher.merge()? {
            Duration::ZERO
        } else if self.flusher.has_retired() {
            DELETE_POLL
        } else {
            MERGE_POLL
        };
        Ok(())
    }
}
