//! Serving a procedure in batches. The SDK collects them, and its handler passes each one to Python.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::{AppError, Request, Response};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::arguments::Options;
use crate::client::Client;
use crate::lease::Offer;
use crate::operation::Operation;
use crate::process::Owned;
use crate::serve::{Call, Incoming, MAX_WAITING, builder};
use crate::source::Source;
use crate::value::{made, none};

/// Like [`serve`](crate::serve::serve), with a source of batches of up to `size` calls.
#[pyfunction]
pub(crate) fn serve_batches(
    client: &Client,
    name: &str,
    size: u32,
    in_threads: bool,
    description: (String, String),
    options: &Options<'_>,
) -> PyResult<(Source, Operation)> {
    let builder = builder(client, name, in_threads, &description, options)?;
    let (waiting, mut taken) = mpsc::channel::<Collected>(MAX_WAITING);
    let batches = futures::stream::poll_fn(move |cx| taken.poll_recv(cx))
        .filter(|batch| std::future::ready(!batch.ended.is_cancelled()))
        .map(|batch| Ok(made(|_| Owned::new(batch).map(Batch))));

    let handler = move |requests| hand_over(requests, waiting.clone());
    let announce = async move { Ok(Offer::Served(builder.batch_handler(size, handler).await?).into_lease()) };
    Ok((Source::new(batches)?, Operation::new(announce)?))
}

async fn hand_over(
    requests: Vec<Request>,
    waiting: mpsc::Sender<Collected>,
) -> Result<Vec<Result<Response, AppError>>, AppError> {
    let handed = requests.into_iter().map(|request| {
        let cancelled = request.cancelled();
        let (call, answer) = Incoming::new(request);
        let outcome = async move {
            tokio::select! {
                outcome = answer => outcome,
                () = cancelled => Err(AppError::text("the call has ended")),
            }
        };
        (Arc::new(call), outcome)
    });
    let (calls, outcomes): (Vec<_>, Vec<_>) = handed.unzip();

    let (turn, finished) = oneshot::channel();
    let ended = CancellationToken::new();
    let ends = ended.clone().drop_guard();
    let _nobody_answers_then = waiting.send(Collected { calls, ended, turn: Mutex::new(Some(turn)) }).await;
    let outcomes = join_all(outcomes).await;
    drop(ends);

    // A thread goes on after its calls have ended, and the next batch must not be closed before it can start.
    let _sender_is_dropped = finished.await;
    Ok(outcomes)
}

struct Collected {
    calls: Vec<Arc<Incoming>>,
    /// All calls have ended, or have their answers.
    ended: CancellationToken,
    /// Dropped when Python is done with the batch.
    turn: Mutex<Option<oneshot::Sender<()>>>,
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Batch(Owned<Collected>);

#[pymethods]
impl Batch {
    fn calls(&self) -> PyResult<Vec<Call>> {
        self.0.get()?.calls.iter().cloned().map(Call::new).collect()
    }

    fn has_ended(&self) -> PyResult<bool> {
        Ok(self.0.get()?.ended.is_cancelled())
    }

    fn ended(&self) -> PyResult<Operation> {
        let ended = self.0.get()?.ended.clone();
        Operation::new(async move {
            ended.cancelled().await;
            Ok(none())
        })
    }

    /// Lets the next batch start.
    fn finish(&self) -> PyResult<()> {
        *self.0.get()?.turn.lock() = None;
        Ok(())
    }
}
