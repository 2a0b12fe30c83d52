//! Queues, consumers and their workers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::streams::{self, Confirmation, JobState, OrderBy, Rejection, StreamError};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::arguments::{Options, configure, data, headers, one_of, time, unknown};
use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::{Owned, spawn};
use crate::receipt::receipt;
use crate::source::Source;
use crate::streams::{Stream, start, stored_row};
use crate::value::{made, none, value};

/// How long `with job` renews. A block that hangs must not keep its job for ever.
const MAX_RENEWAL: Duration = Duration::from_secs(60 * 60);

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Queue(pub(crate) Owned<streams::Queue>);

#[pyfunction]
pub(crate) fn open_queue(client: &Client, name: String) -> PyResult<Operation> {
    client.operation(|client| async move {
        let queue = client.queue(&name).await?;
        Ok(made(|_| Ok(Queue(Owned::new(queue)?))))
    })
}

impl Queue {
    pub(crate) fn job(&self, payload: &[u8], options: &Options<'_>) -> PyResult<streams::Push> {
        configure(self.0.get()?.push(payload), options, |push, name, given| match name {
            "delay" => Ok(push.delay(time(given)?)),
            "key" => Ok(push.key(given.extract::<&str>()?)),
            "id" => Ok(push.id(data(given)?)),
            "headers" => headers(push, given, |push, key, value| push.header(key, value)),
            _ => unknown(),
        })
    }
}

#[pymethods]
impl Queue {
    /// Queues a job, and gives its receipt.
    fn push(&self, payload: &Bound<'_, PyAny>, options: &Options<'_>) -> PyResult<Operation> {
        let push = self.job(arrays::borrowed(payload)?, options)?;
        Operation::new(async move { Ok(receipt(push.send().await?)) })
    }

    fn cancel(&self, seq: u64) -> PyResult<Operation> {
        let queue = self.0.get()?.clone();
        Operation::spawned(async move { Ok(value(queue.cancel(seq).await?)) })
    }

    fn consumer(&self, options: &Options<'_>) -> PyResult<Consumer> {
        Consumer::configured(self.0.get()?.consumer(), options)
    }
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Consumer(Owned<streams::Consumer>);

impl Consumer {
    fn configured(consumer: streams::Consumer, options: &Options<'_>) -> PyResult<Self> {
        let consumer = configure(consumer, options, |consumer, name, given| match name {
            "start" => Ok(consumer.start(start(given)?)),
            "ack_wait" => Ok(consumer.ack_wait(time(given)?)),
            "max_deliveries" => Ok(consumer.max_deliveries(given.extract()?)),
            "prefetch" => Ok(consumer.prefetch(given.extract()?)),
            "order_by" => Ok(consumer.order_by(order(given)?)),
            _ => unknown(),
        })?;
        Ok(Self(Owned::new(consumer)?))
    }

    pub(crate) fn sdk(&self) -> PyResult<streams::Consumer> {
        self.0.get().cloned()
    }
}

fn order(given: &Bound<'_, PyAny>) -> PyResult<OrderBy> {
    let Ok(text) = given.extract::<&str>() else { return Ok(OrderBy::Tokens(given.extract()?)) };
    Ok(text.parse().map_err(|rejection| Failure::from(StreamError::Rejected(rejection)))?)
}

#[pymethods]
impl Consumer {
    #[new]
    fn new(stream: &Stream, name: &str, filter: Vec<String>, options: &Options<'_>) -> PyResult<Self> {
        Self::configured(stream.filtered(filter)?.consumer(name), options)
    }

    /// Gives a source of stored messages, each with its number of deliveries, its timeout and its [`Delivery`].
    fn work(&self) -> PyResult<Operation> {
        let consumer = self.sdk()?;
        let item = |job: streams::Delivery| {
            made(|py| Ok((stored_row(py, &job)?, job.deliveries(), job.ack_wait().as_secs_f64(), Delivery::new(job)?)))
        };

        Operation::new(async move {
            let worker = consumer.messages().await?;
            Ok(made(move |_| {
                Source::unfold(worker, move |mut worker| async move {
                    let job = worker.next().await.map(item).map(Ok);
                    let failure = |reason| Err(Failure::of_worker(reason, worker.client().shut_out()));
                    (job.or_else(|| worker.end_reason().map(failure)), worker)
                })
            }))
        })
    }

    fn jobs(&self, state: Option<&str>, limit: usize) -> PyResult<Operation> {
        let consumer = self.sdk()?;
        let Ok(state) = state.map(str::parse::<JobState>).transpose() else {
            return one_of("waiting, blocked, delayed, running or retrying");
        };

        Operation::new(async move {
            let rows = consumer.jobs(state, limit).await?.into_iter().map(|job| {
                let key = job.key().map(str::to_owned);
                (job.seq, job.topic, key, job.state.to_string(), job.attempts, job.due_ms, job.error)
            });
            Ok(value(rows.collect::<Vec<_>>()))
        })
    }

