//! Sends stream requests, and repeats them while the log is unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use sinew_connection::clock;
use sinew_wire::stream::{self, Fetch, MAX_REQUEST_HEAD, Operation, Rejection, Request, Response};
use sinew_wire::{DecodeError, Frame};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::error::StreamError;
use super::pages::{self, Pages};
use super::receipt::Receipt;
use super::table::OpenRead;
use super::writes::{NO_ANSWER, NOT_CONNECTED, Writes, backoff};
use crate::clock::{deadline_in, wait_for};
use crate::state::{LinkPhase, Shared, State};

/// How often the timers of open writes are checked.
const TICK: Duration = Duration::from_millis(10);

/// A response with its entries.
pub(super) type Answer = Result<(Response, Bytes), StreamError>;

impl Shared {
    pub(crate) fn on_stream_frame(&self, frame: Frame<'_>) -> Result<(), DecodeError> {
        let (id, response, entries) = stream::decode(frame.body)?;
        let entries = frame.keep(entries);
        self.with(|state| state.streams.on_response(id, response, entries));
        Ok(())
    }

    /// Waits until the application has a result for each write, so that closing loses no acknowledgement.
    pub(crate) async fn settle_writes(&self) {
        let signals = Arc::clone(&self.state.lock().streams.signals);
        wait_for(&signals.ended, || self.state.lock().streams.writes.is_settled().then_some(())).await;
    }

    /// Sends a request that is safe to repeat, until it is answered or `limit` is over.
    pub(super) async fn ask_within(&self, request: &Request, limit: Duration) -> Answer {
        let mut problem = NO_ANSWER.to_owned();
        let id = AtomicU64::new(0);
        let answer = self.await_read(&id, limit, self.repeat_as(request, &id, &mut problem)).await;

        answer.unwrap_or_else(|_| {
            let is_slow = problem == NO_ANSWER && self.arriving().is_some();
            Err(if is_slow { Rejection::slow_link() } else { Rejection::Unavailable(problem) }.into())
        })
    }

    pub(super) async fn ask(&self, request: &Request) -> Answer {
        self.ask_within(request, self.config.stream_timeout).await
    }

    /// Repeats a request in a task of its own, so that no response is lost when the caller is cancelled.
    pub(super) fn poll(self: &Arc<Self>, request: Request, with_timeout: bool) -> AbortOnDropHandle<Answer> {
        let shared = Arc::clone(self);
        self.clock.spawn(async move {
            if with_timeout { shared.ask(&request).await } else { shared.repeat(&request, &mut String::new()).await }
        })
    }

    pub(super) async fn repeat(&self, request: &Request, problem: &mut String) -> Answer {
        self.repeat_as(request, &AtomicU64::new(0), problem).await
    }

    /// Keeps the id of the current attempt in `id`.
    async fn repeat_as(&self, request: &Request, id: &AtomicU64, problem: &mut String) -> Answer {
        let mut failures = 0_u32;
        loop {
            match self.attempt(request, &[], id).await {
                Err(StreamError::Rejected(Rejection::Unavailable(reason))) => *problem = reason,
                Ok((Response::Interrupted, _)) => {}
                answer => return answer,
            }
            self.clock.sleep_until(deadline_in(backoff(failures))).await;
            failures = failures.saturating_add(1);

            if matches!(request, Request::Pull(_)) {
                self.let_verdicts_pass().await;
            }
        }
    }

    pub(super) async fn ask_once(&self, request: &Request, entries: &[u8]) -> Answer {
        self.attempt(request, entries, &AtomicU64::new(0)).await
    }

    async fn attempt(&self, request: &Request, entries: &[u8], id: &AtomicU64) -> Answer {
        let (sender, response) = oneshot::channel();
        id.store(self.send_read(request, entries, OpenRead::Single(sender))?, Ordering::Relaxed);
        match response.await {
            Ok((Response::Rejected(rejection) | Response::NotExecuted(rejection), _)) => Err(rejection.into()),
            Ok(answer) => Ok(answer),
            Err(_disconnected) => Ok((Response::Interrupted, Bytes::new())),
        }
    }

