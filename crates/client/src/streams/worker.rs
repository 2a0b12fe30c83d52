//! Receives and acknowledges the messages of a consumer.

use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::{FutureExt, Stream};
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_wire::stream::{
    ConsumerConfig, ConsumerRef, JobInfo, JobPage, JobQuery, JobState, Operation, OrderBy, Rejection, Request,
    Response, Start, Verdict, bounded_error,
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::error::{StreamError, Ticket};
use super::lease::{Lease, Pulling};
use super::message::StoredMessage;
use super::publish::long_millis;
use super::receipt::{Confirmation, Receipt};
use super::writes::Pace;
use crate::client::Client;

/// A worker fetches about as many messages as it processes in this time. More would wait in its buffer, while
/// other workers are idle.
const PREFETCH_TIME: Duration = Duration::from_millis(50);

/// So many sequence numbers fit into the request that returns them.
const MAX_PREFETCH: u32 = 4_096;

/// The pause between the pulls of a runner that has lost its permission.
const DENIED_PAUSE: Duration = Duration::from_secs(3);

/// Names a consumer, with settings for it. Created by [`Stream::consumer`](crate::streams::Stream::consumer).
///
/// ```no_run
/// # use sinew_client::{Client, streams::{OrderBy, Start, StreamError}};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let billing = client.stream("orders").consumer("billing");
/// let mut worker = billing.start(Start::New).order_by(OrderBy::Topic).messages().await?;
/// while let Some(order) = worker.next().await {
///     println!("billing order {}", order.seq());
///     order.ack();
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until `messages` is called"]
#[derive(Clone)]
pub struct Consumer {
    pub(super) client: Client,
    stream: String,
    name: String,
    filter: Vec<String>,
    start: Start,
    ack_wait: Option<Duration>,
    max_deliveries: Option<u32>,
    order: Option<OrderBy>,
    prefetch: u32,
}

impl Consumer {
    pub(super) const fn new(client: Client, stream: String, name: String, filter: Vec<String>) -> Self {
        Self {
            client,
            stream,
            name,
            filter,
            start: Start::First,
            ack_wait: None,
            max_deliveries: None,
            order: None,
            prefetch: 500,
        }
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

    /// Has at most one message per key in progress, oldest first. Applies to all workers, of any protocol.
    ///
    /// A failing message holds up its key until it is done or dead. Once set, the order can change only while no message
    /// is begun or blocked.
    pub fn order_by(self, key: OrderBy) -> Self {
        Self { order: Some(key), ..self }
    }

    /// The most messages that this worker fetches at once. Default 500. It starts with one, and fetches more only while
    /// it processes them quickly. Those that it has not handed out after 250 ms go back, and use no delivery.
    /// Messages on their last delivery are fetched one by one.
    pub fn prefetch(self, messages: u32) -> Self {
        Self { prefetch: messages.clamp(1, MAX_PREFETCH), ..self }
    }

    /// Starts a worker. Creates the consumer if it does not exist.
    ///
    /// # Errors
    /// The stream does not exist, the consumer has another filter, or the client may not subscribe to all its topics.
    /// Or its order cannot change now.
    pub async fn messages(self) -> Result<Worker, StreamError> {
        if self.start == Start::Last {
            return Err(Rejection::consumer_from_last().into());
        }
        let Resolved { consumer, filtered, max_deliveries: stored_max } = self.resolve().await?;
        let Self { start, ack_wait, max_deliveries, .. } = self;
        let create = Operation::Consume { consumer: consumer.clone(), filtered, start, ack_wait, max_deliveries };
        self.client.shared().execute(create).await?;
        if let Some(order) = self.order.clone() {
            self.client.shared().execute(Operation::Order(consumer.clone(), order)).await?;
        }

        Ok(Worker {
            lease: Lease::new(&self.client, consumer),
            consumer: Self { filter: Vec::new(), ..self },
            pulls: 0,
            max_deliveries: max_deliveries.unwrap_or(stored_max),
            single_pulls: 0,
            request: None,
            resolving: None,
            returned: None,
            page_at: clock::now(),
            handed_out: 0,
            lateness: Duration::ZERO,
            ack_wait: Duration::ZERO,
            is_suspect: false,
            outlasts_denials: false,
            is_denied: false,
            pause: None,
            ended: None,
        })
    }

    /// Lists up to `limit` unfinished messages, oldest first: all, or those in one state. Cancel safe.
    ///
    /// # Errors
    /// The consumer does not exist, or the client may not use it.
    pub async fn jobs(&self, state: Option<JobState>, limit: usize) -> Result<Vec<JobInfo>, StreamError> {
        Ok(self.list(state, limit).await?.jobs)
    }

    /// The stored setting of [`Consumer::order_by`].
    ///
    /// # Errors
    /// Those of [`Consumer::jobs`].
    pub async fn order(&self) -> Result<OrderBy, StreamError> {
        Ok(self.list(Some(JobState::Running), 0).await?.order)
    }

    async fn list(&self, state: Option<JobState>, limit: usize) -> Result<JobPage, StreamError> {
        let mut query = JobQuery { consumer: self.resolve().await?.consumer, state, from: 0, max: 0 };
        let mut jobs = Vec::new();
        loop {
            query.max = u32::try_from(limit - jobs.len()).unwrap_or(u32::MAX);
            let (Response::Jobs(mut page), _) = self.client.shared().ask(&Request::Jobs(query.clone())).await? else {
                return Err(StreamError::Protocol);
            };

            jobs.append(&mut page.jobs);
            match page.next {
                Some(next) if jobs.len() < limit => query.from = next,
                _ => return Ok(JobPage { jobs, ..page }),
            }
        }
    }

    async fn resolve(&self) -> Result<Resolved, StreamError> {
        let (response, _) = self.client.shared().ask(&Request::one_consumer(&self.stream, &self.name)).await?;
        let Response::Consumers(stream, consumers, _) = response else { return Err(StreamError::Protocol) };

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

/// A [`Stream`] with a share of a consumer's messages, each at least once. Dropping it returns the unread ones.
///
/// ```no_run
/// # use sinew_client::streams::{Queue, StreamError};
/// # async fn example(mail: Queue) -> Result<(), StreamError> {
/// let mut worker = mail.messages().await?;
/// while let Some(job) = worker.next().await {
///     println!("{:?}", job.payload());
///     job.ack();
/// }
///
/// if let Some(reason) = worker.end_reason() {
///     eprintln!("the worker has ended: {reason}");
/// }
/// # Ok(())
/// # }
/// ```
pub struct Worker {
    pub(super) consumer: Consumer,
    request: Option<Pulling>,
    /// Reads the consumer again, after topics were added to its stream.
    resolving: Option<AbortOnDropHandle<Result<Resolved, StreamError>>>,
    lease: Arc<Lease>,
    pulls: u64,
    /// The consumer's setting when this worker started.
    max_deliveries: u32,
    /// How many of the next pulls ask for one message, because last deliveries are due.
    single_pulls: usize,
    /// The next pull must not overtake the messages that have gone back.
    returned: Option<Receipt>,
    /// When the last page was noticed, and how many of its messages the application has got.
    page_at: Instant,
    handed_out: u32,
    /// How long that page went unnoticed.
    lateness: Duration,
    ack_wait: Duration,
    /// See [`Delivery::is_suspect`]. It is about the next message.
    is_suspect: bool,
    /// Whether it waits for a lost permission, as a service does, because the operator may undo the change.
    pub(super) outlasts_denials: bool,
    is_denied: bool,
    /// Ends when it is time to ask for that permission again.
    pause: Option<AbortOnDropHandle<()>>,
    ended: Option<StreamError>,
}

impl Worker {
    /// Returns the next message. Waits while there is none, the log is unavailable, or this worker holds 1,000. Returns
    /// `None` if the worker cannot continue: see [`Worker::end_reason`]. Cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        while self.ended.is_none() {
            if self.request.is_none()
                && let Some(message) = self.lease.pop()
            {
                self.handed_out += 1;
                return Some(Delivery {
                    message,
                    lease: Arc::clone(&self.lease),
                    ack_wait: self.ack_wait,
                    is_suspect: std::mem::take(&mut self.is_suspect),
                    renewal: Mutex::default(),
                    settled: false,
                });
            }
            match self.pull().await {
                Err(StreamError::Rejected(Rejection::Denied(reason)))
                    if self.outlasts_denials && self.client().shut_out().is_none() =>
                {
                    if !std::mem::replace(&mut self.is_denied, true) {
                        tracing::warn!("the worker of {} waits for its permission: {reason}", self.consumer.stream);
                    }
                    self.pause = Some(self.client().shared().clock.spawn(async { sleep(DENIED_PAUSE).await }));
                }
                pulled => self.ended = pulled.err(),
            }

            // Programs match `Closed`, which has no room for a reason.
            if self.ended.is_some()
                && let Some(reason) = self.client().shut_out()
            {
                self.ended = Some(StreamError::Closed);
                tracing::warn!("a worker has ended, because its client was shut out: {reason}");
            }
        }
        None
    }

    /// Why the worker has ended: its consumer or stream was removed, or the client lost its permission or was closed.
    /// A revoked client is closed, and [`Client::last_denial`] then says so.
    pub fn end_reason(&self) -> Option<StreamError> {
        self.ended.clone()
    }

    /// The client that it works for.
    #[doc(hidden)]
    pub fn client(&self) -> &Client {
        &self.consumer.client
    }

    async fn pull(&mut self) -> Result<(), StreamError> {
        if let Some(pause) = &mut self.pause {
            let _the_pull_notices_a_shutdown = pause.await;
            self.pause = None;
        }
        if let Some(resolving) = &mut self.resolving {
            let resolved = resolving.await.unwrap_or(Err(StreamError::Closed));
            self.resolving = None;
            self.lease = Lease::new(&self.consumer.client, resolved?.consumer);
        }

        let request = match self.request.take() {
            Some(request) => request,
            None => self.start_pull().await,
        };
        let answer = self.request.insert(request).await.unwrap_or(Err(StreamError::Closed));
        self.request = None;
        if let Err(StreamError::Rejected(Rejection::Conflict(_))) = answer {
            // Topics were added to the stream, and the permissions have to be checked for them.
            let consumer = self.consumer.clone();
            self.resolving = Some(self.client().shared().clock.spawn(async move { consumer.resolve().await }));
            return Ok(());
        }

        let arrival = answer?;
        self.is_denied = false;
        self.page_at = clock::now();
        self.handed_out = 0;
        self.lateness = clock::since(arrival.at);
        self.ack_wait = arrival.ack_wait;
        self.is_suspect = arrival.is_suspect;

        // A crash fails all that a worker holds, so a message must not wait here on its last delivery. The log sees to
        // that, unless JetStream has created the consumer.
        if arrival.most_deliveries_waiting >= self.max_deliveries {
            self.single_pulls = arrival.messages;
            self.lease.give_back();
        }
        Ok(())
    }

    async fn start_pull(&mut self) -> Pulling {
        self.returned = self.returned.take().or_else(|| self.lease.take_returned());
        if let Some(returned) = &mut self.returned {
            let _only_the_order_matters = returned.await;
        }
        self.returned = None;

        let growth = PREFETCH_TIME.div_duration_f64(clock::since(self.page_at)).min(4.0);
        let is_single = self.max_deliveries == 1 || self.single_pulls > 0;
        let limit = if is_single { 1 } else { self.consumer.prefetch };
        let max = ((f64::from(self.handed_out) * growth) as u32).clamp(1, limit);

        self.single_pulls = self.single_pulls.saturating_sub(1);
        self.pulls += 1;
        self.lease.pull(self.pulls, max, self.lateness)
    }
}

impl Stream for Worker {
    type Item = Delivery;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        // `next` waits only for futures that the worker stores, so a new future goes on where the last one has stopped.
        pin!(Self::next(self.get_mut())).poll(cx)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Otherwise the lease ends now, which returns them too.
        if Arc::strong_count(&self.lease) > 1 {
            self.lease.give_back();
        }
    }
}

/// A message that a worker has to acknowledge. Dropping it counts as a failed delivery, so the message comes again.
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::streams::{Delivery, StreamError};
/// # async fn example(job: Delivery) -> Result<(), StreamError> {
/// match tokio::fs::write(format!("job-{}", job.seq()), job.payload()).await {
///     Ok(()) => job.ack().await?,
///     Err(error) => job.fail(&error.to_string(), Some(Duration::from_secs(10))).await?,
/// }
/// # Ok(())
/// # }
/// ```
pub struct Delivery {
    message: StoredMessage,
    pub(super) lease: Arc<Lease>,
    pub(super) ack_wait: Duration,
    /// This is the last attempt, and an earlier one has ended without an answer.
    pub(super) is_suspect: bool,
    /// The last write of [`Delivery::progress`].
    renewal: Mutex<Option<Ticket>>,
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

    /// Reports a failure with its reason, and has the message delivered again after `delay` or the consumer's backoff.
    ///
    /// [`Consumer::jobs`] and the dead letter show the first 1,024 bytes of the reason.
    pub fn fail(self, reason: &str, delay: Option<Duration>) -> Confirmation {
        self.explain(Verdict::Retry(delay.map(long_millis)), reason)
    }

    /// Makes the message a dead letter now, with a reason as for [`Delivery::fail`].
    pub fn reject(self, reason: &str) -> Confirmation {
        self.explain(Verdict::Dead, reason)
    }

    /// Gives back a message that was not begun. This delivery does not count.
    pub fn release(mut self) -> Confirmation {
        self.settled = true;
        Confirmation(self.lease.write(Operation::Undo {
            consumer: self.lease.consumer.clone(),
            worker: self.lease.worker,
            seq: self.seq(),
            attempt: self.deliveries(),
        }))
    }

    /// Restarts the message's timeout. The result is [`Rejection::Lost`] if the message was delivered again, cancelled,
    /// finished or given up.
    pub fn progress(&self) -> Confirmation {
        // Calls in a loop share a write.
        let mut last = self.renewal.lock();
        last.take_if(|ticket| ticket.clone().now_or_never().is_some());
        let write = || self.lease.write(self.lease.renewal(vec![(self.seq(), self.deliveries())])).ticket;
        Confirmation(Receipt { ticket: last.get_or_insert_with(write).clone(), position: 0 })
    }

    /// Like [`Delivery::progress`], and returns the time that is left. Cancel safe.
    ///
    /// # Errors
    /// [`Rejection::Lost`], or the store is unavailable.
    pub fn renew(&self) -> impl Future<Output = Result<Duration, StreamError>> + use<> {
        let ack_wait = self.ack_wait;
        let renewal = self.lease.renew(vec![(self.seq(), self.deliveries())]);
        async move {
            let renewed = renewal.await?;
            if renewed.lost.is_empty() { Ok(renewed.left.unwrap_or(ack_wait)) } else { Err(Rejection::Lost.into()) }
        }
    }

    /// Like [`Delivery::ack`], but shares a write with the next ones while the worker has unread messages. A write costs
    /// more than a short job.
    pub(super) fn ack_with_next(mut self) -> Confirmation {
        self.settled = true;
        self.report_at(if self.lease.has_unread() { Pace::WhenIdle } else { Pace::Now }, Verdict::Done)
    }

    /// Drops it without a verdict.
    pub(super) fn forget(mut self) {
        self.settled = true;
    }

    fn explain(mut self, verdict: Verdict, reason: &str) -> Confirmation {
        self.settled = true;
        let consumer = self.lease.consumer.clone();
        let error = bounded_error(reason).to_owned();
        Confirmation(self.lease.write(Operation::Report {
            consumer,
            worker: self.lease.worker,
            attempt: self.deliveries(),
            ranges: vec![(self.seq(), self.seq())],
            verdict,
            error,
        }))
    }

    fn settle(mut self, verdict: Verdict) -> Confirmation {
        self.settled = true;
        self.report(verdict)
    }

    fn report(&self, verdict: Verdict) -> Confirmation {
        self.report_at(Pace::Now, verdict)
    }

    fn report_at(&self, pace: Pace, verdict: Verdict) -> Confirmation {
        let Lease { client, consumer, worker, .. } = &*self.lease;
        let shared = client.shared();
        Confirmation(shared.with(|state| {
            shared.write(state, |writes| writes.ack(consumer, *worker, verdict, (self.seq(), self.deliveries()), pace))
        }))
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
