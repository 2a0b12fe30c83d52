//! Writes to a stream, and their outcomes.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use pyo3::prelude::*;
use sinew_client::streams::{Stored, StreamError};

use crate::arguments::Options;
use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::messages::draft;
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{Value, made, value};

/// The outcome of a write, which can be awaited more than once.
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Receipt(Owned<Shared<BoxFuture<'static, Result<Stored, StreamError>>>>);

pub(crate) fn receipt(outcome: impl Future<Output = Result<Stored, StreamError>> + Send + 'static) -> Value {
    made(|_| Ok(Receipt(Owned::new(outcome.boxed().shared())?)))
}

/// Gives an unanswered write a receipt for the outcome that may still come.
pub(crate) fn write_failure(error: StreamError) -> Failure {
    let StreamError::Unknown(unknown) = error.clone() else { return error.into() };
    Failure::from(error).class("UnknownOutcome").with("_receipt", receipt(async move { unknown.retry().await }))
}

#[pymethods]
impl Receipt {
    fn wait(&self) -> PyResult<Operation> {
        let outcome = self.0.get()?.clone();
        Operation::new(async {
            let stored = outcome.await.map_err(write_failure)?;
            Ok(value((stored.seq, stored.disks, stored.replicas, stored.duplicate)))
        })
    }
}

/// Queues a durable message, and gives its receipt.
#[pyfunction]
pub(crate) fn store(
    client: &Client,
    topic: &str,
    payload: &Bound<'_, PyAny>,
    options: &Options<'_>,
) -> PyResult<Operation> {
    let draft = draft(client, topic, arrays::owned(payload)?, options)?;
    Operation::new(async move { Ok(receipt(draft.send_durable().await?)) })
}
