//! Publishes that wait for a result from the node.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::entry::Entry;
use sinew_wire::publish::Flags;
use sinew_wire::{Control, Limit, MAX_RUN_BYTES, MAX_RUN_MESSAGES, PublishResult, RefusedRun};
use tokio::sync::oneshot;

use crate::clock::{deadline_in, millis};
use crate::error::messages::PublishError;
use crate::outgoing::RunOptions;
use crate::publisher::{Publication, Publisher, plain_entry};
use crate::results::{Answer, OpenRun};
use crate::state::{Shared, State};

/// How long after the deadline the result may arrive. The node starts the deadline when it reads the message, which may
/// be queued behind others.
const GRACE: Duration = Duration::from_secs(5);

/// The nonce of the ping with which a node announces its drain. Its goodbye waits a while for the answer.
pub(crate) const LAST_PING: u64 = u64::MAX;

/// The outcome of a publish, counted in deliveries: messages times subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Report {
    /// Number of the message, or of the first of the batch: [`Message::seq`](crate::Message::seq).
    pub seq: u64,
    /// Expected deliveries: one per message and matching subscriber.
    pub matched: u64,
    /// Deliveries that the subscriber confirmed. For [`Draft::report`](crate::Draft::report), deliveries that were
    /// queued.
    pub delivered: u64,
    /// Deliveries that failed, also because the subscriber's node cannot be reached.
    pub dropped: u64,
    /// Deliveries with an unknown outcome: the deadline passed, or the subscriber's link broke. The message may still
    /// arrive. A lost node that may have a subscriber counts as one, and so does a duplicate whose first attempt is not
    /// known to have succeeded.
    pub unknown: u64,
    /// Messages that were suppressed, because their id was seen before.
    pub duplicates: u32,
    /// The nodes that cannot be reached, and have a matching subscriber or may have one.
    pub unreachable: u32,
}

impl Report {
    /// Whether all expected deliveries succeeded. Also `true` if no subscriber matched, or if the message is a
    /// duplicate of one whose report was complete.
    pub const fn is_complete(&self) -> bool {
        self.delivered == self.matched
    }
}

impl From<PublishResult> for Report {
    fn from(result: PublishResult) -> Self {
        Self {
            seq: result.first_seq,
            matched: result.matched,
            delivered: result.delivered,
            dropped: result.dropped,
            unknown: result.unknown,
            duplicates: result.duplicates,
            unreachable: 0,
        }
    }
}

/// Publishes and waits for the result. Cancellation does not recall a message that is already queued.
pub(crate) async fn publish_reported(shared: &Shared, publication: &Publication<'_>) -> Result<Report, PublishError> {
    let result = shared.publish_for_result(publication).await?;
    outcome(result.await.ok())
}

/// Publishes at level acked and waits for the result.
pub(crate) async fn publish_acked(
    shared: &Shared,
    publication: &Publication<'_>,
    deadline: Duration,
) -> Result<Report, PublishError> {
    let flags = publication.options.flags.with(Flags::ACKED);
    let publication = &Publication {
        options: RunOptions { flags, deadline_ms: millis(deadline), ..publication.options },
        ..*publication
    };
    let sent = shared.clock.timeout_at(deadline_in(deadline), shared.publish_for_result(publication)).await;
    let result = sent.map_err(|_| PublishError::NotSent(deadline))??;
    let timeout = deadline.saturating_add(GRACE);
    match shared.clock.timeout_at(deadline_in(timeout), result).await {
        Ok(Ok((PublishResult { refusal: Some(RefusedRun::StoreUnavailable), .. }, _))) => {
            Err(PublishError::Unanswered(deadline))
        }
        Ok(Ok((PublishResult { refusal: Some(RefusedRun::StreamsUnknown), .. }, _))) => {
            Err(PublishError::StreamsUnknown(deadline))
        }
        Ok(result) => outcome(result.ok()),
        Err(_) => Err(PublishError::Unanswered(timeout)),
    }
}

fn outcome(result: Option<Answer>) -> Result<Report, PublishError> {
    let (result, unreachable) = result.ok_or(PublishError::Disconnected)?;
    match result.refusal {
        Some(refusal) => Err(PublishError::Refused(refusal)),
        None => Ok(Report { unreachable, ..result.into() }),
    }
}

