//! Serves single requests, for a client of HTTP or of JetStream.
//!
//! Its writes have no numbers, so the log keeps nothing for the client. Its workers outlive their requests, and hold a
//! message until they acknowledge it or time out.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_access::{Operation as Row, Permit};
use sinew_connection::clock;
use sinew_stream::Item;
use sinew_wire::stream::{ConsumerRef, Fetch, Operation, Pull, Rejection, Request, Response};
use sinew_wire::{MAX_STORED_PAYLOAD, PeerId};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::arrays::{self, Reader, Room};
use super::authorize::Gate;
use super::context::{CLEANUP_TIME, Context, REQUEST_OVERHEAD};
use super::errand::{Answer, Errand, Reply, accepted};
use super::lookups;
use super::own_consumers::restricted;
use super::quotas;
use super::republish::Republisher;
use super::visible::filter_answer;

/// Makes requests in the name of one client. It repeats none: after [`Response::Interrupted`] a write may be executed.
#[derive(Debug, Clone)]
pub struct Caller {
    pub(super) context: Arc<Context>,
    pub(super) peer: PeerId,
    pub(super) permit: Permit,
    pub(super) is_jetstream: bool,
    /// Unless this is set, the client gets arrays as JSON.
    pub(super) reads_arrays: bool,
}

/// A limit that the request itself cannot express.
#[derive(Debug, Clone, Copy)]
enum Bound {
    None,
    WaitMs(u32),
    Runs(u32),
}

impl Bound {
    fn errand(self, request: Request) -> Errand {
        match (request, self) {
            (Request::Pull(pull), Self::WaitMs(wait_ms)) => Errand::Take(pull, wait_ms),
            (Request::Pull(pull), _) => Errand::Propose(Item::Pull(pull)),
            (Request::Fetch(fetch), Self::Runs(runs)) => Errand::FetchFew(fetch, runs),
            (read, _) => Errand::Read(read),
        }
    }
}

impl Caller {
    /// For a client of JetStream, whose connection checks the very subjects that it uses against the denies for `$JS.`.
    #[must_use]
    pub fn for_jetstream(self) -> Self {
        Self { is_jetstream: true, ..self }
    }

    /// Reads, pulls or prepares the log. Returns the response and its entries. Cancel safe; after cancelling a pull,
    /// [release](Self::release) its worker.
    pub async fn ask(&self, request: &Request) -> Result<(Response, Bytes), Rejection> {
        self.ask_with(request, Bound::None).await
    }

    /// Like a pull, but it waits at most `wait_ms`, and its response has counts. A pull of no messages ends the wait.
    pub async fn take(&self, pull: Pull, wait_ms: u32) -> Result<(Response, Bytes), Rejection> {
        self.ask_with(&Request::Pull(pull), Bound::WaitMs(wait_ms)).await
    }

    /// Like a fetch, but the store reads at most this many runs.
    pub(super) async fn fetch_few(&self, fetch: Fetch, runs: u32) -> Result<(Response, Bytes), Rejection> {
        self.ask_with(&Request::Fetch(fetch), Bound::Runs(runs)).await
    }

    async fn ask_with(&self, request: &Request, bound: Bound) -> Result<(Response, Bytes), Rejection> {
        let mut request = Cow::Borrowed(request);
        loop {
            let mut answer = self.answer(&request, bound).await?;
            match filter_answer(&self.permit, &request, &mut answer)? {
                Some(further) => request = Cow::Owned(further),
                None => return self.readable(answer, || Reader::of(&request)),
            }
        }
    }

    fn readable(&self, mut answer: Answer, reader: impl FnOnce() -> Reader) -> Result<(Response, Bytes), Rejection> {
        if !self.reads_arrays && arrays::has_arrays(&answer) {
            let reader = reader();
            // The counts of a scan are those of the whole page.
            let may_end_early =
                matches!((&reader, &answer.response), (Reader::Stream | Reader::Adapter, Response::Page(_)));
            let fail = |errand| self.context.router.send(errand, Bytes::new(), Reply::unheard());
            arrays::page_as_json(
                &mut answer,
                (&reader, self.peer),
                Room { bytes: MAX_STORED_PAYLOAD, may_end_early },
                fail,
            );
        }
        Ok((accepted(answer.response)?, answer.entries))
    }

