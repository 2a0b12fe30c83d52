//! The tasks that execute calls.

use std::any::Any;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_wire::call::{Answerer, Flags, MAX_CHUNK, Reply, Status, refused_body};
use sinew_wire::{Headers, Limit, Mark, Refusal, USE_AN_OBJECT, arrays};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::calls::transfer::{ItemReader, ItemWriter, NextItem};
use crate::clock::wait_for;
use crate::error::calls::AppError;
use crate::hooked;
use crate::hooks::{HandlerHook, Incoming};
use crate::serve::opening::{Opening, shortened};
use crate::serve::procedure::{IncomingCall, Procedure, ProviderPipe, ServeEnd, Spawn};
use crate::serve::reference::FailureReference;
use crate::serve::request::Request;
use crate::serve::response::{IntoResponse, Response};
use crate::serve::stopping::HANDLED_CALL;
use crate::state::{Shared, State};
use crate::trace::context::{Handled, Trace};
use crate::trace::handling;
use crate::trace::spans::HandlerSpan;

/// The application error code for an oversized result. An application error is used because callers of every version
/// read it as "executed".
const TOO_LARGE: u16 = 413;

/// The same for a result with arrays that JSON cannot hold.
const NOT_ACCEPTABLE: u16 = 406;

/// Returns a function that spawns a worker task for `handler`, inside the client's hook if it has one.
pub(crate) fn spawner<F, Fut, R>(shared: &Arc<Shared>, name: &str, handler: F) -> Spawn
where
    F: Fn(Request) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<R, AppError>> + Send + 'static,
    R: IntoResponse + 'static,
{
    let Some(hook) = shared.config.hooks.handlers.clone() else { return plain_spawner(shared, name, handler) };
    let boxed = move |request| handler(request).map(|result| result.map(R::into_response)).boxed();
    hooked_spawner(shared, name, hook, Arc::new(boxed))
}

type BoxedHandler = Arc<dyn Fn(Request) -> BoxFuture<'static, Result<Response, AppError>> + Send + Sync>;

fn hooked_spawner(shared: &Arc<Shared>, name: &str, hook: HandlerHook, handler: BoxedHandler) -> Spawn {
    let procedure = name.to_owned();
    plain_spawner(shared, name, move |request: Request| {
        let incoming = Incoming {
            name: procedure.clone(),
            caller: Some(request.caller),
            login: request.login.clone(),
            body: request.body.clone(),
            headers: Bytes::copy_from_slice(request.headers().as_bytes()),
        };
        let handler = Arc::clone(&handler);
        hooked::run(Arc::clone(&hook), incoming, move || handler(request))
    })
}

fn plain_spawner<F, Fut, R>(shared: &Arc<Shared>, name: &str, handler: F) -> Spawn
where
    F: Fn(Request) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<R, AppError>> + Send + 'static,
    R: IntoResponse + 'static,
{
    let handler = Arc::new((name.to_owned(), handler));
    // Weak, because the shared state owns the procedure.
    let shared = Arc::downgrade(shared);
    Box::new(move |procedure, call| {
        let Some(shared) = shared.upgrade() else { return };
        // Boxed, because tokio copies a future seven times on the way into its task, and this one has over 2 kB.
        tokio::spawn(Box::pin(work(Arc::clone(&handler), procedure, shared, call)));
    })
}

/// Executes `first`, then queued calls until there are none.
async fn work<F, Fut, R>(named: Arc<(String, F)>, procedure: Arc<Procedure>, shared: Arc<Shared>, first: IncomingCall)
where
    F: Fn(Request) -> Fut,
    Fut: Future<Output = Result<R, AppError>>,
    R: IntoResponse + 'static,
{
    let mut working = WorkerGuard { procedure: &procedure, done: false };
    let (name, handler) = &*named;
    let mut next = Some(first);
    while let Some(call) = next {
        let pipe = Arc::clone(&call.pipe);
        let lease = call.lease;
        let is_late = call.until.is_none() && procedure.handling.accepts_late;
        let opening = is_late.then(|| Opening { shared: Arc::clone(&shared), pipe: Arc::clone(&pipe) });
        let (slot, freed) = procedure.handling.holds_slots.then(oneshot::channel).unzip();

        let done = execute(name, handler, &shared, call, opening.as_ref(), slot).await;
        if let Some(opening) = opening.filter(|_| done.needs_acceptance()) {
            opening.accept();
        }

        // The node hears of a held slot before the reply, which would make it send the next call.
        let held = freed.and_then(|freed| still_held(freed, &done));
        if held.is_some() {
            shared.hold_slot(lease, &procedure);
        }
        answer(&shared, &procedure, &pipe, done).await;
        pipe.end(ServeEnd::Answered);
        if procedure.is_stopping() {
            shared.stopping_changed.notify_waiters();
        }

        // Handlers that never wait must not starve other tasks.
        tokio::task::consume_budget().await;
        next = match held {
            None => procedure.next(),
            Some(freed) => {
                let _sender_is_dropped = freed.await;
                shared.release_slot(lease, &procedure)
            }
        };
    }
    working.done = true;
}