impl Publisher {
    /// Publishes a message at level acked and waits until every subscriber has confirmed it. See
    /// [`Draft::acked`](crate::Draft::acked).
    ///
    /// Concurrent calls may publish in any order. If the order matters, await them one by one or use
    /// [`Publisher::publish_batch_acked`].
    ///
    /// # Errors
    /// As [`Draft::acked`](crate::Draft::acked).
    pub async fn publish_acked(
        &self,
        payload: impl AsRef<[u8]> + Send,
        deadline: Duration,
    ) -> Result<Report, PublishError> {
        let entry = plain_entry(payload.as_ref());
        let publication = self.publication(self.options, std::slice::from_ref(&entry));
        publish_acked(self.shared(), &publication, deadline).await
    }

    /// Publishes messages at level acked in one run, with one report for all of them.
    ///
    /// For high throughput use this, or await many [`Publisher::publish_acked`] concurrently. If the future is dropped,
    /// either all messages are published or none.
    ///
    /// # Errors
    /// As [`Draft::acked`](crate::Draft::acked); and [`PublishError::TooLarge`] for more than 65,536 messages, or 256
    /// KiB with 8 bytes added to each.
    pub async fn publish_batch_acked<P: AsRef<[u8]> + Sync>(
        &self,
        payloads: &[P],
        deadline: Duration,
    ) -> Result<Report, PublishError> {
        let too_large = |limit, actual, allowed| Err(PublishError::TooLarge { limit, actual, allowed });
        if payloads.is_empty() {
            return Ok(Report::default());
        }
        if payloads.len() > MAX_RUN_MESSAGES {
            return too_large(Limit::RunMessages, payloads.len(), MAX_RUN_MESSAGES);
        }
        let entries: Vec<_> = payloads.iter().map(|payload| plain_entry(payload.as_ref())).collect();
        let bytes = entries.iter().map(Entry::encoded_len).sum();
        // A single message is bounded only by the message size limit.
        if bytes > MAX_RUN_BYTES && entries.len() > 1 {
            return too_large(Limit::FrameBytes, bytes, MAX_RUN_BYTES);
        }
        let publication = self.publication(self.options, &entries);
        publish_acked(self.shared(), &publication, deadline).await
    }
}

impl Shared {
    /// Waits for a result permit and for room, then publishes. The receiver fails if the link is lost. Cancel safe.
    pub(crate) async fn publish_for_result(
        &self,
        publication: &Publication<'_>,
    ) -> Result<oneshot::Receiver<Answer>, PublishError> {
        debug_assert!(publication.options.wants_result());
        loop {
            let permits = self.state.lock().results.permits.clone();
            // The semaphore is closed and replaced when a new link has a different limit.
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { continue };
            let mut permit = Some(permit);
            let append = |state: &mut State| -> Result<_, PublishError> {
                // The limit has changed since: get a permit from the new semaphore.
                if !Arc::ptr_eq(&state.results.permits, &permits) {
                    return Ok(Some(None));
                }
                Ok(state.append(publication)?.map(|seq| permit.take().map(|permit| state.results.expect(seq, permit))))
            };
            if let Some(result) = self.publish_in_turn(publication.topic, append).await? {
                return Ok(result);
            }
        }
    }

    /// Passes a result to its publisher. Duplicate and unsolicited results are ignored.
    pub(crate) fn on_publish_result(&self, link: u64, result: PublishResult) {
        let mut state = self.state.lock();
        let Some(OpenRun { answer, permit, unreachable }) = state.results.open.remove(&result.first_seq) else {
            return;
        };
        let is_draining = state.results.is_draining;
        drop(state);

        drop(permit);
        let _cancelled = answer.send((result, unreachable));
        if is_draining {
            self.on_last_ping(link);
        }
    }

    pub(crate) fn on_unreachable(&self, first_seq: u64, nodes: u32) {
        if let Some(run) = self.state.lock().results.open.get_mut(&first_seq) {
            run.unreachable = nodes;
        }
    }

    /// Holds new runs and calls back, and lets the node say goodbye if no result is open.
    pub(crate) fn on_last_ping(&self, link: u64) {
        self.with(|state| {
            state.results.is_draining = true;
            if state.results.open.is_empty() && state.can_write(link) {
                // Behind the calls in the batch, so that the node refuses them before its goodbye.
                state.batch.control(&Control::Pong { nonce: LAST_PING });
            }
        });
    }
}
