//! Flushes clients and closes the embedded nodes before SIGTERM ends the process.
//!
//! A handler in Python would not do. It cannot run during a long call into C, so the signal would no longer end such
//! a program. Python does not see this handler, and replaces it if the program sets one of its own.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use pyo3::prelude::*;
use signal_hook::consts::SIGTERM;
use signal_hook::{flag, low_level};
use sinew_client::{Client, FlushError};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::process::{Owned, spawn};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the clients may flush.
const FLUSH_TIME: Duration = Duration::from_secs(5);

/// How long the nodes may then deliver their messages, and when the process ends in any case.
const CLOSE_TIME: Duration = Duration::from_secs(5);
const EXIT_TIME: Duration = Duration::from_secs(6);

static HAS_ARRIVED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Set once the handler is installed. A forked child inherits the handler, but not the thread of the watch.
static HANDLER: OnceLock<()> = OnceLock::new();
static WATCH: ArcSwapOption<Watch> = ArcSwapOption::const_empty();

/// Holds a node until it is taken out to be closed.
pub(crate) type Running = Mutex<Option<sinew_node::Node>>;

#[derive(Debug, Default)]
struct Watch {
    clients: Mutex<Vec<Weak<Owned<Client>>>>,
    flushing: TaskTracker,
    nodes: Mutex<Vec<Weak<Running>>>,
    closing: TaskTracker,
}

/// Call it only while SIGTERM has its default action. The interpreter's lock keeps two threads from doing so at once.
pub(crate) fn close_first(node: &Arc<Running>) -> io::Result<()> {
    let watch = WATCH.load_full().map_or_else(Watch::start, Ok)?;
    register(&watch.nodes, node);
    Ok(())
}

/// Like [`close_first`], for a client.
pub(crate) fn flush_first(client: &Arc<Owned<Client>>) -> io::Result<()> {
    let watch = WATCH.load_full().map_or_else(Watch::start, Ok)?;
    register(&watch.clients, client);
    Ok(())
}

fn register<T>(all: &Mutex<Vec<Weak<T>>>, one: &Arc<T>) {
    let (mut all, one) = (all.lock(), Arc::downgrade(one));
    all.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&one));
    all.push(one);
}

/// For a node that the program closes itself: SIGTERM waits until the token is dropped.
pub(crate) fn postpone() -> Option<TaskTrackerToken> {
    WATCH.load().as_ref().map(|watch| watch.closing.token())
}

/// The same for a client, if SIGTERM flushes clients. A worker of a `Pool` often gets the signal while it exits.
pub(crate) fn postpone_for_client() -> Option<TaskTrackerToken> {
    WATCH.load().as_ref().filter(|watch| !watch.clients.lock().is_empty()).map(|watch| watch.flushing.token())
}

/// Called in a forked child, which has no nodes yet.
pub(crate) fn forget_parent() {
    if let Some(inherited) = WATCH.swap(None) {
        std::mem::forget(inherited);
        ENDS_AT_ONCE.store(true, Ordering::SeqCst);
        if HAS_ARRIVED.load(Ordering::SeqCst) {
            end_process();
        }
    }
}

impl Watch {
    fn start() -> io::Result<Arc<Self>> {
        // Before the thread starts, so that no fork finds a flag half initialised.
        HAS_ARRIVED.store(false, Ordering::SeqCst);

        let watch = Arc::new(Self::default());
        let running = Arc::clone(&watch);
        let (bell, rope) = UnixStream::pair()?;
        thread::Builder::new().name("sinew-sigterm".to_owned()).spawn(move || running.run(&bell))?;
        WATCH.store(Some(Arc::clone(&watch)));

        ENDS_AT_ONCE.store(false, Ordering::SeqCst);
        if HANDLER.set(()).is_ok() {
            flag::register_conditional_default(SIGTERM, Arc::clone(&ENDS_AT_ONCE))?;
            flag::register(SIGTERM, Arc::clone(&HAS_ARRIVED))?;
        }
        low_level::pipe::register(SIGTERM, rope)?;
        Ok(watch)
    }

    fn run(&self, mut bell: &UnixStream) {
        // The signals of forked children ring too, but set only their own flag.
        while !HAS_ARRIVED.load(Ordering::SeqCst) {
            if bell.read_exact(&mut [0]).is_err() {
                thread::sleep(POLL_INTERVAL);
            }
        }
        ENDS_AT_ONCE.store(true, Ordering::SeqCst);

        // The program must not go on with a closing node, or exit under it. So a thread takes the interpreter's lock.
        let _no_thread =
            thread::Builder::new().spawn(|| Python::try_attach(|_| thread::sleep(2 * (FLUSH_TIME + EXIT_TIME))));
        thread::sleep(POLL_INTERVAL);

        let clients = self.clients.lock().clone();
        for client in clients.iter().filter_map(|client| client.upgrade()?.get().ok().cloned()) {
            let _detached = spawn(self.flushing.track_future(flush(client)));
        }
        if !wait_for(&self.flushing, FLUSH_TIME) {
            tell_loss(FlushError::Timeout(FLUSH_TIME));
        }

        let nodes = std::mem::take(&mut *self.nodes.lock());
        for node in nodes.iter().filter_map(|node| node.upgrade()?.lock().take()) {
            let _detached = spawn(self.closing.track_future(node.close_within(CLOSE_TIME)));
        }

        wait_for(&self.closing, EXIT_TIME);
        end_process();
    }
}

async fn flush(client: Client) {
    match client.flush().await {
        Ok(()) | Err(FlushError::Closed) => {}
        Err(error) => tell_loss(error),
    }
}

/// Python's logging cannot run any more.
fn tell_loss(error: FlushError) {
    let _is_closed = writeln!(io::stderr(), "sinew: at SIGTERM: {error}");
}

/// Returns whether all tasks have ended in time.
fn wait_for(tasks: &TaskTracker, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    while !tasks.is_empty() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
    tasks.is_empty()
}

fn end_process() {
    // The default action does not end the first process of a container.
    if std::process::id() == 1 {
        low_level::exit(128 + SIGTERM);
    }
    let _is_known_signal = low_level::emulate_default_handler(SIGTERM);
}
