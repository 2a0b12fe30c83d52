//! Ends keep-alive connections without failing a request.
//!
//! A server that closes an idle connection may cross the client's next request, and no client may repeat a POST. So a
//! draining node first waits for that request, and answers it with `Connection: close`.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// After this time without a request on any connection, another is unlikely to come just as they close.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct KeepAlive {
    /// Cancelled when listeners stop accepting, and each response ends its connection.
    pub(crate) closing: CancellationToken,
    expected: TaskTracker,
    quiet_from: Mutex<Instant>,
}

impl KeepAlive {
    pub(super) fn new(draining: &CancellationToken) -> Self {
        Self { closing: draining.child_token(), expected: TaskTracker::new(), quiet_from: Mutex::new(Instant::now()) }
    }

    /// Notes a new connection or a request. Keep the token for as long as a request may follow.
    pub(crate) fn expect_request(&self) -> TaskTrackerToken {
        *self.quiet_from.lock() = Instant::now() + QUIET;
        self.expected.token()
    }

    /// Keep the token for as long as a listener accepts.
    pub(crate) fn expect_connections(&self) -> TaskTrackerToken {
        self.expected.token()
    }

    /// Waits until the connections have ended, or are all quiet. Cancel safe.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.expected.close();

        while let Some(time) = self.busy_until() {
            tokio::select! {
                () = self.expected.wait() => return,
                () = sleep_until(time) => {}
            }
        }
    }

    fn busy_until(&self) -> Option<Instant> {
        Some(*self.quiet_from.lock()).filter(|time| *time > Instant::now())
    }
}
