//! Makes a new node known to its whole realm as soon as something depends on that.
//!
//! Until then, a large realm may spread the news of the node slowly, together with that of other joins.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// While further nodes keep joining, a settle never completes. NATS clients give up on a node after 2 s.
pub const SETTLE_TIME: Duration = Duration::from_millis(1_500);

/// Whether the news of this node is wanted, and whether it has spread.
#[derive(Debug, Default)]
pub struct Arrival {
    wanted: CancellationToken,
    known: CancellationToken,
}

impl Arrival {
    /// Lets the news of this node travel at full speed.
    pub fn hurry(&self) {
        self.wanted.cancel();
    }

    /// Also waits until the members that have held that news back have it. Cancel safe.
    pub async fn make_known(&self) {
        if !self.known.is_cancelled() {
            self.hurry();
            let _busy = timeout(SETTLE_TIME, self.known.cancelled()).await;
        }
    }

    /// Whether [`Self::make_known`] would return at once.
    pub fn is_known(&self) -> bool {
        self.known.is_cancelled()
    }

    /// Awaits `spreading` once the news is wanted. The node counts as known when this ends or is dropped.
    pub async fn when_wanted(&self, spreading: impl Future<Output = ()>) {
        let _known = self.known.clone().drop_guard();
        self.wanted.cancelled().await;
        spreading.await;
    }
}
