//! Timeouts and waiting.

use std::pin::pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Timers that work on any thread. tokio's own timers panic outside a runtime.
#[derive(Debug)]
pub(crate) struct Clock {
    runtime: Handle,
}

/// The deadline has passed.
#[derive(Debug)]
pub(crate) struct TimedOut;

impl Clock {
    /// Uses the current runtime.
    pub(crate) fn current() -> Self {
        Self { runtime: Handle::current() }
    }

    /// The runtime of the client's tasks.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Like `tokio::time::timeout_at`.
    pub(crate) async fn timeout_at<F: Future>(&self, until: Instant, future: F) -> Result<F::Output, TimedOut> {
        let mut future = pin!(future);
        if self.is_current() {
            return tokio::time::timeout_at(until, future).await.map_err(|_| TimedOut);
        }
        let slept = tokio::select! {
            biased;
            output = &mut future => return Ok(output),
            slept = self.sleep_elsewhere(until) => slept,
        };
        // If the runtime has shut down, the client is closed and the future is about to finish.
        if slept { Err(TimedOut) } else { Ok(future.await) }
    }

    /// Sleeps until `until`, or until the runtime shuts down.
    pub(crate) async fn sleep_until(&self, until: Instant) {
        if self.is_current() {
            tokio::time::sleep_until(until).await;
        } else {
            self.sleep_elsewhere(until).await;
        }
    }

    /// Runs a task in the runtime of the client until the handle is dropped.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.runtime.spawn(task))
    }

    /// Whether this is called in the runtime of the client.
    pub(crate) fn is_current(&self) -> bool {
        Handle::try_current().is_ok_and(|current| current.id() == self.runtime.id())
    }

    /// Sleeps in a spawned task, because a timer polled from outside panics if the runtime shuts down. Returns `false`
    /// if it did shut down.
    async fn sleep_elsewhere(&self, until: Instant) -> bool {
        self.spawn(async move { tokio::time::sleep_until(until).await }).await.is_ok()
    }
}

/// The instant `deadline` from now, capped at 30 years so that it cannot overflow.
pub(crate) fn deadline_in(deadline: Duration) -> Instant {
    const NEVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);
    Instant::now() + deadline.min(NEVER)
}

/// A deadline in milliseconds for the wire. At least 1, because 0 means "not set" there.
pub(crate) fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX).max(1)
}

/// How long past a deadline the client waits for the node to report the timeout itself.
pub(crate) const DEADLINE_GRACE: Duration = Duration::from_millis(500);

/// Runs `check` now and after each `notify_waiters`, until it returns a value. Cancel safe.
pub(crate) async fn wait_for<T>(changed: &Notify, mut check: impl FnMut() -> Option<T>) -> T {
    loop {
        // Created before the check, so that it catches a notification in between.
        let notified = changed.notified();
        if let Some(value) = check() {
            return value;
        }
        notified.await;
    }
}
