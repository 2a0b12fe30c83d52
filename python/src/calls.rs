//! Calling procedures.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use pyo3::prelude::*;
use sinew_client::{
    AnsweredBy, Answers, CallBuilder, CallError, CallSender, Mark, MissingNodes, PeerId, Request, SendError,
    ServiceInstance, Strategy,
};
use tokio::sync::Mutex;

use crate::arguments::{Options, configure, data, flag, headers, one_of, time, unknown};
use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::marks;
use crate::operation::{Operation, Outcome};
use crate::process::Owned;
use crate::serve::{Call, handled_call};
use crate::source::Source;
use crate::value::{header_list, made, none, value};

/// The node has just looked the procedure up for the call.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

fn builder(client: &Client, name: &str, options: &Options<'_>) -> PyResult<CallBuilder> {
    let call = client.sdk()?.calling(name).made_for(handled_call(options.py())?);
    configure(call, options, |call, option, given| match option {
        "timeout" => Ok(call.deadline(time(given)?)),
        "idle_timeout" => Ok(call.idle_timeout(time(given)?)),
        "headers" => headers(call, given, |call, key, value| call.header(key, value)),
        "priority" => Ok(call.priority(given.extract()?)),
        "key" => Ok(call.key(data(given)?.to_vec())),
        "window" => Ok(call.window(given.extract()?)),
        "idempotent" => flag(call, given, CallBuilder::idempotent),
        "patient" => flag(call, given, CallBuilder::patient),
        "hedged" => flag(call, given, CallBuilder::hedged),
        "endless" => flag(call, given, CallBuilder::endless),
        "instance" => Ok(call.instance(&instance(given)?)),
        "version" => Ok(call.version(given.extract::<&str>()?)),
        "parent" => parent(call, given),
        "fresh" => flag(call, given, CallBuilder::fresh),
        "strategy" => Ok(call.strategy(match given.extract()? {
            "balanced" => Strategy::Balanced,
            "fastest" => Strategy::Fastest,
            "round-robin" => Strategy::RoundRobin,
            _ => return one_of("balanced, fastest or round-robin"),
        })),
        _ => unknown(),
    })
}

fn parent(call: CallBuilder, given: &Bound<'_, PyAny>) -> PyResult<CallBuilder> {
    let Ok(incoming) = given.getattr("_call") else { return one_of("the sinew.Request of a handler") };
    if let Ok(incoming) = incoming.cast::<Call>() {
        return Ok(call.parent(incoming.get().request()?));
    }

    // The test of a handler has made this request itself.
    let request = Request::new("").with_deadline(time(&given.getattr("time_left")?)?);
    let request =
        headers(Ok(request), &given.getattr("headers")?, |request, key, value| request?.with_header(key, value))?;
    Ok(call.parent(&request.map_err(Failure::from)?))
}

fn instance(given: &Bound<'_, PyAny>) -> PyResult<ServiceInstance> {
    let text = given.getattr("provider").and_then(|text| text.extract::<String>());
    let Some(provider) = text.ok().and_then(|text| text.parse::<PeerId>().ok()) else {
        return one_of("a result of `lookup`, or the `answered_by` of a reply");
    };

    // A call needs only the provider and the number.
    Ok(ServiceInstance {
        node: provider,
        provider,
        instance: given.getattr("instance")?.extract()?,
        name: String::new(),
        metadata: Vec::new(),
        ttl_ms: 0,
        region: String::new(),
    })
}

fn calling(name: &str, call: impl Future<Output = Outcome> + Send + 'static) -> PyResult<Operation> {
    let name = name.to_owned();
    Operation::moved_if_long(call.map_err(move |failure| failure.calling(&name)))
}

fn answerer_row(by: &AnsweredBy) -> (String, u64, Option<String>) {
    (by.provider.to_string(), by.instance, by.version.clone())
}

/// Gives the result and its mark, and with `is_detailed` also its headers and who has answered. With `asks_subscribers`
/// it also reaches NATS and MQTT responders. With `needs_mark`, it adds the header of the mark that these bytes need.
#[pyfunction]
pub(crate) fn call(
    client: &Client,
    name: &str,
    body: &Bound<'_, PyAny>,
    options: &Options<'_>,
    asks_subscribers: bool,
    is_detailed: bool,
    needs_mark: bool,
) -> PyResult<Operation> {
    let mut call = builder(client, name, options)?;
    if needs_mark && let Some((key, value)) = marks::needed(body)?.map(Mark::header) {
        call = call.header(key, value);
    }

    let body = arrays::owned(body)?;
    let result = move |reply: sinew_client::Reply| {
        let mark = Mark::of(reply.headers());
        let (body, mark) = (arrays::received(reply.body.clone(), mark), marks::name(mark));
        match is_detailed {
            true => value((body, mark, header_list(reply.headers()), reply.answered_by().map(answerer_row))),
            false => value((body, mark)),
        }
    };
    let (sdk, procedure) = (client.sdk()?.clone(), name.to_owned());

    calling(name, async move {
        let outcome = if asks_subscribers { call.request(body).await } else { call.send(body).await };
        match outcome {
            Ok(reply) => Ok(result(reply)),
            Err(error) => Err(failure(&sdk, &procedure, error).await),
        }
    })
}

async fn failure(client: &sinew_client::Client, name: &str, error: CallError) -> Failure {
    match error {
        CallError::NoPeers => Failure::from(error).followed_by(&missing_nodes(client, name).await),
        _ => error.into(),
    }
}

