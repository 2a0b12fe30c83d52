//! Receives and acknowledges the messages of a consumer.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::stream::{ConsumerConfig, ConsumerRef, Operation, Pull, Rejection, Request, Start, Verdict};
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::message::{StoredMessage, Unread};
use super::publish::long_millis;
use super::receipt::Confirmation;
use super::requests::Answer;
use crate::client::Client;

/// A worker fetches about as many messages as it processes in this time. More could time out in its buffer, while
/// other workers are idle.
const PREFETCH_TIME: Duration = Duration::from_millis(50);

/// Names a consumer, with settings for it. Created by [`Stream::consumer`](crate::streams::Stream::consumer).
#[must_use = "does nothing until `messages` is called"]
#[derive(Clone)]
pub struct Consumer {
    client: Client,
    stream: String,
    name: String,
    filter: Vec<String>,
    start: Start,
    ack_wait: Option<Duration>,
    max_deliveries: Option<u32>,
    prefetch: u32,
}

impl Consumer {
    pub(super) const fn new(client: Client, stream: String, name: String, filter: Vec<String>) -> Self {
        Self { client, stream, name, filter, start: Start::First, ack_wait: None, max_deliveries: None, prefetch: 500 }
    }

    /// Where the consumer starts if it is new. Default [`Start::First`].
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// How long a worker may hold a message before it is delivered again. Applies to all workers. Default 30 s.
    pub fn ack_wait(self, wait: Duration) -> Self {
        Self { ack_wait: Some(wait), ..self }
    }

    /// After this many failed deliveries a message becomes a dead letter. Applies to all workers. Default 20.
    ///
    /// Lowering it for an existing consumer of a stream needs the permission `manage`.
    pub fn max_deliveries(self, deliveries: u32) -> Self {
        Self { max_deliveries: Some(deliveries), ..self }
    }

    /// The most messages that this worker fetches at once. Default 500. It starts with one, and fetches more only while
    /// it processes them quickly. Messages on their last delivery are fetched one by one.
    pub fn prefetch(self, messages: u32) -> Self {
        Self { prefetch: messages.max(1), ..self }
    }

    /// Starts a worker. Creates the consumer if it does not exist.
    ///
    /// # Errors
    /// The stream does not exist, the consumer has another filter, or the client may not subscribe to all its topics.
    pub async fn messages(self) -> Result<Worker, StreamError> {
        if self.start == Start::Last {
            return Err(Rejection::consumer_from_last().into());
        }
        let Resolved { consumer, filtered, max_deliveries: stored_max } = self.resolve().await?;
        let Self { start, ack_wait, max_deliveries, .. } = self;
        let create = Operation::Consume { consumer: consumer.clone(), filtered, start, ack_wait, max_deliveries };
        self.client.shared().execute(create).await?;
        Ok(Worker {
            lease: Lease::new(&self.client, consumer),
            consumer: Self { filter: Vec::new(), ..self },
            pulls: 0,
            max_deliveries: max_deliveries.unwrap_or(stored_max),
            single_pulls: 0,
            request: None,
            unread: Unread::default(),
            last_page: (Instant::now(), 0),
            ack_wait: Duration::ZERO,
            ended: None,
        })
    }

    async fn resolve(&self) -> Result<Resolved, StreamError> {
        let (stream, consumers) = self.client.list_consumers(&self.stream).await?;
        let existing = consumers.into_iter().find(|consumer| consumer.config.name == self.name);
        let max_deliveries = existing.as_ref().map_or_else(
            || ConsumerConfig::new(self.name.as_str()).max_deliveries,
            |consumer| consumer.config.max_deliveries,
        );
        let filter = existing.map_or_else(|| self.filter.clone(), |consumer| consumer.config.filter);
        let filtered = !filter.is_empty();
        let topics = if filtered { filter } else { stream.config.topics };
        let same =
            self.filter.iter().all(|one| topics.contains(one)) && topics.iter().all(|one| self.filter.contains(one));
        if !self.filter.is_empty() && !same {
            return Err(Rejection::other_filter(&self.name, &topics).into());
        }
        let consumer =
            ConsumerRef { stream: self.stream.clone(), stream_id: stream.id, name: self.name.clone(), topics };
        Ok(Resolved { consumer, filtered, max_deliveries })
    }
}

/// A consumer as the log has it, or will create it.
struct Resolved {
    consumer: ConsumerRef,
    /// Whether its topics are a filter.
    filtered: bool,
    max_deliveries: u32,
}

/// A worker's identity. Its deliveries share it, so it ends only after the last of them.
struct Lease {
    client: Client,
    consumer: ConsumerRef,
    worker: u64,
}

impl Lease {
    fn new(client: &Client, consumer: ConsumerRef) -> Arc<Self> {
        client.shared().state.lock().streams.workers += 1;
        Arc::new(Self { client: client.clone(), consumer, worker: rand::random() })
    }
}

impl Drop for Lease {
    /// Returns the messages that the application never saw.
    fn drop(&mut self) {
        let release = Operation::Release { consumer: self.consumer.clone(), worker: self.worker, failed: false };
        let shared = self.client.shared();
        shared.state.lock().streams.workers -= 1;
        drop(shared.with(|state| shared.write(state, |writes| writes.push(release, None, false, Instant::now()))));
    }
}

