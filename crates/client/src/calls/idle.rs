//! Limits the silence between the items of a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::clock::deadline_in;
use crate::state::Shared;

type Timer = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Runs only while the reader has nothing to read. A slow reader withholds credit, and that silence is its own.
pub(super) struct IdleTimer {
    shared: Arc<Shared>,
    limit: Duration,
    /// With the bytes of the next item that had arrived when it was started.
    running: Option<(Timer, usize)>,
}

impl IdleTimer {
    pub(super) const fn new(shared: Arc<Shared>, limit: Duration) -> Self {
        Self { shared, limit, running: None }
    }

    /// An item has arrived.
    pub(super) fn stop(&mut self) {
        self.running = None;
    }

    /// The reader waits for an item of which it has `received` bytes. Gives the limit when it has passed without a byte.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, received: usize) -> Poll<Duration> {
        self.running.take_if(|(_, before)| *before != received);

        let (timer, _) = self.running.get_or_insert_with(|| {
            let (shared, until) = (Arc::clone(&self.shared), deadline_in(self.limit));
            let timer: Timer = Box::pin(async move { shared.clock.sleep_until(until).await });
            (timer, received)
        });
        timer.as_mut().poll(cx).map(|()| self.limit)
    }
}
