//! The workers of one connection, whose messages go to others when it ends.

use sinew_wire::stream::{ConsumerRef, Operation, Pull, Request, Verdict};

use crate::host::HashMap;

/// The messages of further workers time out instead.
const MAX_WORKERS: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Workers {
    known: HashMap<u64, ConsumerRef>,
    /// The highest number of a write on this connection.
    last_write: u64,
}

impl Workers {
    /// Call it for each request that is allowed.
    pub(super) fn note(&mut self, request: &Request) {
        self.last_write = self.last_write.max(match request {
            Request::Write(sequence, _) => sequence.number,
            Request::Series(series) => series.first.number + series.writes.len().saturating_sub(1) as u64,
            _ => 0,
        });

        // A worker that has brought its jobs from another connection may be too busy to pull.
        if let Request::Pull(Pull { consumer, worker, .. })
        | Request::Write(_, Operation::Renew { consumer, worker, .. })
        | Request::Write(_, Operation::Ack { consumer, worker, verdict: Verdict::Progress, .. }) = request
            && self.known.len() < MAX_WORKERS
        {
            self.known.entry(*worker).or_insert_with(|| consumer.clone());
        }
    }

    pub(super) fn remove(&mut self, worker: &u64) {
        self.known.remove(worker);
    }

    /// Lets them keep their messages.
    pub(super) fn clear(&mut self) {
        self.known.clear();
    }

    /// The operations that end them. A client that has not `closed` may be at another node by now.
    pub(super) fn endings(self, instance: u64, closed: bool) -> impl Iterator<Item = Operation> {
        let last_write = self.last_write;
        self.known.into_iter().map(move |(worker, consumer)| match last_write {
            1.. if !closed => Operation::Disconnect { consumer, worker, instance, last_write },
            _ => Operation::Release { consumer, worker, failed: !closed },
        })
    }
}