/// Tells an outage from a procedure that nobody has ever provided. Empty if no node is missing.
pub(crate) async fn missing_nodes(client: &sinew_client::Client, name: &str) -> String {
    let missing = client.lookup_report(name, LOOKUP_TIMEOUT).await.map(|report| report.missing).unwrap_or_default();
    let own = client.connection().map(|connection| connection.node);
    MissingNodes(&MissingNodes::names(&missing, own)).to_string()
}

/// Gives the description, the version, the host, and the schemas as JSON.
#[pyfunction]
pub(crate) fn describe(client: &Client, name: &str, timeout: &Bound<'_, PyAny>) -> PyResult<Operation> {
    let (sdk, procedure, deadline) = (client.sdk()?.clone(), name.to_owned(), time(timeout)?);
    calling(name, async move {
        let told = sdk.describe(&procedure, deadline).await?;
        Ok(value((told.about, told.version, told.host, serde_json::to_string(&told.schema.unwrap_or_default())?)))
    })
}

/// Gives a source of answers, each as [`call`] gives its result, and a sender of items unless `body` is the one argument.
/// With `needs_answer`, an empty result counts as an answer if there was no other.
#[pyfunction]
pub(crate) fn open_call(
    client: &Client,
    name: &str,
    body: Option<&Bound<'_, PyAny>>,
    options: &Options<'_>,
    needs_answer: bool,
    is_detailed: bool,
) -> PyResult<Operation> {
    let (call, body) = (builder(client, name, options)?, body.map(arrays::owned).transpose()?);
    let procedure = Arc::from(name);
    let source = move |answers| marked_answers(answers, procedure, needs_answer, is_detailed);
    calling(name, async move {
        let Some(body) = body else {
            let (sender, answers) = call.open().await?;
            let sender = Arc::new(Mutex::new(Some(sender)));
            return Ok(made(move |_| Ok((source(answers)?, Sender(Owned::new(sender)?)))));
        };
        let answers = call.stream(body).await?;
        Ok(made(move |_| Ok((source(answers)?, None::<Sender>))))
    })
}

fn marked_answers(answers: Answers, name: Arc<str>, needs_answer: bool, is_detailed: bool) -> PyResult<Source> {
    Source::unfold(
        (answers, name, needs_answer, is_detailed),
        async |(mut answers, name, needs_answer, is_detailed): (Answers, Arc<str>, bool, bool)| {
            let answer = answers.next().await.or_else(|| needs_answer.then(|| Ok(Bytes::new())));
            let answer = answer.map(|answer| answer.map(|body| arrays::received(body, answers.mark())));
            let mark = marks::name(answers.mark());
            let answer = answer.map(|answer| answer.map_err(|error| Failure::from(error).calling(&name)));
            let row = answer.map(|answer| match is_detailed {
                true => Ok(value((answer?, mark, (), answers.answered_by().map(answerer_row)))),
                false => Ok(value((answer?, mark))),
            });
            (row, (answers, name, false, is_detailed))
        },
    )
}

/// Gives a source of each provider's node, id, instance, result or exception, and mark.
#[pyfunction]
pub(crate) fn gather(
    client: &Client,
    name: &str,
    body: &Bound<'_, PyAny>,
    answers: u16,
    options: &Options<'_>,
) -> PyResult<Operation> {
    let (call, body) = (builder(client, name, options)?.answers(answers), arrays::owned(body)?);
    let (sdk, procedure, called) = (client.sdk()?.clone(), name.to_owned(), name.to_owned());

    calling(name, async {
        let answers = call.gather(body).await?.or_else(move |error| {
            let (sdk, procedure) = (sdk.clone(), procedure.clone());
            async move { Err(failure(&sdk, &procedure, error).await) }
        });

        let answers = answers.boxed().map(move |answer| {
            let (answer, name) = (answer.map_err(|failure| failure.calling(&called))?, called.clone());
            Ok(made(move |py| {
                let result = match answer.result {
                    Ok(body) => value(arrays::received(body, answer.mark))(py)?,
                    Err(error) => Failure::from(error).calling(&name).exception(py)?.unbind(),
                };
                let (node, provider) = (answer.node.to_string(), answer.provider.to_string());
                Ok((node, provider, answer.instance, result, marks::name(answer.mark)))
            }))
        });
        Ok(made(|_| Source::new(answers)))
    })
}

/// The caller's half of a stream of items.
#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Sender(Owned<Arc<Mutex<Option<CallSender>>>>);

#[pymethods]
impl Sender {
    /// Gives `False` if the call has ended. Its answers then have the outcome.
    fn send(&self, item: &Bound<'_, PyAny>, mark: Option<&str>) -> PyResult<Operation> {
        let mark = marks::named(mark);
        let (sender, item) = (Arc::clone(self.0.get()?), arrays::owned(item)?);
        Operation::new(async move {
            let mut sender = sender.lock().await;
            let Some(sender) = &mut *sender else { return Ok(value(false)) };
            match sender.send_marked(item, mark).await {
                Err(SendError::Ended) => Ok(value(false)),
                sent => Ok(sent.map(|()| value(true))?),
            }
        })
    }

    fn finish(&self) -> PyResult<Operation> {
        let sender = Arc::clone(self.0.get()?);
        Operation::new(async move {
            let sender = sender.lock().await.take();
            if let Some(sender) = sender {
                let _answers_have_the_outcome = sender.finish().await;
            }
            Ok(none())
        })
    }
}
