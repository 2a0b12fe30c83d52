//! The timeout of a read. By default it counts silence, because one page may take minutes on a slow link.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::{TimedOut, deadline_in};
use crate::state::Shared;

/// How often a read checks whether its response is arriving.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Shared {
    /// Runs `read` until `limit` is over. Unless the program has set its own timeout, that time begins anew with each
    /// part of the response to the request `id`. Other traffic says nothing about the store, so it does not count.
    pub(super) async fn await_read<F: Future>(
        &self,
        id: &AtomicU64,
        limit: Duration,
        read: F,
    ) -> Result<F::Output, TimedOut> {
        let mut read = pin!(read);
        let mut deadline = deadline_in(limit);
        let mut received = 0;

        loop {
            if let Ok(output) = self.clock.timeout_at(deadline.min(deadline_in(CHECK_INTERVAL)), &mut read).await {
                return Ok(output);
            }

            if self.config.reads_count_silence
                && let Some((arriving, bytes)) = self.arriving()
                && arriving == id.load(Ordering::Relaxed)
                && std::mem::replace(&mut received, bytes) != bytes
            {
                deadline = deadline_in(limit);
            } else if Instant::now() >= deadline {
                return Err(TimedOut);
            }
        }
    }

    /// The id of the response that has partly arrived, and all bytes that the link has read.
    pub(super) fn arriving(&self) -> Option<(u64, u64)> {
        let state = self.state.lock();
        let signs = state.streams.signs.as_ref()?;
        Some((signs.arriving()?, signs.bytes()))
    }
}