/// Gives `freed` back if the call has ended while its handler still has the slot.
fn still_held(mut freed: oneshot::Receiver<()>, done: &Execution) -> Option<oneshot::Receiver<()>> {
    (matches!(done, Execution::Stopped) && freed.try_recv() == Err(TryRecvError::Empty)).then_some(freed)
}

/// Releases a worker's slot if its task dies, as it does when a handler's destructor panics.
struct WorkerGuard<'a> {
    procedure: &'a Procedure,
    done: bool,
}

impl Drop for WorkerGuard<'_> {
    fn drop(&mut self) {
        if !self.done {
            // Queued calls are lost with the task. The node ends them at their deadlines.
            while self.procedure.next().is_some() {}
        }
    }
}

/// The outcome of running a handler.
enum Execution {
    Result(Response),
    Error(AppError),
    Panicked(String),
    TooLarge,
    /// The call ended while the handler was running.
    Stopped,
    /// The call ended before the handler started.
    NotBegun,
}

impl Execution {
    /// Whether the reply can be sent only on an accepted stream. An error of one frame fails the opening instead.
    fn needs_acceptance(&self) -> bool {
        match self {
            Self::Result(_) => true,
            Self::Error(error) => error.body.len() > MAX_CHUNK,
            _ => false,
        }
    }

    /// Moves a text that the handler has not chosen into the log, and leaves a reference to it.
    fn without_unexpected_text(self, name: &str) -> Self {
        let log = |text: &str| FailureReference::new().log(name, text);
        match self {
            Self::Error(error) if error.is_unexpected => {
                Self::Error(AppError::new(error.code, log(&String::from_utf8_lossy(&error.body))))
            }
            Self::Panicked(text) => Self::Panicked(log(&text)),
            chosen => chosen,
        }
    }
}

async fn execute<F, Fut, R>(
    name: &str,
    handler: &F,
    shared: &Arc<Shared>,
    call: IncomingCall,
    opening: Option<&Opening>,
    slot: Option<oneshot::Sender<()>>,
) -> Execution
where
    F: Fn(Request) -> Fut,
    Fut: Future<Output = Result<R, AppError>>,
    R: IntoResponse + 'static,
{
    let (pipe, hides_failures) = (Arc::clone(&call.pipe), call.hides_failures);
    if pipe.has_ended() {
        return Execution::NotBegun;
    }
    let mut request = match request(shared, call, opening).await {
        Ok(request) => request,
        Err(done) => return done,
    };
    request.slot = slot;
    let (trace, until) = (Trace::of(request.headers()), request.until);
    let traced = HandlerSpan::start(Handled::Procedure(name), trace.as_ref());
    let span = traced.in_scope(|| tracing::debug_span!("serve", procedure = name, caller = %request.caller));
    let handling = async {
        let result = handler(request).await.map(IntoResponse::into_response);
        result.inspect_err(|error| handling::log_passed_on(name, Some(error.code), &error.body))
    };
    let mut handling = pin!(AssertUnwindSafe(handling::scope(trace, handling)).catch_unwind());
    let done = poll_fn(|cx| {
        let polled =
            HANDLED_CALL.sync_scope(pipe.call, || traced.in_scope(|| span.in_scope(|| handling.as_mut().poll(cx))));
        if let Poll::Ready(result) = polled {
            return Poll::Ready(match result {
                Ok(Ok(response)) => Execution::Result(response),
                Ok(Err(error)) => Execution::Error(error),
                Err(panic) => Execution::Panicked(panic_text(&*panic)),
            });
        }
        pipe.poll_ended(cx).map(|()| Execution::Stopped)
    })
    .await;

    match &done {
        Execution::Error(error) => traced.fail(|| shortened(&error.to_string()).to_owned()),
        Execution::Panicked(text) => traced.fail(|| format!("the handler has panicked: {text}")),
        Execution::Stopped if until.is_some_and(|until| until <= tokio::time::Instant::now()) => {
            traced.fail(|| "the deadline has passed".to_owned());
        }
        _ => {}
    }

    if hides_failures { done.without_unexpected_text(name) } else { done }
}

/// Receives the rest of the argument and builds the request.
async fn request(
    shared: &Arc<Shared>,
    mut call: IncomingCall,
    opening: Option<&Opening>,
) -> Result<Request, Execution> {
    if call.flags.contains(Flags::MORE) && !call.flags.contains(Flags::ITEMS_IN) {
        // The caller sends the rest of a large argument only after the acceptance.
        if let Some(opening) = opening {
            opening.accept();
        }

        let mut reader = ItemReader::new(Arc::clone(shared), Arc::clone(&call.pipe), call.extra_credit);
        match reader.body(&call.body).await {
            NextItem::Complete(body) => call.body = body,
            NextItem::TooLarge => return Err(Execution::TooLarge),
            NextItem::Ended(_) | NextItem::Whole(_) => return Err(Execution::NotBegun),
        }
    }
    Ok(Request::from_call(shared, call, opening.cloned()))
}

pub(super) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    shortened(text.unwrap_or("without a text")).to_owned()
}

/// A reply that is about to be sent.
struct PendingReply {
    status: Status,
    code: u16,
    headers: Bytes,
    body: Bytes,
}

