//! Serving procedures. The SDK's handler only passes each call to Python and waits for the answer.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::{IntoPyObjectExt, intern};
use sinew_client::{
    AppError, CachePolicy, ItemSender, Items, Mark, Request, Response, Schema, SendError, ServeBuilder,
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::arguments::{Options, configure, flag, headers, metadata, time, unknown};
use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::lease::Offer;
use crate::marks::{self, MarkName};
use crate::operation::Operation;
use crate::process::Owned;
use crate::source::Source;
use crate::value::{HeaderList, header_list, made, none, value};

/// The highest concurrency of a procedure. Beyond it, calls wait for Python to take one.
pub(crate) const MAX_WAITING: usize = 1024;

/// A context variable with the number of the call whose handler runs the current code.
static HANDLED_CALL: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// The number of the call whose handler runs the current Python code, or has started its task.
pub(crate) fn handled_call(py: Python<'_>) -> PyResult<Option<u64>> {
    let Some(variable) = HANDLED_CALL.get(py) else { return Ok(None) };
    variable.bind(py).call_method1(intern!(py, "get"), (py.None(),))?.extract()
}

/// Gives the source of calls, and the operation that announces the procedure. `in_threads` says that the handler cannot
/// be stopped, so that it keeps its slot until it has answered.
#[pyfunction]
pub(crate) fn serve(
    client: &Client,
    name: &str,
    streams: bool,
    in_threads: bool,
    description: (String, String),
    options: &Options<'_>,
) -> PyResult<(Source, Operation)> {
    let builder = builder(client, name, in_threads, &description, options)?;
    let (waiting, mut taken) = mpsc::channel::<Incoming>(MAX_WAITING);
    let calls = futures::stream::poll_fn(move |cx| taken.poll_recv(cx))
        .filter(|call| std::future::ready(!call.ended.is_cancelled()))
        .map(|call| Ok(made(|_| Call::new(Arc::new(call)))));
    let handler = move |request| hand_over(request, waiting.clone());
    let announce = async move {
        let serving = if streams { builder.stream_handler(handler).await } else { builder.handler(handler).await };
        Ok(Offer::Served(serving?).into_lease())
    };
    Ok((Source::new(calls)?, Operation::new(announce)?))
}

/// The description has the handler's docstring, and its schemas as JSON.
pub(crate) fn builder(
    client: &Client,
    name: &str,
    in_threads: bool,
    (docstring, schema): &(String, String),
    options: &Options<'_>,
) -> PyResult<ServeBuilder> {
    let builder = configure(client.sdk()?.serve(name), options, set)?.default_about(docstring);
    Ok(described(if in_threads { builder.holds_slots() } else { builder }, name, schema))
}

/// The program has not asked for a schema, so one that is too large or too deep must not keep it from serving.
fn described(builder: ServeBuilder, name: &str, schema: &str) -> ServeBuilder {
    match serde_json::from_str::<Schema>(schema) {
        _ if schema == "{}" => builder,
        Ok(schema) if schema.fits() => builder.schema(schema),
        _ => {
            tracing::warn!("{name} offers no schema, because its types are too large for {} bytes", Schema::MAX_BYTES);
            builder
        }
    }
}

fn set(builder: ServeBuilder, name: &str, given: &Bound<'_, PyAny>) -> PyResult<ServeBuilder> {
    match name {
        "concurrency" => Ok(builder.concurrency(given.extract()?)),
        "batch_wait" => Ok(builder.batch_wait(time(given)?)),
        "ttl" => Ok(builder.ttl(time(given)?)),
        "about" => Ok(builder.about(given.extract::<&str>()?)),
        "version" => Ok(builder.version(given.extract::<&str>()?)),
        "weight" => Ok(builder.weight(given.extract()?)),
        "metadata" => {
            Ok(metadata(given)?.into_iter().fold(builder, |builder, (key, text)| builder.metadata(key, text)))
        }
        "idempotent" => flag(builder, given, ServeBuilder::idempotent),
        "endless" => flag(builder, given, ServeBuilder::endless),
        "accept_late" => flag(builder, given, ServeBuilder::accept_late),
        "cache" => {
            let millis = |field| PyResult::Ok(time(&given.getattr(field)?)?.as_millis().try_into().unwrap_or(u32::MAX));
            let policy = CachePolicy {
                ttl_ms: millis("ttl")?,
                negative_ttl_ms: millis("error_ttl")?,
                max_bytes: given.getattr("max_bytes")?.extract()?,
                vary: given.getattr("vary")?.extract()?,
            };
            Ok(builder.cache(if given.getattr("shared")?.extract()? { policy.shared() } else { policy }))
        }
        _ => unknown(),
    }
}

/// The SDK drops this future when the call is cancelled or its deadline passes.
async fn hand_over(request: Request, waiting: mpsc::Sender<Incoming>) -> Result<Response, AppError> {
    let (call, answer) = Incoming::new(request);
    let _nobody_answers_then = waiting.send(call).await;
    answer.await
}

pub(crate) struct Incoming {
    /// Without its streams, which have locks of their own.
    request: Request,
    wants_items: bool,
    items: tokio::sync::Mutex<Items>,
    sender: tokio::sync::Mutex<ItemSender>,
    /// Dropped when the handler's thread is done with the call.
    slot: Mutex<Option<oneshot::Sender<()>>>,
    answer: Mutex<Option<oneshot::Sender<Result<Response, AppError>>>>,
    ended: CancellationToken,
}

impl Incoming {
    /// Also gives the wait for Python's answer. Python sees the call as ended when that wait is over or dropped.
    pub(crate) fn new(mut request: Request) -> (Self, impl Future<Output = Result<Response, AppError>>) {
        let (answer, answered) = oneshot::channel();
        let ended = CancellationToken::new();
        let ends = ended.clone().drop_guard();
        let call = Self {
            wants_items: request.wants_items(),
            items: std::mem::take(&mut request.items).into(),
            sender: std::mem::take(&mut request.sender).into(),
            slot: Mutex::new(request.take_slot()),
            request,
            answer: Mutex::new(Some(answer)),
            ended,
        };

        (call, async move {
            let _ends = ends;
            answered.await.unwrap_or_else(|_| Err(AppError::text("the handler has ended without an answer")))
        })
    }
}

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Call {
    incoming: Owned<Arc<Incoming>>,
    /// The argument and each `Request` of the handler and its hooks share one copy.
    body: OnceLock<Py<PyAny>>,
}

impl Call {
    pub(crate) fn new(call: Arc<Incoming>) -> PyResult<Self> {
        Ok(Self { incoming: Owned::new(call)?, body: OnceLock::new() })
    }

    pub(crate) fn request(&self) -> PyResult<&Request> {
        Ok(&self.incoming.get()?.request)
    }

    fn answer(&self, result: Result<Response, AppError>) -> PyResult<()> {
        let call = self.incoming.get()?;
        *call.slot.lock() = None;

        if let Some(answer) = call.answer.lock().take() {
            let _caller_is_gone = answer.send(result);
        }
        Ok(())
    }
}

#[pymethods]
impl Call {
    /// Marks the current context as that of this call's handler. `false` if the call has gone back to the node.
    fn enter(&self, py: Python<'_>) -> PyResult<bool> {
        let create = || py.import("contextvars")?.call_method1("ContextVar", ("sinew.call",)).map(Bound::unbind);
        let variable = HANDLED_CALL.get_or_try_init(py, create)?;

        variable.call_method1(py, intern!(py, "set"), (self.request()?.number(),))?;
        Ok(self.request()?.begin())
    }

    fn is_traced(&self) -> PyResult<bool> {
        Ok(self.request()?.headers().get("traceparent").is_some())
    }

    fn body(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let request = self.request()?;
        if let Some(body) = self.body.get() {
            return Ok(body.clone_ref(py));
        }

        let body = arrays::received(request.body.clone(), Mark::of(request.headers())).into_py_any(py)?;
        Ok(self.body.get_or_init(|| body).clone_ref(py))
    }

    fn mark(&self) -> PyResult<MarkName> {
        Ok(marks::name(Mark::of(self.request()?.headers())))
    }

    /// The headers, the caller's id and login, and the seconds until the deadline.
    fn details(&self) -> PyResult<(HeaderList, String, Option<String>, f64)> {
        let request = self.request()?;
        let left = request.time_left().as_secs_f64();
        Ok((header_list(request.headers()), request.caller.to_string(), request.login.clone(), left))
    }

    /// The seconds left to an endless stream, which change when it is accepted. `None` for any other call.
    fn endless_time_left(&self) -> PyResult<Option<f64>> {
        let request = self.request()?;
        Ok(request.is_endless().then(|| request.time_left().as_secs_f64()))
    }

    fn accept(&self) -> PyResult<()> {
        self.request().map(Request::accept)
    }

    /// Gives the code of the error that the handler should raise.
    fn decline(&self, reason: &str) -> PyResult<u16> {
        let call = self.incoming.get()?;
        // The handler is about to end, and the next stream should find its slot free.
        *call.slot.lock() = None;
        Ok(call.request.decline(reason).code)
    }

    fn wants_items(&self) -> PyResult<bool> {
        Ok(self.incoming.get()?.wants_items)
    }

    fn has_ended(&self) -> PyResult<bool> {
        Ok(self.incoming.get()?.ended.is_cancelled())
    }

    fn ended(&self) -> PyResult<Operation> {
        let ended = self.incoming.get()?.ended.clone();
        Operation::new(async move {
            ended.cancelled().await;
            Ok(none())
        })
    }

    /// The caller's next item with its mark, or `None` after the last of a complete stream.
    fn receive(&self) -> PyResult<Operation> {
        let call = Arc::clone(self.incoming.get()?);
        Operation::new(async move {
            let next = async {
                let mut items = call.items.lock().await;
                let item = items.next().await?;
                Some((arrays::received(item, items.mark()), marks::name(items.mark())))
            };
            let item = call.ended.run_until_cancelled(next).await;
            Ok(value(item.ok_or(SendError::Ended)?))
        })
    }

    fn send(&self, item: &Bound<'_, PyAny>, mark: Option<&str>) -> PyResult<Operation> {
        let mark = marks::named(mark);
        let (call, item) = (Arc::clone(self.incoming.get()?), arrays::owned(item)?);
        Operation::new(async move {
            call.sender.lock().await.send_marked(item, mark).await?;
            Ok(none())
        })
    }

    #[pyo3(signature = (body, mark, headers = None))]
    fn reply(&self, body: &Bound<'_, PyAny>, mark: Option<&str>, headers: Option<&Bound<'_, PyAny>>) -> PyResult<()> {
        let mut response = Ok(Response::new(arrays::owned(body)?));
        if let Some(given) = headers {
            response = self::headers(response, given, |response, key, value| response?.header(key, value))?;
        }
        if let Some((key, value)) = marks::named(mark).map(Mark::header) {
            response = response.and_then(|response| response.header(key, value));
        }
        self.answer(Ok(response.map_err(Failure::from)?))
    }

    /// Like `reply`, with the mark that these bytes need.
    fn reply_bytes(&self, body: &Bound<'_, PyAny>) -> PyResult<()> {
        self.reply(body, marks::name(marks::needed(body)?), None)
    }

    /// A new reference and the caller's text with it, or `None` if the caller may see an unexpected failure's text.
    fn failure_reference(&self) -> PyResult<Option<(String, String)>> {
        Ok(self.request()?.failure_reference().map(|reference| (reference.to_string(), reference.notice())))
    }

    fn fail(&self, code: u16, body: &[u8]) -> PyResult<()> {
        self.answer(Err(AppError::new(code, Bytes::copy_from_slice(body))))
    }
}
