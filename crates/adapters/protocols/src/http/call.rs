//! `POST /req` with the options of a call. Unlike a plain request, it goes only to a service, and can stream its answer.

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use serde_json::{Value, json};
use sinew_access::{Permit, Verb};
use sinew_connection::End;
use sinew_services::calls::{StreamedAnswers, UnaryOptions, UnaryReply};
use sinew_survey::shown;
use sinew_wire::call::{GatheredItem, MAX_KEY, Status, Strategy};
use sinew_wire::rollout::{VERSION_HEADER, requested_version};
use sinew_wire::{Headers, Refusal, encode_call_header};

use super::asked::Asked;
use super::error::HttpError;
use super::events::{Events, Feed, respond};
use super::executed::Executed;
use super::message;
use super::parameters::Parameters;
use crate::context::Context;
use crate::json;
use crate::session::{ClientSession, reply_message};

/// Answers that are ready are sent together, until their chunk has this many bytes.
const CHUNK_BYTES: usize = 32 << 10;

const STRATEGIES: [(&str, Strategy); 4] = [
    ("balanced", Strategy::Balanced),
    ("fastest", Strategy::Fastest),
    ("round-robin", Strategy::RoundRobin),
    ("all", Strategy::All),
];

/// Whether the request has an option that means nothing to a subscriber.
pub(super) fn has_options(parameters: &Parameters) -> bool {
    let options =
        ["strategy", "key", "answers", "priority", "idempotent", "hedged", "fresh", "heartbeat", "stream", "version"];
    options.into_iter().any(|name| parameters.all(name).next().is_some())
}

/// Whether the client may neither call the name nor publish on it. It is refused as a call, which is what most want.
pub(super) fn is_denied(permit: &Permit, name: &str) -> bool {
    !permit.may(Verb::Call, name) && !permit.may(Verb::Publish, name)
}

/// Whether the request asks for a response that goes on.
pub(super) fn is_streamed(parameters: &Parameters) -> bool {
    parameters.switch("stream").unwrap_or(false) || parameters.text("strategy") == Some("all")
}

fn options<'a>(parameters: &'a Parameters, session: &ClientSession) -> Result<UnaryOptions<'a>, HttpError> {
    let mut options = UnaryOptions::default();
    options.timeout = parameters.timeout(session.context())?;
    options.strategy = parameters.choice("strategy", &STRATEGIES)?.unwrap_or_default();
    options.idempotent = parameters.switch("idempotent")?;
    options.hedged = parameters.switch("hedged")?;
    options.fresh = parameters.switch("fresh")?;
    if let Some(priority) = parameters.get("priority", |text| text.parse().map_err(|_| "write 0 to 255"))? {
        options.priority = priority;
    }

    if let Some(key) = parameters.text("key") {
        parameters.refuse(&["strategy"], "the key already chooses the provider")?;
        if key.len() > MAX_KEY {
            return Err(HttpError::bad_request(format!("parameter key is longer than {MAX_KEY} bytes")));
        }
        options.strategy = Strategy::Sticky;
        options.key = key.as_bytes();
    }

    let is_stream = parameters.switch("stream")?;
    if options.strategy == Strategy::All {
        options.answers = parameters.get("answers", |text| text.parse().map_err(|_| "write 0 to 65535"))?.unwrap_or(0);
    } else {
        parameters.refuse(&["answers"], "it needs strategy=all")?;
        if !is_stream {
            parameters.refuse(&["heartbeat"], "it needs stream or strategy=all")?;
        }
    }
    Ok(options)
}

/// The headers and the argument of the call. The parameter `version` becomes a header.
async fn read(request: Request, parameters: &Parameters, context: &Context) -> Result<(BytesMut, Bytes), HttpError> {
    let (mut headers, payload) = message::read_argument(request, parameters, context).await?;
    let Some(version) = parameters.text("version") else { return Ok((headers, payload)) };

    if !matches!(requested_version(Headers::decode(&headers).unwrap_or_default()), Ok(None)) {
        return Err(HttpError::bad_request(format!(
            "give either the parameter version or the header {VERSION_HEADER}"
        )));
    }
    let invalid = |error| HttpError::bad_request(format!("parameter version: {error}"));
    encode_call_header(VERSION_HEADER, version.as_bytes(), &mut headers).map_err(invalid)?;
    requested_version(Headers::decode(&headers).unwrap_or_default()).map_err(invalid)?;
    Ok((headers, payload))
}

