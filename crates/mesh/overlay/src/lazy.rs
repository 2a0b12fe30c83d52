//! Polls a stream only if it may have something new. A poll of the swarm visits every protocol and listener, and the
//! task wakes for each message, which the swarm has no part in.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::task::{ArcWake, AtomicWaker, waker_ref};
use futures::{Stream, StreamExt};

/// A stream that is polled after it has asked for that, or has been borrowed mutably.
pub(crate) struct Lazy<S> {
    stream: S,
    signal: Arc<Signal>,
}

struct Signal {
    is_due: AtomicBool,
    task: AtomicWaker,
}

impl ArcWake for Signal {
    fn wake_by_ref(signal: &Arc<Self>) {
        signal.is_due.store(true, Ordering::SeqCst);
        signal.task.wake();
    }
}

impl<S: Stream + Unpin> Lazy<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, signal: Arc::new(Signal { is_due: AtomicBool::new(true), task: AtomicWaker::new() }) }
    }

    /// Cancel safe.
    pub(crate) async fn next_item(&mut self) -> Option<S::Item> {
        std::future::poll_fn(|cx| {
            self.signal.task.register(cx.waker());
            if !self.signal.is_due.swap(false, Ordering::SeqCst) {
                return Poll::Pending;
            }

            let polled = self.stream.poll_next_unpin(&mut Context::from_waker(&waker_ref(&self.signal)));
            self.signal.is_due.fetch_or(polled.is_ready(), Ordering::SeqCst);
            polled
        })
        .await
    }
}

impl<S> Deref for Lazy<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.stream
    }
}

impl<S> DerefMut for Lazy<S> {
    fn deref_mut(&mut self) -> &mut S {
        self.signal.is_due.store(true, Ordering::SeqCst);
        &mut self.stream
    }
}
