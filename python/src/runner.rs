//! The SDK's runner. Its handler only passes each job to Python and waits for the result.

use std::sync::Weak;
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::Refusal;
use sinew_client::streams::{self, JobError, StreamError, Worker};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::arguments::{Options, configure, one_of, time, unknown};
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::source::Source;
use crate::streams::{StoredRow, stored_row};
use crate::task::Task;
use crate::value::{made, none};
use crate::work::Consumer;

/// The most jobs that a worker holds.
const MAX_CONCURRENCY: usize = 1_000;

/// Read before the worker starts, so that a wrong option changes no consumer.
struct Settings {
    concurrency: usize,
    time_limit: Option<Duration>,
    backoff: Vec<Duration>,
    max_jobs: u64,
}

impl Settings {
    fn set(mut self, name: &str, given: &Bound<'_, PyAny>) -> PyResult<Self> {
        match name {
            "concurrency" => match given.extract()? {
                jobs @ 1..=MAX_CONCURRENCY => self.concurrency = jobs,
                _ => return one_of("from 1 to 1000"),
            },
            "time_limit" => match time(given)? {
                Duration::ZERO => return one_of("above 0, or None for no limit"),
                limit => self.time_limit = Some(limit),
            },
            "backoff" => match given.try_iter() {
                Ok(pauses) => self.backoff = pauses.map(|pause| time(&pause?)).collect::<PyResult<_>>()?,
                Err(_) => self.backoff = vec![time(given)?],
            },
            "max_jobs" => self.max_jobs = given.extract()?,
            _ => return unknown(),
        }
        Ok(self)
    }

    fn start(self, worker: Worker) -> PyResult<(Source, Runner)> {
        let client = worker.client().clone();
        let runner = self.time_limit.into_iter().fold(worker.runner(), streams::Runner::time_limit);
        let runner = runner.concurrency(self.concurrency).backoff(self.backoff).max_jobs(self.max_jobs);

        let (waiting, mut taken) = mpsc::channel::<Incoming>(self.concurrency);
        let stop = CancellationToken::new();
        let handler = move |attempt| hand_over(attempt, waiting.clone());
        let running = runner.without_tasks().on_end(log_stop).run_until(stop.clone().cancelled_owned(), handler);
        let running = running.inspect(log_end).map(move |ended| ended.map_err(|error| (error, client.shut_out())));
        let (task, handle) = Task::spawn(running)?;

        let attempts = futures::stream::poll_fn(move |cx| taken.poll_recv(cx))
            .filter(|job| std::future::ready(!job.ended.is_cancelled()))
            .map(move |job| {
                let runner = Weak::clone(&task);
                Ok(made(|_| Ok(Attempt { job: Owned::new(job)?, runner })))
            });

        let abort = handle.abort_handle();
        let ended = handle.map(|ended| ended.unwrap_or(Err((StreamError::Closed, None)))).boxed().shared();
        Ok((Source::new(attempts)?, Runner(Owned::new(Running { stop, abort, ended })?)))
    }
}

/// Gives the source of attempts, and their runner.
#[pyfunction]
pub(crate) fn start_runner(consumer: &Consumer, options: &Options<'_>) -> PyResult<Operation> {
    let defaults = Settings { concurrency: 1, time_limit: None, backoff: Vec::new(), max_jobs: u64::MAX };
    let settings = configure(defaults, options, Settings::set)?;
    let consumer = consumer.sdk()?;

    Operation::new(async move {
        let worker = consumer.messages().await?;
        Ok(made(|_| settings.start(worker)))
    })
}

/// Nobody may be waiting for a runner in the background.
fn log_end(result: &Result<(), StreamError>) {
    if let Err(error) = result
        && !matches!(error, StreamError::Closed)
    {
        tracing::error!("a runner has ended: {error}");
    }
}

/// Python logs the other failures, with their tracebacks.
fn log_stop(attempt: &streams::Attempt, error: Option<&JobError>) {
    if let Some(error) = error.filter(|error| error.is_timeout() || error.is_lost()) {
        tracing::warn!("job {} failed in attempt {}: {}", attempt.seq(), attempt.deliveries(), error.reason());
    }
}

