//! Queues, consumers and their workers.

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::streams::{self, Confirmation, Consumer};

use crate::arguments::{Options, configure, data, headers, time, unknown};
use crate::client::Client;
use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::receipt::receipt;
use crate::source::Source;
use crate::streams::{Stream, start, stored_row};
use crate::value::{made, none};

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Queue(Owned<streams::Queue>);

#[pyfunction]
pub(crate) fn open_queue(client: &Client, name: String) -> PyResult<Operation> {
    client.operation(|client| async move {
        let queue = client.queue(&name).await?;
        Ok(made(|_| Ok(Queue(Owned::new(queue)?))))
    })
}

#[pymethods]
impl Queue {
    /// Queues a job, and gives its receipt.
    fn push(&self, payload: &[u8], options: &Options<'_>) -> PyResult<Operation> {
        let push = configure(self.0.get()?.push(payload), options, |push, name, given| match name {
            "delay" => Ok(push.delay(time(given)?)),
            "id" => Ok(push.id(data(given)?)),
            "headers" => headers(push, given, |push, key, value| push.header(key, value)),
            _ => unknown(),
        })?;
        Operation::new(async move { Ok(receipt(push.send().await?)) })
    }

    fn work(&self, options: &Options<'_>) -> PyResult<Operation> {
        work(self.0.get()?.consumer(), options)
    }
}

#[pyfunction]
pub(crate) fn consume(
    stream: &Stream,
    consumer: &str,
    filter: Vec<String>,
    options: &Options<'_>,
) -> PyResult<Operation> {
    work(stream.filtered(filter)?.consumer(consumer), options)
}

/// Gives a source of stored messages, each with its number of deliveries, its timeout and its [`Delivery`].
fn work(consumer: Consumer, options: &Options<'_>) -> PyResult<Operation> {
    let consumer = configure(consumer, options, |consumer, name, given| match name {
        "start" => Ok(consumer.start(start(given)?)),
        "ack_wait" => Ok(consumer.ack_wait(time(given)?)),
        "max_deliveries" => Ok(consumer.max_deliveries(given.extract()?)),
        "prefetch" => Ok(consumer.prefetch(given.extract()?)),
        _ => unknown(),
    })?;
    let item = |job: streams::Delivery| {
        made(|py| {
            let (row, deliveries, ack_wait) = (stored_row(py, &job), job.deliveries(), job.ack_wait().as_secs_f64());
            Ok((row, deliveries, ack_wait, Delivery(Owned::new(Mutex::new(Some(job)))?)))
        })
    };
    Operation::new(async move {
        let worker = consumer.messages().await?;
        Ok(made(move |_| {
            Source::unfold(worker, move |mut worker| async move {
                let job = worker.next().await.map(item).map(Ok);
                (job.or_else(|| worker.end_reason().map(|reason| Err(reason.into()))), worker)
            })
        }))
    })
}

/// Each verdict is sent at once. Its operation only waits until it is stored.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Delivery(Owned<Mutex<Option<streams::Delivery>>>);

impl Delivery {
    fn report(
        &self,
        verdict: impl FnOnce(&mut Option<streams::Delivery>) -> Option<Confirmation>,
    ) -> PyResult<Operation> {
        let confirmation = self.0.enter().map(|(job, _runtime)| verdict(&mut job.lock()))?;
        let confirmation = confirmation.ok_or_else(|| Failure::new("Error", "this delivery was settled before"))?;
        Operation::new(async { Ok(confirmation.await.map(|()| none())?) })
    }
}

#[pymethods]
impl Delivery {
    fn is_settled(&self) -> PyResult<bool> {
        Ok(self.0.get()?.lock().is_none())
    }

    fn ack(&self) -> PyResult<Operation> {
        self.report(|job| Some(job.take()?.ack()))
    }

    fn nak(&self, delay: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let delay = time(delay)?;
        self.report(|job| Some(job.take()?.nak(delay)))
    }

    fn term(&self) -> PyResult<Operation> {
        self.report(|job| Some(job.take()?.term()))
    }

    fn progress(&self) -> PyResult<Operation> {
        self.report(|job| Some(job.as_ref()?.progress()))
    }

    /// Reports a failure, after which the consumer chooses the delay.
    fn fail(&self) {
        if let Ok((job, _runtime)) = self.0.enter() {
            *job.lock() = None;
        }
    }
}
