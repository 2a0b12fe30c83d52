//! Collects the waiting calls of a procedure into batches.
//!
//! Each call still runs in a task of its own, which only waits here for its result. So its deadline, cancellation, hook,
//! trace and reply work as for any other call. The procedure's slots bound the queue: further calls wait at the node.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, deadline_in, wait_for};
use crate::error::calls::AppError;
use crate::serve::execute::panic_text;
use crate::serve::response::Response;
use crate::serve::stopping::HANDLED_CALL;

/// What the handler of a batch returns: an outcome for each call, or one error for all.
pub(crate) type Outcomes = Result<Vec<Result<Response, AppError>>, AppError>;

/// The outcome of one call, or the text of the handler's panic.
type Answer = Result<Result<Response, AppError>, String>;

/// How calls are collected.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batching {
    /// The most calls in a batch.
    pub(super) size: usize,
    /// How long the first call of a batch that is not full waits for more.
    pub(super) wait: Duration,
    /// Batches that run at once.
    pub(super) concurrency: usize,
    /// Whether the handler is dropped when all its calls have ended. A thread cannot be, so it keeps its turn.
    pub(super) is_stoppable: bool,
}

/// Runs a handler with batches of `T`, until it is dropped.
pub(super) struct Batcher<T> {
    queue: Arc<Queue<T>>,
    _collecting: AbortOnDropHandle<()>,
}

struct Queue<T> {
    batching: Batching,
    calls: Mutex<Calls<T>>,
    grown: Notify,
}

/// The waiting calls, by tickets in the order of their arrival.
struct Calls<T> {
    waiting: BTreeMap<u64, Waiting<T>>,
    last_ticket: u64,
}

struct Waiting<T> {
    number: u64,
    argument: T,
    /// From then on it does not wait for a fuller batch.
    due: Instant,
    answer: oneshot::Sender<Answer>,
}

/// Takes a call that has ended out of the queue, so that the handler never sees it.
struct Ticket<T>(Arc<Queue<T>>, u64);

impl<T> Drop for Ticket<T> {
    fn drop(&mut self) {
        let _dropped_without_the_lock = self.0.calls.lock().waiting.remove(&self.1);
    }
}

impl<T: Send + 'static> Batcher<T> {
    pub(super) fn start<F, Fut>(clock: &Clock, batching: Batching, handler: F) -> Self
    where
        F: Fn(Vec<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Outcomes> + Send + 'static,
    {
        let calls = Mutex::new(Calls { waiting: BTreeMap::new(), last_ticket: 0 });
        let queue = Arc::new(Queue { batching, calls, grown: Notify::new() });
        Self { _collecting: clock.spawn(Arc::clone(&queue).collect(Arc::new(handler))), queue }
    }

    /// Queues the call with this number, and waits for its outcome. Dropping the future withdraws the call.
    pub(super) fn call(&self, number: u64, argument: T) -> impl Future<Output = Result<Response, AppError>> + use<T> {
        let (answer, answered) = oneshot::channel();
        let due = deadline_in(self.queue.batching.wait);
        let ticket = {
            let mut calls = self.queue.calls.lock();
            calls.last_ticket += 1;
            let ticket = calls.last_ticket;
            calls.waiting.insert(ticket, Waiting { number, argument, due, answer });
            Ticket(Arc::clone(&self.queue), ticket)
        };
        self.queue.grown.notify_waiters();

        async move {
            let _ticket = ticket;
            let answer = answered.await.map_err(|_| AppError::text("the batch has ended without an answer"))?;
            answer.unwrap_or_else(|panic| resume_unwind(Box::new(panic)))
        }
    }
}

impl<T: Send + 'static> Queue<T> {
    async fn collect<F, Fut>(self: Arc<Self>, handler: Arc<F>)
    where
        F: Fn(Vec<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Outcomes> + Send + 'static,
    {
        let turns = Arc::new(Semaphore::new(self.batching.concurrency));
        // A batch is closed only when it can start, so that it takes all calls that arrive until then.
        while let Ok(turn) = Arc::clone(&turns).acquire_owned().await {
            let batch = self.next_batch().await;
            let running = run(Arc::clone(&handler), batch, self.batching.is_stoppable);
            tokio::spawn(running.map(move |()| drop(turn)));
        }
    }

    /// Waits until a batch is full, or its first call is due.
    async fn next_batch(&self) -> Vec<Waiting<T>> {
        let size = self.batching.size;
        loop {
            let first_due = || self.calls.lock().waiting.first_key_value().map(|(_, first)| first.due);
            let due = wait_for(&self.grown, first_due).await;
            if due > Instant::now() {
                let full = wait_for(&self.grown, || (self.calls.lock().waiting.len() >= size).then_some(()));
                let _is_due = tokio::time::timeout_at(due, full).await;
            }

            let mut calls = self.calls.lock();
            let batch: Vec<_> = std::iter::from_fn(|| Some(calls.waiting.pop_first()?.1)).take(size).collect();
            if !batch.is_empty() {
                return batch;
            }
        }
    }
}

async fn run<T, F, Fut>(handler: Arc<F>, batch: Vec<Waiting<T>>, is_stoppable: bool)
where
    F: Fn(Vec<T>) -> Fut,
    Fut: Future<Output = Outcomes>,
{
    // The handler acts for one of the calls, so that it can call a procedure that stops together with its own.
    let Some(number) = batch.last().map(|call| call.number) else { return };
    let (arguments, mut answers): (Vec<_>, Vec<_>) = batch.into_iter().map(|call| (call.argument, call.answer)).unzip();
    let count = answers.len();

    let handling = HANDLED_CALL.scope(number, async move { handler(arguments).await });
    let all_ended = async {
        for answer in &mut answers {
            answer.closed().await;
        }
    };
    let outcomes = tokio::select! {
        outcomes = AssertUnwindSafe(handling).catch_unwind() => outcomes,
        () = all_ended, if is_stoppable => return,
    };

    let outcomes: Vec<Answer> = match outcomes {
        Ok(Ok(each)) if each.len() == count => each.into_iter().map(Ok).collect(),
        Ok(Ok(each)) => vec![Ok(Err(AppError::text(wrong_length(each.len(), count)))); count],
        Ok(Err(error)) => vec![Ok(Err(error)); count],
        Err(panic) => vec![Err(panic_text(&*panic)); count],
    };
    for (answer, outcome) in answers.into_iter().zip(outcomes) {
        let _call_has_ended = answer.send(outcome);
    }
}

fn wrong_length(results: usize, calls: usize) -> String {
    format!("the handler has returned {results} results for a batch of {calls} calls")
}
