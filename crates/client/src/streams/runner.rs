//! Runs a handler for each job of a worker.

use std::any::Any;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use sinew_wire::stream::Rejection;
use tokio::time::{Sleep, sleep, timeout};

use super::error::StreamError;
use super::handler::{Attempt, JobError, TimeLimit};
use super::running::{Ended, Jobs, renewal_period};
use super::worker::{Delivery, Worker};
use crate::clock::deadline_in;
use crate::error::calls::AppError;
use crate::hooked::{self, HandlerFailure};
use crate::hooks::{HandlerHook, Incoming};
use crate::trace::context::{Handled, Trace};
use crate::trace::handling;
use crate::trace::spans::HandlerSpan;

/// How long a runner that was stopped waits for the store to take its last results.
const LAST_REPORTS_TIME: Duration = Duration::from_secs(30);

type Observer = Box<dyn FnMut(&Attempt, Option<&JobError>) + Send>;

/// Runs a handler for each job, and keeps the job from other workers for as long as that takes. Created by
/// [`Worker::runner`].
///
/// `Ok` finishes the job. An error or a panic is stored with it, and it is retried until the consumer's
/// `max_deliveries`. An error that full disks have caused does not count. The runner waits through outages, and
/// for a permission that it has lost. Each handler is a tokio task, and must not block its thread. It is cancelled if
/// its job [is lost](Attempt::is_lost).
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::streams::{Attempt, JobError, Queue, StreamError};
/// # async fn example(mail: Queue) -> Result<(), StreamError> {
/// async fn send_mail(job: Attempt) -> Result<(), JobError> {
///     println!("{}", std::str::from_utf8(job.payload())?);
///     Ok(())
/// }
///
/// let runner = mail.messages().await?.runner();
/// runner.concurrency(8).time_limit(Duration::from_secs(60)).run(send_mail).await?;
/// # Ok(())
/// # }
/// ```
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
    pub fn runner(mut self) -> Runner {
        self.outlasts_denials = true;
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
    ///
    /// # Errors
    /// Those of [`Runner::run_until`].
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
    /// The worker [cannot continue](Worker::end_reason), for another reason than a lost permission. The running
    /// handlers have finished even then.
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
        let consumer = worker.consumer.clone();
        let hook = consumer.client.shared().config.hooks.handlers.clone();
        let mut worker = Some(worker).filter(|_| jobs_left > 0);
        let mut jobs = Jobs::new(backoff, spawns);
        let mut stop = pin!(stop);
        let mut is_stopped = false;
        let mut renewal = pin!(sleep(Duration::MAX));
        let mut result = Ok(());
        let mut pauses = consumer.client.shared().is_paused.subscribe();
        let mut is_paused = *pauses.borrow_and_update();

        while worker.is_some() || jobs.are_running() || !jobs.reports.is_empty() {
            tokio::select! {
                biased;
                () = &mut stop, if !is_stopped => {
                    is_stopped = true;
                    worker = None;
                }
                () = &mut renewal => renewal.as_mut().reset(deadline_in(jobs.renew())),
                Some((attempt, error)) = jobs.reports.next() => on_end(&attempt, error.as_ref()),
                // Panics are caught, so a task fails only when the runtime shuts down.
                Some(ended) = jobs.handlers.next() => jobs.on_ended(ended.map_err(|_| StreamError::Closed)?, &consumer),
                Some(ended) = jobs.overruns.next(), if !jobs.overruns.is_empty() => jobs.settle(ended),
                Some((attempts, renewed)) = jobs.renewals.next(), if !jobs.renewals.is_empty() => {
                    advance(renewal.as_mut(), jobs.on_renewed(&attempts, renewed));
                }
                Ok(()) = pauses.changed() => {
                    is_paused = *pauses.borrow_and_update();
                    if is_paused {
                        jobs_left = jobs_left.saturating_add(jobs.give_back_unbegun());
                    }
                }
                () = give_up_reports(), if is_stopped && !jobs.are_running() => break,
                Some(next) = next_of(&mut worker), if !is_paused && jobs.have_room(concurrency) => match next {
                    Ok(delivery) => {
                        advance(renewal.as_mut(), renewal_period(delivery.ack_wait()));
                        if let Some(attempt) = jobs.hold(delivery) {
                            jobs.start(execute(Arc::clone(&handler), hook.clone(), attempt, time_limit));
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

/// Makes the timer end within this time.
fn advance(timer: Pin<&mut Sleep>, time: Duration) {
    let due = deadline_in(time);
    if due < timer.deadline() {
        timer.reset(due);
    }
}

async fn give_up_reports() {
    sleep(LAST_REPORTS_TIME).await;
    tracing::warn!("the runner ends while the store is unavailable, so its last jobs may be delivered again");
}

async fn next_of(worker: &mut Option<Worker>) -> Option<Result<Delivery, StreamError>> {
    let worker = worker.as_mut()?;
    let delivery = worker.next().await;
    Some(delivery.ok_or_else(|| worker.end_reason().unwrap_or(StreamError::Closed)))
}

async fn execute<F>(
    handler: Arc<impl Fn(Attempt) -> F + Send + Sync + 'static>,
    hook: Option<HandlerHook>,
    attempt: Attempt,
    time_limit: Option<Duration>,
) -> Ended
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let (queue, trace) = (&attempt.consumer.stream, Trace::of(attempt.headers()));
    let span = HandlerSpan::start(Handled::Queue(queue), trace.as_ref());
    let handling = async {
        let job = attempt.clone();
        let result = match hook {
            Some(hook) => Box::pin(hooked::run(hook, incoming(&job), move || handler(job))).await,
            None => handler(job).await,
        };
        result.inspect_err(|error| handling::log_passed_on(queue, None, error.reason().as_bytes()))
    };

    let limited = async {
        let work = unless_lost(&attempt, async {
            let mut handling = pin!(handling::scope(trace, handling));
            poll_fn(|cx| span.in_scope(|| handling.as_mut().poll(cx))).await
        });
        let Some(limit) = time_limit else { return work.await };
        timeout(limit, work).await.unwrap_or_else(|_| Err(TimeLimit(limit).into()))
    };

    let result = AssertUnwindSafe(limited).catch_unwind().await;
    let error = result.map_or_else(|panic| Some(panic_error(&*panic)), Result::err);
    error.iter().for_each(|error| span.fail(|| error.reason()));
    (attempt, error)
}

fn incoming(job: &Attempt) -> Incoming {
    Incoming {
        name: job.consumer.stream.clone(),
        caller: None,
        login: None,
        body: Bytes::copy_from_slice(job.payload()),
        headers: Bytes::copy_from_slice(job.headers().as_bytes()),
    }
}

impl HandlerFailure for JobError {
    fn shown(&self) -> AppError {
        AppError::unexpected(self.reason())
    }

    fn of_hook(error: AppError) -> Self {
        error.into()
    }
}

async fn unless_lost(attempt: &Attempt, work: impl Future<Output = Result<(), JobError>>) -> Result<(), JobError> {
    tokio::select! {
        biased;
        () = attempt.lost() => {}
        result = work => return result,
    }

    // Code that cannot be stopped keeps its place among the jobs that run at once.
    attempt.idle().await;
    Err(Rejection::Lost.into())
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
