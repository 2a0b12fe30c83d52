//! A task of the runtime that a Python thread can advance too.
//!
//! A thread that gives a task its input and waits for the output would otherwise pay for two wake-ups across threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use pyo3::PyResult;
use tokio::task::JoinHandle;

use crate::process::spawn;

/// A future that is still woken after this many polls in a row is left to the runtime.
const MAX_POLLS: usize = 4;

pub(crate) struct Task {
    /// `None` once it has ended.
    work: Mutex<Option<BoxFuture<'static, ()>>>,
    signal: Arc<Signal>,
}

impl Task {
    /// The runtime owns the task, so aborting it drops `work`.
    pub(crate) fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> PyResult<(Weak<Self>, JoinHandle<T>)> {
        let (work, result) = work.remote_handle();
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), ..Signal::default() });
        let task = Arc::new(Self { work: Mutex::new(Some(work.boxed())), signal });
        let weak = Arc::downgrade(&task);

        let ended = std::future::poll_fn(move |cx| {
            task.signal.runtime.register(cx.waker());
            task.advance_after(|| ());
            if task.work.lock().is_some() { Poll::Pending } else { Poll::Ready(()) }
        });
        Ok((weak, spawn(ended.then(|()| result))?))
    }

    /// Calls `act`, and polls the task on this thread if it is woken. The thread must have entered the runtime.
    pub(crate) fn advance_after(&self, act: impl FnOnce()) {
        let mut work = self.work.lock();
        self.signal.is_attended.store(true, Ordering::SeqCst);
        act();

        let waker = Waker::from(Arc::clone(&self.signal));
        for _ in (0..MAX_POLLS).take_while(|_| self.signal.is_woken.swap(false, Ordering::SeqCst)) {
            work.take_if(|work| work.poll_unpin(&mut Context::from_waker(&waker)).is_ready());
        }

        // The reverse of the order in `wake`, so that at least one of the two sees the other's change.
        self.signal.is_attended.store(false, Ordering::SeqCst);
        if self.signal.is_woken.load(Ordering::SeqCst) || work.is_none() {
            self.signal.runtime.wake();
        }
    }
}

#[derive(Default)]
struct Signal {
    is_woken: AtomicBool,
    /// A thread is in [`Task::advance_after`], and will look at `is_woken` before it leaves.
    is_attended: AtomicBool,
    runtime: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        if !self.is_attended.load(Ordering::SeqCst) {
            self.runtime.wake();
        }
    }
}
