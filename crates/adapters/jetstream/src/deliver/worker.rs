//! One connection's use of a consumer in the log.

use std::time::Duration;

use sinew_wire::stream::{ConsumerRef, Counts, Operation, Pull, Rejection};
use tokio_util::sync::CancellationToken;

use crate::format::message::Stored;
use crate::log::{Log, for_nats};

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) consumer: ConsumerRef,
    id: u64,
    pulls: u64,
}

impl Worker {
    pub(crate) fn new(consumer: ConsumerRef) -> Self {
        Self { consumer, id: rand::random(), pulls: 0 }
    }

    /// Leases messages. To stop waiting, cancel `stop` and go on polling: messages of a dropped pull would time out.
    pub(crate) async fn take(
        &mut self,
        log: &Log,
        max: u32,
        wait: Duration,
        stop: &CancellationToken,
    ) -> Result<(Vec<Stored>, Counts), Rejection> {
        self.pulls += 1;
        let pull = Pull { consumer: self.consumer.clone(), worker: self.id, number: self.pulls, max };
        let found = log.store.take(&pull, wait, stop).await?;
        Ok((for_nats(found.messages).collect(), found.counts))
    }

    /// If this fails, the messages are delivered again when they time out.
    pub(crate) async fn give_back(&self, log: &Log, seqs: Vec<u64>) {
        let _timed_out =
            log.store.execute(Operation::Return { consumer: self.consumer.clone(), worker: self.id, seqs }).await;
    }
}
