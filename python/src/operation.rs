//! Futures that Python polls, and the sockets that tell it when.

use std::fmt;
use std::future::poll_fn;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio_util::task::AbortOnDropHandle;

use crate::arguments::time;
use crate::failure::Failure;
use crate::loans;
use crate::process::{Owned, spawn};
use crate::value::Value;

pub(crate) type Outcome = Result<Value, Failure>;

/// An SDK future. Dropping or cancelling it cancels the work, as in Rust.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Operation(Owned<Mutex<Option<BoxFuture<'static, Outcome>>>>);

impl Operation {
    /// Advances only while Python polls it, so a cancelled wait never takes a message with it.
    pub(crate) fn new(work: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Self> {
        Ok(Self(Owned::new(Mutex::new(Some(work.boxed())))?))
    }

    /// Runs in the runtime from now on: for work that takes long, or must go on while Python is busy.
    pub(crate) fn spawned(work: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Self> {
        let task = AbortOnDropHandle::new(spawn(work)?);
        Self::new(async { task.await? })
    }

    /// Like [`Operation::spawned`], but runs the work up to its first wait now. Tasks start in any order, and this keeps
    /// the order of the calls.
    pub(crate) fn started(work: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Self> {
        let mut work = work.boxed();
        match Owned::new(())?.run(|()| (&mut work).now_or_never())? {
            Some(outcome) => Self::new(std::future::ready(outcome)),
            None => Self::spawned(work),
        }
    }

    /// Like [`Operation::new`], but moves the work into the runtime if it has to wait a second time. A large call waits
    /// for each part of its argument and its result, and would wake Python each time.
    pub(crate) fn moved_if_long(work: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Self> {
        let mut work = work.boxed();
        let mut has_waited = false;
        Self::new(async move {
            let early = poll_fn(|cx| match work.poll_unpin(cx) {
                Poll::Pending if !std::mem::replace(&mut has_waited, true) => Poll::Pending,
                polled => Poll::Ready(polled),
            });
            match early.await {
                Poll::Ready(outcome) => outcome,
                Poll::Pending => AbortOnDropHandle::new(tokio::spawn(work)).await?,
            }
        })
    }

    /// Like [`Operation::spawned`], for work that is not cancel safe. It goes on if the wait for it is cancelled.
    pub(crate) fn detached(work: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Self> {
        let task = spawn(work)?;
        Self::new(async { task.await? })
    }
}

#[pymethods]
impl Operation {
    /// The result, or the operation itself if there is none yet. Then `port` reports `token` when to poll again.
    fn poll(slf: &Bound<'_, Self>, port: &Port, token: usize) -> PyResult<Py<PyAny>> {
        let waker = port.waker(token)?;
        let polled = slf.get().0.run(|work| {
            let mut work = work.lock();
            let Some(future) = work.as_mut() else {
                return Poll::Ready(Err(Failure::new("Error", "the operation has ended")));
            };
            let outcome = ready!(future.poll_unpin(&mut Context::from_waker(&waker)));
            *work = None;
            Poll::Ready(outcome)
        })?;

        // Before the result is made, which can then reuse the memory.
        loans::release_returned(slf.py());
        match polled {
            Poll::Ready(outcome) => outcome?(slf.py()),
            Poll::Pending => Ok(slf.clone().into_any().unbind()),
        }
    }

    /// Empties a port that only this operation uses, and polls with the token 0.
    fn resume(slf: &Bound<'_, Self>, port: &Port) -> PyResult<Py<PyAny>> {
        port.clear()?;
        Self::poll(slf, port, 0)
    }

    fn cancel(&self) {
        if let Ok((work, _runtime)) = self.0.enter() {
            *work.lock() = None;
        }
    }

    /// Makes the operation fail with `TimedOut` after this time.
    fn limit(&self, timeout: &Bound<'_, PyAny>) -> PyResult<()> {
        let limit = time(timeout)?;
        let late = move |_| Err(Failure::new("TimedOut", format!("timed out after {limit:?}")));
        self.0.run(|work| {
            let mut work = work.lock();
            *work = work
                .take()
                .map(|work| tokio::time::timeout(limit, work).map(move |done| done.unwrap_or_else(late)).boxed());
        })
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Operation")
    }
}

/// A descriptor that becomes readable when operations are worth polling again. One byte announces all of them.
#[pyclass(frozen, weakref, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Port(Owned<Arc<Mailbox>>);

#[derive(Debug)]
struct Mailbox {
    /// A few for each poll since the last `take`.
    woken: Mutex<Vec<usize>>,
    reader: UnixStream,
    writer: UnixStream,
}

impl Port {
    pub(crate) fn waker(&self, token: usize) -> PyResult<Waker> {
        Ok(Waker::from(Arc::new(Wakeup { mailbox: Arc::clone(self.0.get()?), token })))
    }

    pub(crate) fn clear(&self) -> PyResult<()> {
        self.take().map(drop)
    }
}

#[pymethods]
impl Port {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self(Owned::new(Arc::new(Mailbox { woken: Mutex::default(), reader, writer }))?))
    }

    /// The descriptor to wait for, and its other end.
    fn descriptors(&self) -> PyResult<(RawFd, RawFd)> {
        let mailbox = self.0.get()?;
        Ok((mailbox.reader.as_raw_fd(), mailbox.writer.as_raw_fd()))
    }

    /// The tokens of the woken operations. Never waits.
    fn take(&self) -> PyResult<Vec<usize>> {
        let mailbox = self.0.get()?;
        // The byte goes first: one that arrives in between causes an idle wake-up instead of a lost one.
        let _empty = (&mailbox.reader).read(&mut [0; 64]);
        Ok(std::mem::take(&mut mailbox.woken.lock()))
    }
}

struct Wakeup {
    mailbox: Arc<Mailbox>,
    token: usize,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut woken = self.mailbox.woken.lock();
        if woken.last() == Some(&self.token) {
            return;
        }

        woken.push(self.token);
        let is_first = woken.len() == 1;
        drop(woken);
        if is_first {
            let _readable_already = (&self.mailbox.writer).write(&[0]);
        }
    }
}
