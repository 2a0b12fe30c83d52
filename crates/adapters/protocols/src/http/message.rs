//! A message as an HTTP request or response.

use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use serde_json::Value;
use sinew_access::Permit;
use sinew_core::header_text;
use sinew_core::session::{CONTENT_TYPE, CORRELATION_ID};
use sinew_wire::rollout::VERSION_HEADER;
use sinew_wire::{DecodeError, Headers, Limit, Mark, Refusal, TRACEPARENT, encode_header};

use super::error::HttpError;
use super::parameters::Parameters;
use crate::context::Context;
use crate::intake::FREE_BYTES;
use crate::trace_context::{self, TRACESTATE};

/// Headers that have the same name in HTTP and in a message.
const UNCHANGED: [&str; 5] = [CONTENT_TYPE, CORRELATION_ID, TRACEPARENT, TRACESTATE, VERSION_HEADER];

/// Precedes the names of a message's other headers.
const PREFIX: &str = "msg-";

const JSON: &str = "application/json";

/// The encoded headers and the payload of a request.
pub(super) async fn read(
    request: Request,
    parameters: &Parameters,
    context: &Context,
) -> Result<(BytesMut, Bytes), HttpError> {
    if request.headers().get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        let text = "Content-Encoding is not supported: send the body as subscribers should get it";
        return Err(HttpError(StatusCode::UNSUPPORTED_MEDIA_TYPE, text.to_owned()));
    }
    let mut headers = BytesMut::new();
    let mut add = |key: &str, value: &[u8]| {
        encode_header(key, value, &mut headers).map_err(|error| match error {
            DecodeError::TooLarge { .. } => {
                context.over_limit(Limit::HeaderBytes, context.limits.message.headers).into()
            }
            error => HttpError::bad_request(error.to_string()),
        })
    };
    for (name, value) in request.headers().iter().filter(|(name, _)| name.as_str() != TRACESTATE) {
        let unchanged = UNCHANGED.into_iter().find(|known| known.eq_ignore_ascii_case(name.as_str()));
        if let Some(key) = unchanged.or_else(|| name.as_str().strip_prefix(PREFIX)) {
            add(key, value.as_bytes())?;
        }
    }
    for pair in parameters.all("header") {
        let invalid = || HttpError::bad_request(format!("parameter header={pair}: write it like header=KEY=VALUE"));
        let (key, value) = pair.split_once(['=', ':']).ok_or_else(invalid)?;
        add(key, value.as_bytes())?;
    }
    trace_context::add_state(request.headers().get_all(TRACESTATE).iter().map(HeaderValue::as_bytes), &mut headers);

    let payload = read_body(request.into_body(), context).await?;
    context.metrics.bytes_in.inc_by(payload.len() as u64);
    Ok((headers, payload))
}

/// Counts the body against the quota `rate` as it arrives. Waits or fails while the login has sent too much.
pub(super) async fn metered(request: Request, permit: &Permit) -> Result<Request, HttpError> {
    if permit.rate().is_none() || request.method().is_safe() {
        return Ok(request);
    }

    // A message can also consist of headers.
    let headers = request.headers().iter().filter(|(name, _)| name.as_str().starts_with(PREFIX));
    let url = request.uri().path_and_query().map_or(0, |url| url.as_str().len());
    let head = url + headers.map(|(_, value)| value.len()).sum::<usize>();
    let wait = permit.pace(head, Instant::now()).map_err(Refusal::from)?;
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }

    let permit = permit.clone();
    Ok(request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            permit.charge(frame.data_ref().map_or(0, Bytes::len), Instant::now());
            frame
        }))
    }))
}

