//! A running replica: one task around the consensus core, and threads for the log, the tables and maintenance.

mod backlog;
pub(crate) mod erase;
pub(crate) mod links;
mod maintenance;
mod task;
mod throttle;
mod timekeeper;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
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
use crate::cache::Cache;
use crate::consensus::applied::{Flush, Flusher};
use crate::consensus::checkpoint::Checkpoint;
use crate::consensus::core::{Core, Limits, Stop};
use crate::consensus::files::{Files, Loaded};
use crate::consensus::overview::Overview;
use crate::error::{LogError, Result};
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
    let core = Core::new(loaded, Limits::new(shared.config.cache_bytes), rand::random())?;
    *shared.overview.lock() = Overview::of(&core);
    let (events, inputs) = mpsc::channel(EVENTS);
    let running = Running { store, tables: Arc::clone(&applied.tables), events };
    // The core has one write in progress at most.
    let (writes, to_write) = sync_channel(1);
    let (keep_maintaining, stopped) = sync_channel(0);
    let erased = applied.summary.erased.clone();
    let eraser = Eraser::new(Arc::clone(&running.store), Arc::clone(&running.tables), erased, clock::now());
    let maintenance =
        Maintenance::new(Arc::clone(&shared), Arc::clone(&application), running.clone(), Arc::clone(&unsaved), eraser);
    let (flushes, to_flush) = sync_channel(MAX_FLUSHES);
    let for_writer = Arc::clone(&shared);
    let threads = [
        spawn("store-writer", &running, move |events| write(&for_writer, writer, &to_write, events))?,
        spawn("store-tables", &running, move |events| keep_tables(flusher, &to_flush, &unsaved, events))?,
        spawn("store-compact", &running, move |_| maintenance.run(&stopped))?,
    ];
    shared.local.lock().phase = Phase::Running(running.clone());
    // In a task of its own, a panic stops only the replica.
    let task =
        Task::new(Arc::clone(&shared), application, core, running, links, writes, Backlog::new(applied, flushes));
    let result = tokio::spawn(task.run(inputs, stop)).await;
    shared.local.lock().phase = Phase::Starting;
    shared.set_view(View::default());
    *shared.cache.write() = Cache::default();
    drop(keep_maintaining);
    let _panics_are_reported_as_events = tokio::task::spawn_blocking(|| threads.map(JoinHandle::join)).await;
    result.map_err(LogError::unavailable)?
}

fn spawn(
    name: &'static str,
    running: &Running,
    work: impl FnOnce(&mpsc::Sender<Event>) -> Result<()> + Send + 'static,
) -> Result<JoinHandle<()>> {
    let events = running.events.clone();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        let panicked = |_| Err(LogError::Unavailable(format!("the thread {name} panicked")));
        if let Err(error) = catch_unwind(AssertUnwindSafe(|| work(&events))).unwrap_or_else(panicked) {
            let _already_stopped = events.blocking_send(Event::Failed(error));
        }
    });
    thread.map_err(|error| LogError::Unavailable(format!("cannot start the thread {name}: {error}")))
}

/// Flushes go before merges, because batches wait for them.
fn keep_tables(
    mut flusher: Flusher,
    flushes: &Receiver<Flush>,
    unsaved: &Mutex<Option<Checkpoint>>,
    events: &mpsc::Sender<Event>,
) -> Result<()> {
    let mut wait = MERGE_POLL;
    loop {
        match flushes.recv_timeout(wait) {
            Ok(flush) => {
                flusher.flush(flush, unsaved)?;
                let _already_stopped = events.blocking_send(Event::Flushed);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        wait = if flusher.merge()? {
            Duration::ZERO
        } else if flusher.has_retired() {
            DELETE_POLL
        } else {
            MERGE_POLL
        };
    }
}

fn write(shared: &Shared, mut writer: Writer, writes: &Receiver<Write>, events: &mpsc::Sender<Event>) -> Result<()> {
    for write in writes {
        let started = clock::now();
        writer.write(&write)?;
        shared.counters.fsync.observe(clock::since(started), 1);
        let _already_stopped = events.blocking_send(Event::Written);
    }
    Ok(())
}