    /// Requests several pages at once. `None` while disconnected.
    pub(super) fn fetch_pages(&self, fetch: &Fetch, count: u8) -> Option<Pages> {
        let (sender, mut pages) = pages::channel(count);
        pages.id = self.send_read(&Request::FetchPages(fetch.clone(), count), &[], OpenRead::Pages(sender)).ok()?;
        Some(pages)
    }

    /// Returns the id of the request.
    fn send_read(&self, request: &Request, entries: &[u8], read: OpenRead) -> Result<u64, StreamError> {
        check_size(request)?;
        self.with(|state| {
            state.check_streams()?;
            if state.phase != LinkPhase::Up {
                return Err(StreamError::from(Rejection::Unavailable(NOT_CONNECTED.to_owned())));
            }
            let id = state.streams.add_read(request, read);
            state.batch.frames(|out| stream::encode_frame(id, request, entries, out));
            Ok(id)
        })
    }

    /// Executes a write that carries no message.
    pub(super) async fn execute(self: &Arc<Self>, operation: Operation) -> Result<(), StreamError> {
        check_size(&operation)?;
        self.write_when_room(|writes| writes.push(operation, None, false, clock::now())).await?.await.map(drop)
    }

    /// Runs `add` when there is room for a write, after all earlier callers. Cancel safe.
    pub(super) async fn write_when_room(
        self: &Arc<Self>,
        add: impl FnOnce(&mut Writes) -> Receipt,
    ) -> Result<Receipt, StreamError> {
        let mut add = Some(add);
        let mut attempt = |state: &mut State| match state.check_streams() {
            Ok(()) => add.take_if(|_| state.streams.writes.has_room()).map(|add| Ok(self.write(state, add))),
            Err(error) => Some(Err(error)),
        };
        let at_once = self.with(|state| {
            let nobody_waits = state.streams.signals.turn.try_lock().is_ok();
            nobody_waits.then(|| attempt(state)).flatten().ok_or_else(|| Arc::clone(&state.streams.signals))
        });
        let signals = match at_once {
            Ok(result) => return result,
            Err(signals) => signals,
        };
        let in_turn = async {
            let _turn = tokio::task::coop::unconstrained(signals.turn.lock()).await;
            wait_for(&signals.ended, || self.with(&mut attempt)).await
        };
        // Boxed, so that the common path does not carry the timer.
        let added = Box::pin(self.clock.timeout_at(deadline_in(self.config.stream_timeout), in_turn)).await;
        added
            .unwrap_or_else(|_| Err(Rejection::Unavailable("too many earlier writes are unanswered".to_owned()).into()))
    }

    /// Adds a write without waiting for room.
    pub(super) fn write(self: &Arc<Self>, state: &mut State, add: impl FnOnce(&mut Writes) -> Receipt) -> Receipt {
        let receipt = add(&mut state.streams.writes);
        state.streams.watch();
        if state.phase == LinkPhase::Closed && state.connection.is_none() {
            state.streams.close();
        } else if !std::mem::replace(&mut state.streams.ticking, true) {
            self.clock.runtime().spawn(Arc::clone(self).run_write_timers());
        }
        state.streams.update_due();
        receipt
    }

    async fn run_write_timers(self: Arc<Self>) {
        let tick = |state: &mut State| {
            let streams = &mut state.streams;
            streams.writes.tick(self.config.stream_timeout, clock::now());
            streams.update_due();
            streams.signals.ended.notify_waiters();
            streams.ticking = !streams.writes.is_empty();
            streams.ticking
        };
        while self.with(tick) {
            tokio::time::sleep(TICK).await;
        }
    }
}

impl State {
    fn check_streams(&self) -> Result<(), StreamError> {
        if self.is_closed() {
            return Err(self.end_error(StreamError::Closed, |reason| Rejection::Denied(reason.to_string()).into()));
        }
        Ok(())
    }
}

/// The node would close the connection on a much larger request.
pub(super) fn check_size(head: &impl serde::Serialize) -> Result<(), Rejection> {
    let fits = sinew_wire::codec::encode(head).len() <= MAX_REQUEST_HEAD - 64;
    if fits { Ok(()) } else { Err(Rejection::Invalid("the names and patterns in the request are too long".to_owned())) }
}
