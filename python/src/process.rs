//! The runtime of this process, and what becomes of it in a forked child.

use std::ffi::{c_int, c_void};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use pyo3::prelude::*;
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::JoinHandle;

use crate::failure::Failure;

/// Not behind a lock, which a thread could hold at the moment of a fork.
static CURRENT: ArcSwapOption<Process> = ArcSwapOption::const_empty();

#[derive(Debug)]
struct Process {
    runtime: Runtime,
    /// Set in a forked child, which has the runtime's memory but not its threads.
    is_inherited: AtomicBool,
}

impl Process {
    /// Starts the runtime on first use. The interpreter's lock keeps two threads from doing that at once.
    fn current() -> PyResult<Arc<Self>> {
        if let Some(process) = CURRENT.load_full() {
            return Ok(process);
        }
        // Python needs a core too, and a few threads already carry more than it can produce.
        let threads = std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4));
        let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("sinew").enable_all().build()?;
        let process = Arc::new(Self { runtime, is_inherited: AtomicBool::new(false) });
        CURRENT.store(Some(Arc::clone(&process)));
        Ok(process)
    }
}

pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> PyResult<JoinHandle<T>> {
    Ok(Process::current()?.runtime.spawn(work))
}

/// Called in a forked child: abandons the parent's runtime, so that the next use starts another.
#[pyfunction]
pub(crate) fn after_fork() {
    if let Some(process) = CURRENT.swap(None) {
        process.is_inherited.store(true, Ordering::Relaxed);
        std::mem::forget(process);
        // All children would otherwise draw the same numbers.
        let _no_entropy = rand::rng().reseed();
    }
}

/// A value that belongs to the process that made it. A forked child can neither use nor drop it: either could wait for
/// a lock that no thread will release, or write to the parent's sockets.
#[derive(Debug)]
pub(crate) struct Owned<T> {
    process: Arc<Process>,
    value: Option<T>,
}

impl<T> Owned<T> {
    pub(crate) fn new(value: T) -> PyResult<Self> {
        Ok(Self { process: Process::current()?, value: Some(value) })
    }

    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| !self.is_inherited()).ok_or_else(|| {
            let text = "this object belongs to the parent process: connect again after a fork";
            Failure::new("Forked", text).into()
        })
    }

    /// Like [`Owned::get`], for uses that may start tasks or timers.
    pub(crate) fn enter(&self) -> PyResult<(&T, EnterGuard<'_>)> {
        Ok((self.get()?, self.process.runtime.enter()))
    }

    fn is_inherited(&self) -> bool {
        self.process.is_inherited.load(Ordering::Relaxed)
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget(self.value.take());
        } else {
            let _runtime = self.process.runtime.enter();
            self.value = None;
        }
    }
}

/// The address of a handler for glibc's `on_exit`, which turns the exit code 0 into 1. It runs after the interpreter has
/// ended, so it cannot be written in Python.
#[pyfunction]
pub(crate) fn failing_exit_handler() -> usize {
    extern "C" fn fail(code: c_int, _argument: *mut c_void) {
        // glibc allows a nested `exit`, which runs the remaining handlers.
        if code == 0 {
            std::process::exit(1);
        }
    }
    fail as extern "C" fn(c_int, *mut c_void) as usize
}
