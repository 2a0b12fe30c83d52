//! The timers of libp2p, on the tokio runtime that polls them.
//!
//! The original crate starts one thread per process, and has no way to start it again. A forked child lacks that
//! thread, so none of its timers would fire. The Python package gives such a child a new runtime.

#![forbid(unsafe_code)]

use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// A future that is ready after a given time. Polling it outside a tokio runtime panics.
#[derive(Debug)]
pub struct Delay {
    deadline: Instant,
    /// Made at the first poll, because a delay may be created outside the runtime.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Delay {
    /// A delay that ends `duration` from now.
    pub fn new(duration: Duration) -> Self {
        Self { deadline: Instant::now() + duration, sleep: None }
    }

    /// Moves the end to `duration` from now. A task that is waiting is woken at the new time.
    pub fn reset(&mut self, duration: Duration) {
        self.deadline = Instant::now() + duration;
        if let Some(sleep) = &mut self.sleep {
            sleep.as_mut().reset(self.deadline);
        }
    }
}

impl Future for Delay {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.deadline;
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep_until(deadline)));

        // A connection whose traffic uses up the task's budget must still notice its timeouts.
        pin!(unconstrained(sleep)).poll(context)
    }
}
