use std::sync::Arc;

use hashbrown::HashMap;
use sinew_wire::PublishResult;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The result of a run, and how many unreachable nodes had a subscriber for it.
pub(crate) type Answer = (PublishResult, u32);

/// Published runs that await their result.
#[derive(Debug)]
pub(crate) struct PendingResults {
    /// Keyed by first sequence number. The permit is held even if the publisher cancels, because the run stays open at
    /// the node.
    pub(crate) open: HashMap<u64, OpenRun>,
    /// The limit on open runs.
    max: usize,
    /// One permit per open run. Closed and replaced when the limit changes.
    pub(crate) permits: Arc<Semaphore>,
    /// The node drains, so new runs and calls wait for the next link.
    pub(crate) is_draining: bool,
}

#[derive(Debug)]
pub(crate) struct OpenRun {
    pub(crate) answer: oneshot::Sender<Answer>,
    pub(crate) permit: OwnedSemaphorePermit,
    pub(crate) unreachable: u32,
}

impl PendingResults {
    pub(crate) fn new(max: usize) -> Self {
        Self { open: HashMap::new(), max, permits: Arc::new(Semaphore::new(max)), is_draining: false }
    }

    /// Applies the limit of a new link.
    pub(crate) fn begin_link(&mut self, max: usize) {
        if max != self.max {
            self.permits.close();
            *self = Self::new(max);
        }
    }

    pub(crate) fn expect(&mut self, first_seq: u64, permit: OwnedSemaphorePermit) -> oneshot::Receiver<Answer> {
        let (answer, result) = oneshot::channel();
        self.open.insert(first_seq, OpenRun { answer, permit, unreachable: 0 });
        result
    }
}

impl Default for PendingResults {
    fn default() -> Self {
        Self::new(0)
    }
}