/// Receives a share of a consumer's messages, each at least once. Dropping it returns the unread ones.
pub struct Worker {
    consumer: Consumer,
    request: Option<AbortOnDropHandle<Answer>>,
    lease: Arc<Lease>,
    pulls: u64,
    /// The consumer's setting when this worker started.
    max_deliveries: u32,
    /// How many of the next pulls ask for one message, because last deliveries are due.
    single_pulls: usize,
    unread: Unread,
    /// When the last page arrived, and its number of messages.
    last_page: (Instant, usize),
    ack_wait: Duration,
    ended: Option<StreamError>,
}

impl Worker {
    /// Returns the next message. Waits while there is none, the log is unavailable, or this worker holds 1,000. Returns
    /// `None` if the worker cannot continue: see [`Worker::end_reason`]. Cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        while self.ended.is_none() {
            if let Some(message) = self.unread.pop() {
                return Some(Delivery {
                    message,
                    lease: Arc::clone(&self.lease),
                    ack_wait: self.ack_wait,
                    settled: false,
                });
            }
            self.ended = self.pull().await.err();
        }
        None
    }

    /// Why the worker has ended: its consumer or stream was removed, or the client lost its permission or was closed.
    pub fn end_reason(&self) -> Option<StreamError> {
        self.ended.clone()
    }

    async fn pull(&mut self) -> Result<(), StreamError> {
        let request = self.request.get_or_insert_with(|| {
            let (arrived, messages) = self.last_page;
            let growth = PREFETCH_TIME.div_duration_f64(arrived.elapsed()).min(4.0);
            let is_single = self.max_deliveries == 1 || self.single_pulls > 0;
            let limit = if is_single { 1 } else { self.consumer.prefetch };
            let max = ((messages as f64 * growth) as u32).clamp(1, limit);
            self.single_pulls = self.single_pulls.saturating_sub(1);
            self.pulls += 1;
            let pull =
                Pull { consumer: self.lease.consumer.clone(), worker: self.lease.worker, number: self.pulls, max };
            self.lease.client.shared().poll(Request::Pull(pull), false)
        });
        let answer = request.await.unwrap_or(Err(StreamError::Closed));
        self.request = None;
        if let Err(StreamError::Rejected(Rejection::Conflict(_))) = answer {
            // Topics were added to the stream, and the permissions have to be checked for them.
            self.lease = Lease::new(&self.consumer.client, self.consumer.resolve().await?.consumer);
            return Ok(());
        }
        let (unread, page) = Unread::decode(answer?)?;

        // A crash fails all that a worker holds, so a message must not wait here on its last delivery.
        if unread.most_deliveries_waiting() >= self.max_deliveries {
            self.single_pulls = unread.len();
            // Ending the lease returns the page at no cost. It cannot end while the application holds a delivery.
            if Arc::strong_count(&self.lease) == 1 {
                self.lease = Lease::new(&self.consumer.client, self.lease.consumer.clone());
                return Ok(());
            }
        }

        self.last_page = (Instant::now(), unread.len());
        (self.unread, self.ack_wait) = (unread, Duration::from_millis(page.ack_wait_ms));
        Ok(())
    }
}

/// A message that a worker has to acknowledge. Dropping it counts as a failed delivery, so the message comes again.
pub struct Delivery {
    message: StoredMessage,
    lease: Arc<Lease>,
    ack_wait: Duration,
    settled: bool,
}

impl Delivery {
    /// How often the message was delivered, including this time.
    pub fn deliveries(&self) -> u32 {
        self.message.run.deliveries
    }

    /// The consumer's timeout. Call [`Delivery::progress`] more often than this during a longer job.
    pub const fn ack_wait(&self) -> Duration {
        self.ack_wait
    }

    /// Reports that the message was processed. [`Client::close`] waits until that is stored.
    pub fn ack(self) -> Confirmation {
        self.settle(Verdict::Done)
    }

    /// Reports a failure, and has the message delivered again after `delay`.
    pub fn nak(self, delay: Duration) -> Confirmation {
        self.settle(Verdict::Retry(Some(long_millis(delay))))
    }

    /// Makes the message a dead letter now.
    pub fn term(self) -> Confirmation {
        self.settle(Verdict::Dead)
    }

    /// Restarts the message's timeout.
    pub fn progress(&self) -> Confirmation {
        self.report(Verdict::Progress)
    }

    fn settle(mut self, verdict: Verdict) -> Confirmation {
        self.settled = true;
        self.report(verdict)
    }

    fn report(&self, verdict: Verdict) -> Confirmation {
        let Lease { client, consumer, worker } = &*self.lease;
        let shared = client.shared();
        Confirmation(
            shared.with(|state| shared.write(state, |writes| writes.ack(consumer, *worker, verdict, self.seq()))),
        )
    }
}

impl Deref for Delivery {
    type Target = StoredMessage;

    fn deref(&self) -> &StoredMessage {
        &self.message
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if !self.settled {
            self.report(Verdict::Retry(None));
        }
    }
}

debug_fields!(Consumer, stream, name);
debug_fields!(Worker, consumer);
debug_fields!(Delivery, topic(), seq(), deliveries());
