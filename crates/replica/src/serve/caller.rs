//! Serves single requests, for a client that keeps no connection: one of HTTP.
//!
//! Its writes have no numbers, so the log keeps nothing for the client. Its workers outlive their requests, and hold a
//! message until they acknowledge it or time out.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sinew_access::Permit;
use sinew_stream::Item;
use sinew_wire::PeerId;
use sinew_wire::entry::{Entry, Summary};
use sinew_wire::stream::{Append, ConsumerRef, Operation, Rejection, Request, Response, Sequence};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::authorize::{check_request, filter_answer};
use super::errand::{Answer, Errand, Reply};
use super::republish::Republisher;
use super::session::{CLEANUP_TIME, Context, REQUEST_OVERHEAD};

const UNNUMBERED: Sequence = Sequence { number: 0, previous: 0, oldest: 0 };

/// Makes requests in the name of one client. It repeats none: after [`Response::Interrupted`] a write may be executed.
#[derive(Debug, Clone)]
pub struct Caller {
    pub(super) context: Arc<Context>,
    pub(super) peer: PeerId,
    pub(super) permit: Permit,
}

impl Caller {
    /// Reads, pulls or prepares the log. Returns the response and its entries. Cancel safe; after cancelling a pull,
    /// [release](Self::release) its worker.
    pub async fn ask(&self, request: &Request) -> Result<(Response, Bytes), Rejection> {
        let mut request = Cow::Borrowed(request);
        loop {
            let mut answer = self.answer(&request).await?;
            match filter_answer(&self.permit, &request, &mut answer)? {
                Some(further) => request = Cow::Owned(further),
                None => return Ok((accepted(answer.response)?, answer.entries)),
            }
        }
    }

    async fn answer(&self, request: &Request) -> Result<Answer, Rejection> {
        check_request(&self.permit, request)?;
        let generation = self.permit.generation();
        let answer = match request.clone() {
            Request::Prepare { replicas, without, .. } => {
                Response::Replicas(self.context.local.log.ensure(replicas, &without).await?).into()
            }
            Request::Pull(pull) => self.send(Errand::Propose(Item::Pull(pull)), Bytes::new()).await,
            read => self.send(Errand::Read(read), Bytes::new()).await,
        };
        if self.permit.generation() != generation {
            check_request(&self.permit, request)?;
        }
        Ok(answer)
    }

    /// Executes an operation that carries no message.
    pub async fn execute(&self, operation: Operation) -> Result<Response, Rejection> {
        if matches!(operation, Operation::Append(_)) {
            return Err(Rejection::Invalid("an append needs a message".to_owned()));
        }
        self.write(operation, Bytes::new()).await
    }

    /// Stores one message, whose size the caller has checked, and passes it to live subscribers. That goes on if the
    /// future is dropped.
    pub async fn append(&self, append: Append, entry: Entry<'_>) -> Result<Response, Rejection> {
        let summary = Summary { messages: 1, any_id: !entry.id.is_empty(), any_headers: !entry.headers.is_empty() };
        let (append, mut entries) = (Append { messages: 1, any_id: summary.any_id, ..append }, BytesMut::new());
        entry.encode(&mut entries);
        let Some(memory) = self.context.budget.try_reserve(entries.len() + REQUEST_OVERHEAD) else {
            self.context.local.metrics.deferred.inc();
            return Err(Rejection::Unavailable("the node's queues are full".to_owned()));
        };
        let (this, entries, (respond, response)) = (self.clone(), entries.freeze(), oneshot::channel());
        tokio::spawn(self.context.stopped.clone().run_until_cancelled_owned(async move {
            let (_memory, received) = (memory, Instant::now());
            let result = this.write(Operation::Append(append.clone()), entries.clone()).await;
            let mut republisher = Republisher::new(&this.context.pubsub, this.peer);
            if let Ok(Response::Appended(stored)) = &result {
                this.context.local.metrics.durable.observe(received.elapsed(), 1);
                if !stored.duplicate {
                    republisher.publish(&append, *stored, entries, summary, Instant::now());
                }
            }
            let _cancelled = respond.send(result);
            while republisher.is_blocked() {
                republisher.advance().await;
            }
        }));
        response.await.unwrap_or(Ok(Response::Interrupted))
    }

    /// Ends a worker's waiting pull in the background. A message that it got meanwhile goes to another worker.
    pub fn release(&self, consumer: ConsumerRef, worker: u64) {
        let item = Item::Unnumbered(self.peer, Operation::Release { consumer, worker, failed: false });
        let (context, Ok(runtime)) = (Arc::clone(&self.context), tokio::runtime::Handle::try_current()) else { return };
        runtime.spawn(async move { timeout(CLEANUP_TIME, context.router.propose_until_applied(item)).await });
    }

    async fn write(&self, operation: Operation, entries: Bytes) -> Result<Response, Rejection> {
        check_request(&self.permit, &Request::Write(UNNUMBERED, operation.clone()))?;
        accepted(self.send(Errand::Propose(Item::Unnumbered(self.peer, operation)), entries).await.response)
    }

    async fn send(&self, errand: Errand, entries: Bytes) -> Answer {
        let (answers, mut answered) = mpsc::channel(1);
        self.context.router.send(errand, entries, Reply::new(0, &answers));
        answered.recv().await.map_or_else(|| Response::Interrupted.into(), |(_, answer)| answer)
    }
}

fn accepted(response: Response) -> Result<Response, Rejection> {
    match response {
        Response::Rejected(rejection) | Response::NotExecuted(rejection) => Err(rejection),
        response => Ok(response),
    }
}
