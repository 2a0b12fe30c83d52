//! Runs a handler for each job of a worker.

use std::any::Any;
use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::handler::{Attempt, JobError, Retry, TimeLimit};
use super::message::StoredMessage;
use super::worker::{Delivery, Worker};
use crate::clock::deadline_in;

/// Renewals in each `ack_wait`, because a job can have used three quarters of it when it arrives.
const RENEWALS: u32 = 6;

type Observer = Box<dyn FnMut(&Attempt, Option<&JobError>) + Send>;

/// Runs a handler for each job, and keeps the job from other workers for as long as that takes. Created by
/// [`Worker::runner`].
///
/// `Ok` finishes the job. An error or a panic is stored with it, and it is retried until the consumer's
/// `max_deliveries`. The runner waits through outages. Each handler is a tokio task, and must not block its thread.
#[must_use = "does nothing until `run` is awaited"]
pub struct Runner {
    worker: Worker,
    concurrency: usize,
    time_limit: Option<Duration>,
    backoff: Vec<Duration>,
    max_jobs: u64,
    on_end: Observer,
    spawns: bool,
}

impl Worker {
    /// Lets a handler do this worker's jobs.
    pub fn runner(self) -> Runner {
        Runner {
            worker: self,
            concurrency: 1,
            time_limit: None,
            backoff: Vec::new(),
            max_jobs: u64::MAX,
            on_end: Box::new(log_failure),
            spawns: true,
        }
    }
}

impl Runner {
    /// How many jobs run at once. Default 1. A worker holds at most 1,000.
    pub fn concurrency(self, jobs: usize) -> Self {
        Self { concurrency: jobs.max(1), ..self }
    }

    /// Cancels a handler after this time, and fails its attempt. By default there is no limit.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// The pauses after a job's first, second and later failures. The last one repeats. By default they are the
    /// consumer's: 0 s, 1 s, 5 s, 30 s and 2 min.
    pub fn backoff(self, pauses: impl IntoIterator<Item = Duration>) -> Self {
        Self { backoff: pauses.into_iter().collect(), ..self }
    }

    /// Stops after this many attempts, whether they succeed or not.
    pub fn max_jobs(self, max_jobs: u64) -> Self {
        Self { max_jobs, ..self }
    }

    /// Calls `observer` after each attempt was reported to the node, with its error if it has failed. That replaces the
    /// warning in the log.
    pub fn on_end(self, observer: impl FnMut(&Attempt, Option<&JobError>) + Send + 'static) -> Self {
        Self { on_end: Box::new(observer), ..self }
    }

    /// Polls the handlers within the runner's own future. For handlers that only pass their jobs on.
    #[doc(hidden)]
    pub fn without_tasks(self) -> Self {
        Self { spawns: false, ..self }
    }

    /// Like [`Runner::run_until`], until SIGTERM or Ctrl-C. From now on these signals no longer end the process.
    pub async fn run<F>(self, handler: impl Fn(Attempt) -> F + Send + Sync + 'static) -> Result<(), StreamError>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.run_until(crate::signal::stop_requested(), handler).await
    }

    /// Runs jobs until `stop` is ready. Then it returns those that have not begun, and finishes the others. Dropping
    /// the future cancels the handlers instead, and fails their attempts.
    ///
    /// # Errors
    /// The worker [cannot continue](Worker::end_reason). The running handlers have finished even then.
    pub async fn run_until<F>(
        self,
        stop: impl Future<Output = ()>,
        handler: impl Fn(Attempt) -> F + Send + Sync + 'static,
    ) -> Result<(), StreamError>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let Self { worker, concurrency, time_limit, backoff, max_jobs: mut jobs_left, mut on_end, spawns } = self;
        let handler = Arc::new(handler);
        let mut worker = Some(worker).filter(|_| jobs_left > 0);
        let mut jobs = Jobs { backoff, spawns, ..Jobs::default() };
        let mut stop = pin!(stop);
        let mut renewal = pin!(sleep(Duration::MAX));
        let mut result = Ok(());

