//! One connection's use of a consumer in the log.

use std::pin::pin;
use std::time::Duration;

use sinew_wire::stream::{ConsumerRef, Counts, Operation, Pull, Rejection};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::format::message::Stored;
use crate::log::{Log, PAUSE, may_pass, messages_of};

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
        let (pull, until) =
            (Pull { consumer: self.consumer.clone(), worker: self.id, number: self.pulls, max }, Instant::now() + wait);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let mut taking = pin!(log.caller.take(pull.clone(), left.as_micros().div_ceil(1_000) as u32));
            let answer = tokio::select! {
                biased;
                answer = &mut taking => answer,
                () = stop.cancelled() => tokio::join!(taking, log.caller.take(Pull { max: 0, ..pull.clone() }, 0)).0,
            };
            if !may_pass(&answer) {
                return messages_of(answer?).map(|(messages, _, counts)| (messages, counts));
            } else if stop.run_until_cancelled(sleep(PAUSE)).await.is_none() {
                return Ok(Default::default());
            }
        }
    }

    /// If this fails, the messages are delivered again when they time out.
    pub(crate) async fn give_back(&self, log: &Log, seqs: Vec<u64>) {
        let _timed_out =
            log.execute(Operation::Return { consumer: self.consumer.clone(), worker: self.id, seqs }).await;
    }
}