    fn order(&self) -> PyResult<Operation> {
        let consumer = self.sdk()?;
        Operation::new(async move { Ok(value(consumer.order().await?.to_string())) })
    }
}

/// A job that is not yet settled.
struct Held {
    job: streams::Delivery,
    since: Instant,
    is_lost: bool,
    renewal: Option<AbortOnDropHandle<Option<()>>>,
}

impl Held {
    fn lose(&mut self) {
        if !std::mem::replace(&mut self.is_lost, true) {
            tracing::warn!("job {} still runs, but {}", self.job.seq(), Rejection::Lost);
        }
    }
}

/// Each verdict is sent at once. Its operation only waits until it is stored.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Delivery(Owned<Arc<Mutex<Option<Held>>>>);

impl Delivery {
    fn new(job: streams::Delivery) -> PyResult<Self> {
        let held = Held { job, since: Instant::now(), is_lost: false, renewal: None };
        Ok(Self(Owned::new(Arc::new(Mutex::new(Some(held))))?))
    }

    pub(crate) fn job_ref(&self) -> PyResult<streams::JobRef> {
        let job = self.0.get()?.lock().as_ref().map(|held| streams::JobRef::from(&held.job));
        Ok(job.ok_or_else(|| Failure::new("Error", "this delivery was settled before"))?)
    }

    fn report(&self, verdict: impl FnOnce(&mut Option<Held>) -> Option<Confirmation>) -> PyResult<Operation> {
        let confirmation = self.0.enter().map(|(held, _runtime)| verdict(&mut held.lock()))?;
        let confirmation = confirmation.ok_or_else(|| Failure::new("Error", "this delivery was settled before"))?;
        Operation::new(async { Ok(confirmation.await.map(|()| none())?) })
    }
}

async fn renew(held: Weak<Mutex<Option<Held>>>, since: Instant, period: Duration) -> Option<()> {
    sleep(period.saturating_sub(since.elapsed())).await;
    while since.elapsed() < MAX_RENEWAL {
        let renewal = held.upgrade()?.lock().as_ref()?.job.progress();
        // It goes on renewing, because a cancelled job holds up its key until the block ends.
        if let Err(StreamError::Rejected(Rejection::Lost)) = renewal.await {
            held.upgrade()?.lock().as_mut()?.lose();
        }
        sleep(period).await;
    }

    let seq = held.upgrade()?.lock().as_ref()?.job.seq();
    tracing::warn!("job {seq} has run for an hour, and is no longer renewed: use `run`, or call `progress`");
    None
}

#[pymethods]
impl Delivery {
    fn is_settled(&self) -> PyResult<bool> {
        Ok(self.0.get()?.lock().is_none())
    }

    fn is_lost(&self) -> PyResult<bool> {
        Ok(self.0.get()?.lock().as_ref().is_some_and(|held| held.is_lost))
    }

    /// Gives the seconds that are left.
    fn renew(&self) -> PyResult<Operation> {
        let renewal = self.0.enter().map(|(held, _runtime)| held.lock().as_ref().map(|held| held.job.renew()))?;
        let renewal = renewal.ok_or_else(|| Failure::new("Error", "this delivery was settled before"))?;
        Operation::new(async { Ok(value(renewal.await?.as_secs_f64())) })
    }

    /// Renews the job until it is settled, also while Python is busy.
    fn keep(&self) -> PyResult<()> {
        let shared = self.0.get()?;
        if let Some(held) = shared.lock().as_mut() {
            let task = spawn(renew(Arc::downgrade(shared), held.since, held.job.ack_wait() / 6))?;
            held.renewal = Some(AbortOnDropHandle::new(task));
        }
        Ok(())
    }

    fn ack(&self) -> PyResult<Operation> {
        self.report(|held| Some(held.take()?.job.ack()))
    }

    /// Without a delay the consumer chooses one.
    fn fail(&self, reason: &str, delay: Option<&Bound<'_, PyAny>>) -> PyResult<Operation> {
        let delay = delay.map(time).transpose()?;
        match delay {
            // Verdicts without a reason share one write.
            Some(delay) if reason.is_empty() => self.report(|held| Some(held.take()?.job.nak(delay))),
            _ => self.report(|held| Some(held.take()?.job.fail(reason, delay))),
        }
    }

    fn reject(&self, reason: &str) -> PyResult<Operation> {
        self.report(|held| {
            let job = held.take()?.job;
            Some(if reason.is_empty() { job.term() } else { job.reject(reason) })
        })
    }

    fn release(&self) -> PyResult<Operation> {
        self.report(|held| Some(held.take()?.job.release()))
    }

    fn progress(&self) -> PyResult<Operation> {
        self.report(|held| Some(held.as_ref()?.job.progress()))
    }
}
