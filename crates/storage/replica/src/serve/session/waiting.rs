//! The writes that wait for the quota `rate`, or for their client's earlier plain publishes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use sinew_connection::{clock, sleep_until};
use sinew_pubsub::{Fence, Intake};

/// How long a write waits for plain publishes that the store does not take. Its client then repeats it, and so knows
/// at its timeout that the write was not executed.
const STALL_PATIENCE: Duration = Duration::from_secs(1);

/// In the order of their arrival. Bounded by the client's window.
#[derive(Debug)]
pub(super) struct WaitingWrites<W>(VecDeque<Waiting<W>>);

#[derive(Debug)]
struct Waiting<W> {
    write: W,
    /// When the quota allows it.
    due: Instant,
    fence: Option<Fence>,
}

pub(super) enum Turn<W> {
    Go(W),
    Stalled(W),
}

impl<W> WaitingWrites<W> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, write: W, due: Instant, fence: Option<Fence>) {
        self.0.push_back(Waiting { write, due, fence });
    }

    /// Drops the first write that the quota does not allow yet, and all behind it.
    pub(super) fn drop_paced(&mut self) {
        let now = clock::now();
        self.0.truncate(self.0.iter().take_while(|waiting| waiting.due <= now).count());
    }

    /// Waits for the oldest write. `None` if there is none. Cancel safe.
    pub(super) async fn next(&mut self, intake: &Intake) -> Option<Turn<W>> {
        let Waiting { due, fence, .. } = self.0.front()?;
        if *due > clock::now() {
            sleep_until(Some(*due)).await;
        }

        let mut check_at = *due + STALL_PATIENCE;
        let is_passed = loop {
            let Some(fence) = fence else { break true };
            tokio::select! {
                biased;
                () = fence.passed() => break true,
                () = sleep_until(Some(check_at)) => check_at = clock::now() + STALL_PATIENCE,
            }
            if intake.is_stalled() {
                break false;
            }
        };

        let write = self.0.pop_front()?.write;
        Some(if is_passed { Turn::Go(write) } else { Turn::Stalled(write) })
    }
}