pub(super) async fn read_body(mut body: Body, context: &Context) -> Result<Bytes, HttpError> {
    let limit = context.limits.message.payload;
    let announced = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let mut deadline = Instant::now() + context.limits.idle_timeout;
    let mut read = BytesMut::new();
    let mut ticket = None;

    loop {
        let least = announced.unwrap_or(read.len());
        if least > limit {
            return Err(context.over_limit(Limit::MessageBytes, limit).into());
        }
        if least > FREE_BYTES && ticket.is_none() {
            ticket = Some(context.intake.clone().ticket(announced.unwrap_or(limit)).await?);
            deadline = Instant::now() + context.limits.idle_timeout;
        }

        let frame = tokio::time::timeout_at(deadline.into(), body.frame()).await;
        let frame =
            frame.map_err(|_| HttpError(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time".to_owned()))?;
        let frame =
            frame.transpose().map_err(|error| HttpError::bad_request(format!("can't read the body: {error}")))?;
        let Some(frame) = frame else { return Ok(read.freeze()) };

        read.reserve(least.saturating_sub(read.len()));
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
    }
}

/// Whether the client's first choice is JSON. Generated clients choose their parser by the type of the response.
pub(super) fn wants_json(request: &Request) -> bool {
    request.headers().get(header::ACCEPT).is_some_and(names_json)
}

/// As [`read`], for the argument of a call. A JSON string or `null` gets its mark, or it would arrive as text.
pub(super) async fn read_argument(
    request: Request,
    parameters: &Parameters,
    context: &Context,
) -> Result<(BytesMut, Bytes), HttpError> {
    let is_typed = request.headers().get(header::CONTENT_TYPE).is_some_and(names_json);
    let (mut headers, payload) = read(request, parameters, context).await?;

    // httpx sends no body for `null`.
    let is_ambiguous = is_typed && (payload.is_empty() || Mark::for_json(&payload).is_some() && is_json(&payload));
    if is_ambiguous && Mark::of(Headers::decode(&headers).unwrap_or_default()).is_none() {
        let (key, value) = Mark::Json.header();
        encode_header(key, value.as_bytes(), &mut headers)
            .map_err(|_| context.over_limit(Limit::HeaderBytes, context.limits.message.headers))?;
    }
    Ok((headers, payload))
}

fn names_json(media_types: &HeaderValue) -> bool {
    media_types.as_bytes().starts_with(JSON.as_bytes())
}

fn is_json(payload: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(payload).is_ok()
}

/// The response for the reply to a call. Unless its sender has named a type, JSON is labelled as JSON, and text becomes a
/// JSON string if the client `wants_json`.
pub(super) fn reply(headers: Headers<'_>, payload: &[u8], wants_json: bool, context: &Context) -> Response {
    let mark = Mark::of(headers);
    if mark == Some(Mark::Bytes) || headers.iter().any(|(key, _)| key.eq_ignore_ascii_case(CONTENT_TYPE)) {
        return response(headers, payload, context);
    }

    // Without the mark of a text, an empty payload stands for no value.
    let is_text = mark == Some(Mark::Text) || !payload.is_empty() && !is_json(payload);
    let mut labelled = match std::str::from_utf8(payload) {
        Ok(text) if is_text && wants_json => {
            let mut quoted = response(headers, Value::from(text).to_string().as_bytes(), context);
            quoted.headers_mut().remove(format!("{PREFIX}{}", Mark::Text.header().0));
            quoted
        }
        Ok(text) if !is_text && !text.is_empty() => response(headers, payload, context),
        _ => return response(headers, payload, context),
    };
    labelled.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    labelled
}

/// Leaves out the headers whose keys HTTP does not allow.
pub(super) fn response(headers: Headers<'_>, payload: &[u8], context: &Context) -> Response {
    context.metrics.bytes_out.inc_by(payload.len() as u64);
    let mut response = Response::new(Bytes::copy_from_slice(payload).into());
    for (key, value) in headers {
        let prefix = if UNCHANGED.iter().any(|known| known.eq_ignore_ascii_case(key)) { "" } else { PREFIX };
        if let Ok(name) = HeaderName::try_from(format!("{prefix}{key}"))
            && let Some(Ok(value)) = header_text(key, value).map(|text| HeaderValue::from_bytes(text.as_bytes()))
        {
            response.headers_mut().append(name, value);
        }
    }
    let fallback =
        if std::str::from_utf8(payload).is_ok() { "text/plain; charset=utf-8" } else { "application/octet-stream" };
    response.headers_mut().entry(header::CONTENT_TYPE).or_insert_with(|| HeaderValue::from_static(fallback));
    response
}
