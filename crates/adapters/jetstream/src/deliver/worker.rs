//! One lane's or subscription's use of a consumer in the log.

use std::time::Duration;

use sinew_wire::stream::{ConsumerRef, Counts, JETSTREAM_WORKERS, Operation, Pull, Rejection, Verdict};
use tokio_util::sync::CancellationToken;

use crate::format::message::Stored;
use crate::log::{Log, for_nats};

/// The most ranges in one acknowledgement.
const MAX_RANGES: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) consumer: ConsumerRef,
    id: u64,
    pulls: u64,
    /// The consumer's deliveries that the log has not counted.
    pub(crate) earlier: u64,
}

impl Worker {
    pub(crate) fn new(consumer: ConsumerRef, earlier: u64) -> Self {
        Self { consumer, id: rand::random_range(JETSTREAM_WORKERS..u64::MAX), pulls: 0, earlier }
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

    /// Acknowledges messages in the background, for a client that does not. If this fails, their timeout does it.
    pub(crate) fn finish(&self, log: &Log, sent: &[Stored]) {
        let runs = sent.chunk_by(|one, next| one.seq + 1 == next.seq);
        let ranges: Vec<_> = runs.filter_map(|run| Some((run.first()?.seq, run.last()?.seq))).collect();

        for ranges in ranges.chunks(MAX_RANGES).map(<[_]>::to_vec) {
            let done =
                Operation::Ack { consumer: self.consumer.clone(), worker: self.id, verdict: Verdict::Done, ranges };
            let store = log.store.clone();
            tokio::spawn(async move { store.execute(done).await });
        }
    }

    /// If this fails, the messages are delivered again when they time out.
    pub(crate) async fn give_back(&self, log: &Log, seqs: Vec<u64>) {
        let _timed_out =
            log.store.execute(Operation::Return { consumer: self.consumer.clone(), worker: self.id, seqs }).await;
    }
}