        while worker.is_some() || !jobs.held.is_empty() || !jobs.reports.is_empty() {
            tokio::select! {
                biased;
                () = &mut stop, if worker.is_some() => worker = None,
                () = &mut renewal => renewal.as_mut().reset(deadline_in(jobs.renew())),
                Some((attempt, error)) = jobs.reports.next() => on_end(&attempt, error.as_ref()),
                // Panics are caught, so a task fails only when the runtime shuts down.
                Some(ended) = jobs.handlers.next() => jobs.settle(ended.map_err(|_| StreamError::Closed)?),
                Some(next) = next_of(&mut worker), if jobs.held.len() < concurrency => match next {
                    Ok(delivery) => {
                        let due = deadline_in(delivery.ack_wait() / RENEWALS);
                        if due < renewal.deadline() {
                            renewal.as_mut().reset(due);
                        }

                        if let Some(attempt) = jobs.hold(delivery) {
                            jobs.start(execute(Arc::clone(&handler), attempt, time_limit));
                            jobs_left -= 1;
                            worker.take_if(|_| jobs_left == 0);
                        }
                    }
                    Err(error) => {
                        result = Err(error);
                        worker = None;
                    }
                },
            }
        }
        result
    }
}

type Ended = (Attempt, Option<JobError>);

/// The jobs from their delivery until the node has their result. The node limits how many a worker holds.
#[derive(Default)]
struct Jobs {
    handlers: FuturesUnordered<BoxFuture<'static, Result<Ended, JoinError>>>,
    spawns: bool,
    /// Those whose handlers run, by sequence number.
    held: HashMap<u64, Delivery>,
    reports: FuturesOrdered<BoxFuture<'static, Ended>>,
    backoff: Vec<Duration>,
}

impl Jobs {
    /// `None` for a job that still runs here. That happens after a reconnect, and its handler gets the new lease.
    fn hold(&mut self, delivery: Delivery) -> Option<Attempt> {
        let attempt = Attempt::new(StoredMessage::clone(&delivery));
        let Some(earlier) = self.held.insert(delivery.seq(), delivery) else { return Some(attempt) };
        earlier.forget();
        None
    }

    fn start(&self, handler: impl Future<Output = Ended> + Send + 'static) {
        if self.spawns {
            self.handlers.push(AbortOnDropHandle::new(tokio::spawn(handler)).boxed());
        } else {
            self.handlers.push(handler.map(Ok).boxed());
        }
    }

    /// Returns the time until the next renewal.
    fn renew(&self) -> Duration {
        for delivery in self.held.values() {
            delivery.progress();
        }
        self.held.values().map(|delivery| delivery.ack_wait() / RENEWALS).min().unwrap_or(Duration::MAX)
    }

    fn settle(&mut self, (attempt, error): Ended) {
        let Some(delivery) = self.held.remove(&attempt.seq()) else { return };
        let pause = self.backoff.iter().take(delivery.deliveries() as usize).next_back().copied();
        let confirmation = match &error {
            None => delivery.ack_with_next(),
            Some(_) if !attempt.has_begun() => return drop(delivery.release()),
            Some(error) => match error.retry {
                Retry::WithBackoff => delivery.fail(&error.reason(), pause),
                Retry::After(delay) => delivery.fail(&error.reason(), Some(delay)),
                Retry::Never => delivery.reject(&error.reason()),
            },
        };

        self.reports.push_back(Box::pin(async move {
            if let Err(problem) = confirmation.await {
                let outcome = if error.is_none() { "is done" } else { "has failed" };
                tracing::warn!("job {} {outcome}, but may be delivered again: {problem}", attempt.seq());
            }
            (attempt, error)
        }));
    }
}

async fn next_of(worker: &mut Option<Worker>) -> Option<Result<Delivery, StreamError>> {
    let worker = worker.as_mut()?;
    let delivery = worker.next().await;
    Some(delivery.ok_or_else(|| worker.end_reason().unwrap_or(StreamError::Closed)))
}

async fn execute<F>(handler: Arc<impl Fn(Attempt) -> F>, attempt: Attempt, time_limit: Option<Duration>) -> Ended
where
    F: Future<Output = Result<(), JobError>>,
{
    let limited = async {
        let work = handler(attempt.clone());
        let Some(limit) = time_limit else { return work.await };
        timeout(limit, work).await.unwrap_or_else(|_| Err(TimeLimit(limit).into()))
    };

    let result = AssertUnwindSafe(limited).catch_unwind().await;
    (attempt, result.map_or_else(|panic| Some(panic_error(&*panic)), Result::err))
}

fn panic_error(panic: &(dyn Any + Send)) -> JobError {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the handler has panicked: {}", text.unwrap_or("no message")).into()
}

fn log_failure(attempt: &Attempt, error: Option<&JobError>) {
    if let Some(error) = error {
        let reason = error.reason();
        tracing::warn!(
            topic = attempt.topic(),
            seq = attempt.seq(),
            attempt = attempt.deliveries(),
            reason,
            "job failed"
        );
    }
}

debug_fields!(Runner, worker, concurrency, time_limit);