/// Makes a call with one result.
pub(super) async fn call(session: &mut ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let Asked { name, parameters, request, .. } = asked;
    let mut options = options(&parameters, session)?;
    let wants_json = message::wants_json(&request);
    let (headers, payload) = read(request, &parameters, session.context()).await?;
    options.headers = Headers::decode(&headers).unwrap_or_default();

    let calling = session.caller().call_with(&name, &options, &payload);
    Ok(tokio::select! {
        biased;
        reply = calling => response(&name, &reply, options.headers, wants_json, session),
        reason = ended(session) => Executed::Maybe.mark(HttpError::from(reason)),
    })
}

/// Makes a call with a stream of answers. The response begins with the first answer or heartbeat, so a call that fails
/// before that has the status of its failure.
pub(super) async fn stream(mut session: ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let events = Events::new(&asked)?;
    let Asked { name, parameters, request, .. } = asked;
    let mut options = options(&parameters, &session)?;
    let (headers, payload) = read(request, &parameters, session.context()).await?;
    options.headers = Headers::decode(&headers).unwrap_or_default();

    let mut answers = session.caller().stream(&name, &options, &payload);
    let first = tokio::select! {
        biased;
        first = tokio::time::timeout(events.heartbeat, answers.next()) => first,
        reason = ended(&mut session) => return Ok(Executed::Maybe.mark(HttpError::from(reason))),
    };

    let mut feed = Answers { name, session, events, answers, is_gathered: options.strategy == Strategy::All };
    match first {
        Ok(Err(reply)) if reply.status != Status::Ok => {
            return Ok(response(&feed.name, &reply, options.headers, false, &feed.session));
        }
        Ok(answer) => feed.put(answer),
        Err(_) => feed.events.beat(),
    }
    Ok(respond(feed))
}

/// Waits until the node ends the session, for example because it drains. Cancel safe.
async fn ended(session: &mut ClientSession) -> Refusal {
    loop {
        if let Err(reason) = session.next(1).await {
            return reason;
        }
    }
}

