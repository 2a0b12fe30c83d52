//! Keeps a worker's leases: through a long job, a reconnect and an outage.

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::clock;
use sinew_wire::stream::{Operation, Rejection, Response, Verdict};
use tokio::sync::oneshot;

use super::error::StreamError;
use super::lease::Lease;
use crate::clock::wait_for;
use crate::state::Shared;

#[derive(Debug, Default)]
pub(super) struct Renewed {
    /// The least time that a renewed delivery has left.
    pub(super) left: Option<Duration>,
    pub(super) lost: Vec<u64>,
}

impl Lease {
    pub(super) fn renewal(&self, deliveries: Vec<(u64, u32)>) -> Operation {
        Operation::Renew { consumer: self.consumer.clone(), worker: self.worker, deliveries }
    }

    /// Sends the renewal at once.
    pub(super) fn renew(
        &self,
        deliveries: Vec<(u64, u32)>,
    ) -> impl Future<Output = Result<Renewed, StreamError>> + use<> {
        let all = deliveries.iter().map(|(seq, _)| *seq).collect();
        let renewal = self.renewal(deliveries);
        let (sender, response) = oneshot::channel();
        let shared = self.client.shared();
        let receipt =
            shared.with(|state| shared.write(state, |writes| writes.push_asking(renewal, sender, clock::now())));

        async move {
            match receipt.await {
                Err(StreamError::Rejected(Rejection::Lost)) => return Ok(Renewed { left: None, lost: all }),
                result => result?,
            };
            Ok(match response.await {
                Ok(Response::Renewed { left_ms, lost }) => Renewed { left: Some(Duration::from_millis(left_ms)), lost },
                _ => Renewed::default(),
            })
        }
    }
}

impl Shared {
    /// Makes a new link that of the workers. After a write that the former node has not seen, it cannot release them.
    pub(crate) fn announce_workers(self: &Arc<Self>) {
        self.with(|state| {
            for (worker, consumer) in state.streams.workers.clone() {
                let nothing = Operation::Ack { consumer, worker, verdict: Verdict::Progress, ranges: Vec::new() };
                drop(self.write(state, |writes| writes.push(nothing, None, false, clock::now())));
            }
        });
    }

    /// After a failure a pull waits for the open writes, or it could bring back a job that has finished meanwhile.
    pub(super) async fn let_verdicts_pass(&self) {
        let signals = Arc::clone(&self.state.lock().streams.signals);

        // The first wait lasts as long as the outage, in which more jobs finish.
        for _ in 0..2 {
            let last = self.state.lock().streams.writes.last_number();
            let have_passed = || self.state.lock().streams.writes.oldest().is_none_or(|oldest| oldest > last);
            wait_for(&signals.ended, || have_passed().then_some(())).await;
        }
    }
}