impl PendingReply {
    fn failure(status: Status, code: u16, body: impl Into<Bytes>) -> Self {
        Self { status, code, headers: Bytes::new(), body: body.into() }
    }

    /// A result with arrays, for a node that knows none.
    fn as_json(response: &Response, limit: usize) -> Self {
        match arrays::value_as_json(&response.headers, &response.body, limit) {
            Ok((headers, json)) => Self { status: Status::Ok, code: 0, headers: headers.freeze(), body: json.into() },
            Err(error) => {
                let text = format!("the provider's node reads arrays only as JSON, but {error}");
                Self::failure(Status::Application, NOT_ACCEPTABLE, text)
            }
        }
    }

    /// The argument is larger than `limit`: the handler did not get it.
    fn refused_argument(limit: usize) -> Self {
        let refusal = Refusal::Limit { limit: Limit::CallBytes, allowed: limit as u64 };
        Self::failure(Status::Refused, 0, refused_body(&refusal))
    }

    /// A result, error body or item exceeds `limit`, after the handler has started.
    fn too_large(what: &str, limit: usize) -> Self {
        let text = format!("{what}, and its provider allows {limit} (max_call_bytes); {USE_AN_OBJECT}");
        Self::failure(Status::Application, TOO_LARGE, text)
    }
}

/// Sends the reply for an outcome.
async fn answer(shared: &Arc<Shared>, procedure: &Procedure, pipe: &Arc<ProviderPipe>, done: Execution) {
    let limit = shared.config.max_call_bytes;
    let mut pending = match done {
        Execution::Result(_) if pipe.is_mid_item() => {
            PendingReply::failure(Status::Unknown, 0, "the handler has ended in the middle of an item")
        }
        Execution::Result(response) if arrays::is_marked(&response.headers) && shared.state.lock().sends_json => {
            PendingReply::as_json(&response, limit)
        }
        Execution::Result(response) => {
            PendingReply { status: Status::Ok, code: 0, headers: response.headers.freeze(), body: response.body }
        }
        Execution::Error(error) => PendingReply::failure(Status::Application, error.code, error.body),
        Execution::Panicked(text) => PendingReply::failure(Status::Panicked, 0, text),
        Execution::TooLarge => PendingReply::refused_argument(limit),
        Execution::Stopped => return stopped(shared, procedure, pipe, true).await,
        Execution::NotBegun => return stopped(shared, procedure, pipe, false).await,
    };
    if pending.body.len() > limit {
        let (bytes, code) = (pending.body.len(), pending.code);
        let what = match pending.status {
            Status::Application => format!("application error {code} has {bytes} bytes of details"),
            _ => format!("the result is {bytes} bytes long"),
        };
        pending = PendingReply::too_large(&what, limit);
    }
    if pending.body.len() > MAX_CHUNK {
        let writer = ItemWriter::new(Arc::clone(shared), Arc::clone(pipe));
        let mark = Mark::of(Headers::decode(&pending.headers).unwrap_or_default());
        if writer.all_but_last(&mut pending.body, mark).await.is_err() {
            return stopped(shared, procedure, pipe, true).await;
        }
    }
    reply(shared, procedure, pipe, &pending).await;
}

/// Replies to a stopped call, if its caller still waits.
async fn stopped(shared: &Shared, procedure: &Procedure, pipe: &ProviderPipe, begun: bool) {
    let pending = match pipe.take_end() {
        Some(ServeEnd::TimedOut) => PendingReply::failure(Status::TimedOut, begun.into(), ""),
        Some(ServeEnd::TooLarge) => {
            PendingReply::too_large("an item of the caller's stream is longer", shared.config.max_call_bytes)
        }
        Some(ServeEnd::Withdrawn) => {
            let status = if begun { Status::Unknown } else { Status::NotSent };
            PendingReply::failure(status, 0, "its provider does not serve it any more")
        }
        Some(ServeEnd::Answered | ServeEnd::Cancelled | ServeEnd::Lost) | None => return,
    };
    reply(shared, procedure, pipe, &pending).await;
}

async fn reply(shared: &Shared, procedure: &Procedure, pipe: &ProviderPipe, pending: &PendingReply) {
    let reply = Reply {
        call: pipe.call,
        status: pending.status,
        code: pending.code,
        // Excludes this call.
        load: procedure.open_calls().saturating_sub(1).try_into().unwrap_or(u32::MAX),
        retry_after_ms: 0,
        health: procedure.health(),
        answerer: Answerer::default(),
        headers: Headers::decode(&pending.headers).unwrap_or_default(),
        body: &pending.body,
    };
    let send = |state: &mut State| {
        if !state.can_write(pipe.link) {
            return Some(());
        }
        if !state.has_call_room() || !state.turns.admit((pipe.call, false), reply.body.len()) {
            return None;
        }
        // The entry is gone if the call was cancelled or has expired.
        if state.serving.open.remove(&pipe.call).is_some() {
            state.batch.frames(|out| reply.encode(out));
        }
        Some(())
    };
    wait_for(&shared.call_room, || shared.with(send)).await;
}
