//! Closes the embedded nodes before SIGTERM ends the process.
//!
//! A handler in Python would not do. It cannot run during a long call into C, so the signal would no longer end such
//! a program. Python does not see this handler, and replaces it if the program sets one of its own.

use std::io::{self, Read};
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
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::process::spawn;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the nodes may deliver their messages, and when the process ends in any case.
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
    nodes: Mutex<Vec<Weak<Running>>>,
    closing: TaskTracker,
}

/// Call it only while SIGTERM has its default action. The interpreter's lock keeps two threads from doing so at once.
pub(crate) fn close_first(node: &Arc<Running>) -> io::Result<()> {
    let watch = WATCH.load_full().map_or_else(Watch::start, Ok)?;

    let mut nodes = watch.nodes.lock();
    let node = Arc::downgrade(node);
    nodes.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&node));
    nodes.push(node);
    Ok(())
}

/// For a node that the program closes itself: SIGTERM waits until the token is dropped.
pub(crate) fn postpone() -> Option<TaskTrackerToken> {
    WATCH.load().as_ref().map(|watch| watch.closing.token())
}

/// Called in a forked child, which has no nodes yet.
#[pyfunction]
pub(crate) fn reset_sigterm() {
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
        let deadline = Instant::now() + EXIT_TIME;

        // The program must not go on with a closing node, or exit under it. So a thread takes the interpreter's lock.
        let _no_thread = thread::Builder::new().spawn(|| Python::try_attach(|_| thread::sleep(2 * EXIT_TIME)));
        thread::sleep(POLL_INTERVAL);

        let nodes = std::mem::take(&mut *self.nodes.lock());
        for node in nodes.iter().filter_map(|node| node.upgrade()?.lock().take()) {
            let _detached = spawn(self.closing.track_future(node.close_within(CLOSE_TIME)));
        }

        while !self.closing.is_empty() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        end_process();
    }
}

fn end_process() {
    // The default action does not end the first process of a container.
    if std::process::id() == 1 {
        low_level::exit(128 + SIGTERM);
    }
    let _is_known_signal = low_level::emulate_default_handler(SIGTERM);
}