/// The SDK drops this future at the time limit, and when the job is lost.
async fn hand_over(attempt: streams::Attempt, waiting: mpsc::Sender<Incoming>) -> Result<(), JobError> {
    let (answer, answered) = oneshot::channel();
    let ended = CancellationToken::new();
    let _ends = ended.clone().drop_guard();

    attempt.set_begun(false);
    let _nobody_answers_then = waiting.send(Incoming { attempt, answer: Mutex::new(Some(answer)), ended }).await;
    answered.await.unwrap_or_else(|_| Err("the handler has ended without a result".into()))
}

struct Running {
    stop: CancellationToken,
    abort: AbortHandle,
    ended: Shared<BoxFuture<'static, Ending>>,
}

/// An error comes with the refusal that has closed the client, if there was one.
type Ending = Result<(), (StreamError, Option<Refusal>)>;

impl Drop for Running {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Runner(Owned<Running>);

#[pymethods]
impl Runner {
    fn stop(&self) -> PyResult<()> {
        self.0.get().map(|running| running.stop.cancel())
    }

    fn abort(&self) -> PyResult<()> {
        self.0.get().map(|running| running.abort.abort())
    }

    fn ended(&self) -> PyResult<Operation> {
        let ended = self.0.get()?.ended.clone();
        Operation::new(async {
            ended.await.map(|()| none()).map_err(|(error, shut_out)| Failure::of_worker(error, shut_out))
        })
    }
}

struct Incoming {
    attempt: streams::Attempt,
    answer: Mutex<Option<oneshot::Sender<Result<(), JobError>>>>,
    ended: CancellationToken,
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.attempt.set_busy(false);
    }
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Attempt {
    job: Owned<Incoming>,
    runner: Weak<Task>,
}

impl Attempt {
    pub(crate) fn job_ref(&self) -> PyResult<streams::JobRef> {
        Ok(streams::JobRef::from(&self.job.get()?.attempt))
    }

    /// Also lets the runner take its next step, so that the next job is there when Python asks for it.
    fn answer(&self, result: Result<(), JobError>) -> PyResult<()> {
        let (job, _runtime) = self.job.enter()?;
        job.attempt.set_busy(false);
        let answer = job.answer.lock().take();
        if let Some((answer, runner)) = answer.zip(self.runner.upgrade()) {
            runner.advance_after(|| drop(answer.send(result)));
        }
        Ok(())
    }
}

#[pymethods]
impl Attempt {
    /// The job and its number of deliveries, or `None` if it has waited for Python until its time limit.
    fn begin(&self, py: Python<'_>) -> PyResult<Option<(StoredRow, u32)>> {
        let Incoming { attempt, ended, .. } = self.job.get()?;
        attempt.set_begun(true);

        // In this order, so that the runner cannot miss code that begins just as it ends the attempt.
        attempt.set_busy(true);
        if ended.is_cancelled() {
            attempt.set_busy(false);
            return Ok(None);
        }
        Ok(Some((stored_row(py, attempt)?, attempt.deliveries())))
    }

    fn has_ended(&self) -> PyResult<bool> {
        Ok(self.job.get()?.ended.is_cancelled())
    }

    fn ended(&self) -> PyResult<Operation> {
        Operation::new(self.job.get()?.ended.clone().cancelled_owned().map(|()| Ok(none())))
    }

    fn finish(&self) -> PyResult<()> {
        self.answer(Ok(()))
    }

    fn fail(&self, reason: String, delay: Option<&Bound<'_, PyAny>>) -> PyResult<()> {
        self.answer(Err(match delay {
            Some(delay) => JobError::retry_after(time(delay)?, reason),
            None => reason.into(),
        }))
    }

    fn give_up(&self, reason: String) -> PyResult<()> {
        self.answer(Err(JobError::give_up(reason)))
    }
}