    async fn answer(&self, request: &Request, bound: Bound) -> Result<Answer, Rejection> {
        self.gate().restricted().request(request)?;
        let generation = self.permit.generation();
        let answer = match request.clone() {
            Request::Prepare { replicas, without, .. } => {
                // Boxed, so that a read does not pay for its size.
                Box::pin(lookups::prepare(&self.context, &self.permit, replicas, &without)).await?
            }
            read => self.send(bound.errand(read), Bytes::new()).await,
        };
        if self.permit.generation() != generation {
            self.gate().restricted().request(request)?;
        }
        Ok(answer)
    }

    pub(super) const fn gate(&self) -> Gate<'_> {
        Gate { permit: &self.permit, is_jetstream: self.is_jetstream, is_restricted: false }
    }

    /// Executes an operation that carries no message.
    pub async fn execute(&self, operation: Operation) -> Result<Response, Rejection> {
        if operation.append().is_some() {
            return Err(Rejection::Invalid("an append needs a message".to_owned()));
        }
        self.write(operation, Bytes::new()).await
    }

    /// Stores entries whose sizes the caller has checked, and passes them to live subscribers. That goes on if the future
    /// is dropped.
    pub async fn store(&self, operation: Operation, entries: Bytes) -> Result<Response, Rejection> {
        let Some(memory) = self.context.budget.try_reserve(entries.len() + REQUEST_OVERHEAD) else {
            self.context.local.metrics.deferred.inc();
            return Err(Rejection::Unavailable("the node's queues are full".to_owned()));
        };
        let this = self.clone();
        let (respond, response) = oneshot::channel();
        tokio::spawn(self.context.stopped.clone().run_until_cancelled_owned(async move {
            let (_memory, received) = (memory, clock::now());
            let result = this.write(operation.clone(), entries.clone()).await;
            let mut republisher = Republisher::new(&this.context.pubsub, this.peer);
            if let Ok(response) = &result
                && let stored @ 1.. = republisher.publish_write(&operation, response, entries, clock::now())
            {
                this.context.local.metrics.durable.observe(clock::since(received), stored);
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

    /// Like [`Self::store`], for entries that the live subscribers already have. Cancel safe, but it may be executed.
    pub async fn write(&self, operation: Operation, entries: Bytes) -> Result<Response, Rejection> {
        self.gate().restricted().operation(&operation)?;

        let answer = if lookups::is_needed(self.gate().restricted(), &operation) {
            self.propose_checked(operation).await?
        } else {
            let item = Item::Unnumbered(self.peer, operation).with_owner(|| self.context.local.owner(&self.permit));
            self.send(Errand::Propose(quotas::charged(&self.permit, item)), entries).await
        };

        quotas::note_response(&self.permit, &answer.response);
        self.context.local.metrics.failures.note_response(&answer.response);
        accepted(answer.response)
    }

    /// Like [`Self::write`], for a message of the persistent MQTT session that has this mark.
    pub async fn write_marked(&self, mark: u32, operation: Operation, entries: Bytes) -> Result<Response, Rejection> {
        self.gate().operation(&operation)?;

        let answer = self.send(Errand::Propose(Item::Marked(self.peer, mark, operation)), entries).await;
        self.context.local.metrics.failures.note_response(&answer.response);
        accepted(answer.response)
    }

    /// A page whose runs show their marks. It checks no permission, so only the node may read its result.
    pub(super) async fn fetch_marked(&self, fetch: &Fetch) -> Result<(Response, Bytes), Rejection> {
        let answer = self.send(Errand::FetchMarked(fetch.clone()), Bytes::new()).await;
        self.readable(answer, || Reader::Adapter)
    }

    /// Boxed, so that an append does not pay for its size, and other crates do not compile it again.
    fn propose_checked(&self, operation: Operation) -> BoxFuture<'_, Result<Answer, Rejection>> {
        let item = move |operation| Item::Unnumbered(self.peer, operation);
        Box::pin(lookups::propose(self.gate().restricted(), operation, &self.context.router, item))
    }

    async fn send(&self, errand: Errand, entries: Bytes) -> Answer {
        let errand = restricted(&self.permit, errand);
        let claimed =
            if let Errand::AsOwner { ownership, .. } = &errand { ownership.consumers.first().cloned() } else { None };

        let answer = self.context.router.ask(errand, entries).await;
        if let Some(consumer) = claimed {
            self.gate().note_response(&answer.response, |gate| gate.on_consumer(Row::Consume, &consumer));
        }
        answer
    }
}