/// `asked` are the headers of the request.
fn response(name: &str, reply: &UnaryReply, asked: Headers<'_>, wants_json: bool, session: &ClientSession) -> Response {
    let mut response = match node_error(&with_version(name, asked), reply) {
        Some(error) => error.into_response(),
        None => {
            let (headers, body) = reply_message(reply, asked);
            let wants_json = wants_json && reply.status == Status::Ok;
            message::reply(Headers::decode(&headers).unwrap_or_default(), &body, wants_json, session.context())
        }
    };

    match reply.status {
        Status::Ok => return response,
        Status::Application | Status::Panicked | Status::Unknown => *response.status_mut() = StatusCode::BAD_GATEWAY,
        Status::Overloaded => {
            let seconds = reply.retry_after_ms.div_ceil(1_000).max(1);
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        _ => {}
    }
    Executed::of(reply.status, reply.code).mark(response)
}

/// What an error calls the procedure.
fn with_version(name: &str, asked: Headers<'_>) -> String {
    match requested_version(asked) {
        Ok(Some(version)) => format!("version {version} of {name}"),
        _ => name.to_owned(),
    }
}

/// The error for a call that no provider has answered. `None` if the service has succeeded or failed.
fn node_error(name: &str, reply: &UnaryReply) -> Option<HttpError> {
    let unavailable = |text| HttpError(StatusCode::SERVICE_UNAVAILABLE, text);
    // Names the missing nodes that may have a provider.
    let missing = || {
        let text = String::from_utf8_lossy(&reply.body);
        text.find(';').map(|start| text[start..].to_owned()).unwrap_or_default()
    };

    Some(match reply.status {
        Status::Ok | Status::Application | Status::Panicked | Status::Unknown => return None,
        Status::NoProvider => HttpError(StatusCode::NOT_FOUND, format!("{name} has no provider{}", missing())),
        Status::NoPeers => {
            unavailable(format!("{name} has no provider here, and the other nodes do not answer{}", missing()))
        }
        Status::Overloaded => unavailable(format!("the providers of {name} are overloaded")),
        Status::NotSent => unavailable(format!("{name} was not called: {}", String::from_utf8_lossy(&reply.body))),
        Status::Cancelled => unavailable(format!("the call to {name} was cancelled")),
        Status::TimedOut => HttpError(StatusCode::GATEWAY_TIMEOUT, format!("{name} did not reply in time")),
        Status::Refused => reply.refusal.clone().unwrap_or(Refusal::Closed).into(),
    })
}

struct Answers {
    name: String,
    session: ClientSession,
    events: Events,
    answers: StreamedAnswers,
    /// The call went to all providers.
    is_gathered: bool,
}

impl Feed for Answers {
    async fn next_chunk(&mut self) -> Option<Bytes> {
        // The session goes first, so that a stream that is never empty does not hide its end.
        if self.events.is_waiting() {
            tokio::select! {
                biased;
                reason = ended(&mut self.session) => {
                    let failure = json!({ "error": reason.to_string(), "executed": Executed::Maybe.as_str() });
                    self.finish("failed", failure);
                    self.session.ended(&End::Closed(reason));
                }
                answer = self.answers.next() => self.put(answer),
                () = tokio::time::sleep(self.events.heartbeat) => self.events.beat(),
            }
        }

        while self.events.left > 0
            && self.events.bytes() < CHUNK_BYTES
            && let Some(answer) = self.answers.next().now_or_never()
        {
            self.put(answer);
        }
        self.events.take(self.session.context())
    }

    fn events(&self) -> &Events {
        &self.events
    }
}

impl Answers {
    fn put(&mut self, answer: Result<Bytes, UnaryReply>) {
        match answer {
            Ok(item) if self.is_gathered => self.events.message(None, &gathered(&item)),
            Ok(item) => self.events.message(None, &json::Payload::of(&item)),
            Err(reply) if reply.status == Status::Ok => {
                self.finish("end", json!({ "headers": shown::headers(&reply.headers) }));
            }
            Err(reply) => {
                let mut failure = failure(reply.status, reply.code, &reply.body);
                if let Some(HttpError(_, text)) = node_error(&self.name, &reply) {
                    failure["error"] = text.into();
                }
                self.finish("failed", failure);
            }
        }
    }

    fn finish(&mut self, event: &str, mut fields: Value) {
        fields["event"] = event.into();
        self.events.event(&fields);
        self.events.left = 0;
    }
}

fn failure(status: Status, code: u16, body: &[u8]) -> Value {
    let mut failure = if status == Status::Application { json!(json::Payload::of(body)) } else { json!({}) };
    failure["outcome"] = status.as_str().into();
    failure["executed"] = Executed::of(status, code).as_str().into();
    failure["error"] = match status {
        Status::Application => {
            failure["code"] = code.into();
            format!("the service failed with error {code}")
        }
        // The body of a refusal is not text.
        _ if body.is_empty() || status == Status::Refused => status.as_str().replace('_', " "),
        _ => String::from_utf8_lossy(body).into_owned(),
    }
    .into();
    failure
}

/// One provider's answer to a call to all.
fn gathered(item: &[u8]) -> Value {
    let Ok(GatheredItem { node, provider, instance, status, code, body }) = GatheredItem::decode(item) else {
        return failure(Status::Unknown, 0, b"the answer is damaged");
    };

    let mut answer = if status == Status::Ok { json!(json::Payload::of(body)) } else { failure(status, code, body) };
    answer["node"] = node.to_string().into();
    answer["provider"] = provider.to_string().into();
    if let Some(instance) = instance {
        answer["instance"] = instance.to_string().into();
    }
    answer
}
