//! The runtime of this process, and what becomes of it in a forked child.

use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use arc_swap::ArcSwapOption;
use pyo3::prelude::*;
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::descriptors::Descriptors;
use crate::failure::Failure;

/// Not behind a lock, which a thread could hold at the moment of a fork.
static CURRENT: ArcSwapOption<Process> = ArcSwapOption::const_empty();

#[derive(Debug)]
struct Process {
    runtime: Runtime,
    descriptors: Arc<Descriptors>,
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
        let threads = thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4));
        let build = || Builder::new_multi_thread().worker_threads(threads).thread_name("sinew").enable_all().build();
        // tokio panics if it gets no thread, and Python's `except Exception` would not catch that.
        let runtime =
            catch_unwind(AssertUnwindSafe(build)).map_err(|_| io::Error::other("cannot start a thread"))??;

        let descriptors = Arc::new(Descriptors::of(&runtime)?);
        let process = Arc::new(Self { runtime, descriptors, is_inherited: AtomicBool::new(false) });
        CURRENT.store(Some(Arc::clone(&process)));
        Ok(process)
    }

    fn enter(&self) -> Option<EnterGuard<'_>> {
        (!is_exiting()).then(|| self.runtime.enter())
    }
}

/// Whether the C library has already destroyed this thread's variables, without which tokio and other libraries panic.
/// uWSGI ends Python that late, from a handler of `exit`.
pub(crate) fn is_exiting() -> bool {
    Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed())
}

pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> PyResult<JoinHandle<T>> {
    Ok(Process::current()?.runtime.spawn(work))
}

/// Those of the runtime, if it has started.
pub(crate) fn descriptors() -> Option<Arc<Descriptors>> {
    CURRENT.load().as_ref().map(|process| Arc::clone(&process.descriptors))
}

/// Called in a forked child: abandons the parent's runtime, so that the next use starts another.
pub(crate) fn forget_parent() {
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

    /// Like [`Owned::get`], for uses that may start tasks or timers. There is no guard if [`is_exiting`].
    pub(crate) fn enter(&self) -> PyResult<(&T, Option<EnterGuard<'_>>)> {
        Ok((self.get()?, self.process.enter()))
    }

    /// Like [`Owned::enter`], for uses that must also work if [`is_exiting`]. They then run in a new thread.
    pub(crate) fn run<R: Send>(&self, act: impl FnOnce(&T) -> R + Send) -> PyResult<R>
    where
        T: Sync,
    {
        let (value, runtime) = self.enter()?;
        if runtime.is_some() {
            return Ok(act(value));
        }

        let entered = || {
            let _runtime = self.process.runtime.enter();
            act(value)
        };
        let joined = thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, entered).map(|new| new.join()))?;
        Ok(joined.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    fn is_inherited(&self) -> bool {
        self.process.is_inherited.load(Ordering::Relaxed)
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.is_inherited()
            && let Some(_runtime) = self.process.enter()
        {
            self.value = None;
        }
        std::mem::forget(self.value.take());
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
