//! Waits until the records of this node's sessions can outlive the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sinew_observe::Counter;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::claims::Claims;
use super::records::{Place, Records};

/// A failing disk or node delays a client's messages at most this long.
const PATIENCE: Duration = Duration::from_secs(2);

/// Sessions that wait at the same time share one round.
#[derive(Debug)]
pub(super) struct SaveBarrier {
    records: Arc<Records>,
    claims: Arc<Claims>,
    /// Counts the rounds that have run out of patience.
    pub(super) timeouts: Counter,
    begun: AtomicU64,
    /// The number of the last round that has ended. It is locked during a round.
    ended: Mutex<u64>,
}

impl SaveBarrier {
    pub(super) fn new(records: &Arc<Records>, claims: &Arc<Claims>) -> Self {
        let (records, claims) = (Arc::clone(records), Arc::clone(claims));
        Self { records, claims, timeouts: Counter::default(), begun: AtomicU64::new(0), ended: Mutex::new(0) }
    }

    /// Waits until the disk and the backup node have all changes so far. Cancel safe.
    pub(super) async fn pass(&self) {
        let too_early = self.begun.load(Ordering::SeqCst);
        let mut ended = self.ended.lock().await;
        if *ended > too_early {
            return;
        }

        let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        if timeout(PATIENCE, self.save()).await != Ok(true) {
            self.timeouts.inc();
        }
        *ended = round;
    }

    async fn save(&self) -> bool {
        let synced = self.records.sync();

        // The backup node does not acknowledge changes, but the question follows them on the link.
        self.records.caught_up(Place::Backup).await;
        let is_answered = self.claims.flush(PATIENCE).await;

        synced.await;
        is_answered
    }
}
