//! Streams that any number of Python tasks and threads read.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::future::{BoxFuture, MaybeDone, maybe_done};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio::sync::Notify;

use crate::loans;
use crate::operation::{Operation, Outcome, Port};
use crate::process::Owned;
use crate::value::none;

/// Shares a stream, which remembers one waker, among several readers. Nobody holds its lock while waiting.
pub(crate) struct Slot<S> {
    state: Mutex<State<S>>,
    readers: Arc<Readers>,
    waker: Waker,
}

enum State<S> {
    Open(S),
    Lent,
    Closed,
}

struct Readers(Notify);

impl Wake for Readers {
    fn wake(self: Arc<Self>) {
        self.0.notify_waiters();
    }
}

impl<S: Stream + Unpin> Slot<S> {
    pub(crate) fn new(stream: S) -> Arc<Self> {
        let readers = Arc::new(Readers(Notify::new()));
        Arc::new(Self { state: Mutex::new(State::Open(stream)), waker: Arc::clone(&readers).into(), readers })
    }

    pub(crate) fn poll(&self) -> Poll<Option<S::Item>> {
        match &mut *self.state.lock() {
            State::Open(stream) => stream.poll_next_unpin(&mut Context::from_waker(&self.waker)),
            State::Lent => Poll::Pending,
            State::Closed => Poll::Ready(None),
        }
    }

    pub(crate) async fn next(&self) -> Option<S::Item> {
        loop {
            let woken = self.readers.0.notified();
            if let Poll::Ready(item) = self.poll() {
                return item;
            }
            woken.await;
        }
    }

    pub(crate) fn with<T>(&self, act: impl FnOnce(&S) -> T) -> Option<T> {
        if let State::Open(stream) = &*self.state.lock() { Some(act(stream)) } else { None }
    }

    /// Takes the stream out. Readers wait until it is given back or closed.
    pub(crate) fn lend(&self) -> Option<S> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut *state, State::Lent) {
            State::Open(stream) => Some(stream),
            other => {
                *state = other;
                None
            }
        }
    }

    pub(crate) fn give_back(&self, stream: S) {
        let mut state = self.state.lock();
        if matches!(*state, State::Lent) {
            *state = State::Open(stream);
        }
        self.waker.wake_by_ref();
    }

    pub(crate) fn close(&self) {
        *self.state.lock() = State::Closed;
        self.waker.wake_by_ref();
    }
}

/// Any stream of the SDK. Its end is `None`.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Source(Owned<Items>);

type Items = Arc<Slot<BoxStream<'static, Outcome>>>;

impl Source {
    pub(crate) fn new(items: impl Stream<Item = Outcome> + Send + 'static) -> PyResult<Self> {
        Ok(Self(Owned::new(Slot::new(items.fuse().boxed()))?))
    }

    /// The stream of what `next` returns, up to its first `None` or error.
    pub(crate) fn unfold<T, F>(reader: T, next: impl Fn(T) -> F + Copy + Send + 'static) -> PyResult<Self>
    where
        T: Send + 'static,
        F: Future<Output = (Option<Outcome>, T)> + Send + 'static,
    {
        Self::new(futures::stream::unfold(Some(reader), move |reader| async move {
            let (item, reader) = next(reader?).await;
            item.map(|item| {
                let reader = item.is_ok().then_some(reader);
                (item, reader)
            })
        }))
    }
}

#[pymethods]
impl Source {
    /// The next item if it is here already, or else `None`.
    fn take(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let polled = self.0.enter().map(|(slot, _runtime)| slot.poll())?;
        if let Poll::Ready(Some(item)) = polled { item?(py) } else { Ok(py.None()) }
    }

    fn next(&self) -> PyResult<Operation> {
        let slot = Arc::clone(self.0.get()?);
        Operation::new(async move { slot.next().await.unwrap_or_else(|| Ok(none())) })
    }

    fn close(&self) {
        if let Ok((slot, _runtime)) = self.0.enter() {
            slot.close();
        }
    }
}

/// Hands the items of a source to threads that all wait for one port, of which the kernel wakes one for each event.
///
/// Between two calls of `take`, the port will report the next item, or has reported it. So it reads one item ahead.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct ReadAhead(Owned<Mutex<Ahead>>);

struct Ahead {
    items: Items,
    next: MaybeDone<BoxFuture<'static, Option<Outcome>>>,
    waker: Waker,
}

fn next_of(items: &Items) -> MaybeDone<BoxFuture<'static, Option<Outcome>>> {
    let items = Arc::clone(items);
    maybe_done(async move { items.next().await }.boxed())
}

impl Ahead {
    fn take(&mut self) -> Poll<Option<Outcome>> {
        let mut cx = Context::from_waker(&self.waker);
        ready!(self.next.poll_unpin(&mut cx));
        let item = Pin::new(&mut self.next).take_output().flatten();

        // This thread is about to be busy, so another must hear of the next item. That includes the source's end.
        self.next = next_of(&self.items);
        if self.next.poll_unpin(&mut cx).is_ready() {
            self.waker.wake_by_ref();
        }
        Poll::Ready(item)
    }
}

#[pymethods]
impl ReadAhead {
    #[new]
    fn new(source: &Source, port: &Port) -> PyResult<Self> {
        let items = Arc::clone(source.0.get()?);
        Ok(Self(Owned::new(Mutex::new(Ahead { next: next_of(&items), items, waker: port.waker(0)? }))?))
    }

    /// The next item, `None` after the last, or the reader itself if the thread should wait for the port. A thread that
    /// the port has woken passes it, so that it is emptied.
    fn take(slf: &Bound<'_, Self>, woken_by: Option<&Port>) -> PyResult<Py<PyAny>> {
        if let Some(port) = woken_by {
            port.clear()?;
        }

        let polled = slf.get().0.run(|ahead| ahead.lock().take())?;
        loans::release_returned(slf.py());
        match polled {
            Poll::Ready(Some(item)) => item?(slf.py()),
            Poll::Ready(None) => Ok(slf.py().None()),
            Poll::Pending => Ok(slf.clone().into_any().unbind()),
        }
    }
}
