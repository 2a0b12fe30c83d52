//! The paths with a single response: `POST /pub`, `POST /req` and `GET /last`.

use std::time::Instant;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use sinew_core::request::SERVICE_ERROR_CODE;
use sinew_core::session::{Publish, PublishOptions, STATUS, Session, Subscribe};
use sinew_pubsub::{Queued, Slice, Wants};
use sinew_services::calls::missing_nodes_text;
use sinew_topic::{Pattern, validate_topic};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Headers, PublishResult, RefusedRun};

use super::asked::Asked;
use super::error::{HttpError, json_response, marked};
use super::executed::Executed;
use super::parameters::Parameters;
use super::{message, store};
use crate::context::Context;
use crate::session::{ClientSession, NO_RESPONDERS, find_header};

pub(super) async fn publish(session: &mut ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let levels = [("fire", Some(Wants::Queued)), ("acked", Some(Wants::Confirmed)), ("durable", None)];
    let level = asked.parameters.choice("level", &levels)?;
    let is_retained = asked.parameters.switch("retain")? || asked.parameters.switch("clear")?;
    let has_condition = store::has_condition(&asked, session.context());
    if has_condition && (level.flatten().is_some() || is_retained) {
        return Err(HttpError::bad_request("only a stream can check a condition: use level=durable, without retain"));
    }
    // A report of no subscribers would pass for success.
    if level == Some(None) || has_condition || store::is_store_topic(&asked.name) && !is_retained {
        return Box::pin(store::publish(session, asked)).await;
    }
    let (Asked { name: topic, parameters, request, .. }, level) = (asked, level.flatten());
    let (topic, id) = (topic.as_str(), parameters.id()?);
    let (required, deadline) = (parameters.switch("require-subscribers")?, parameters.timeout(session.context())?);
    let (headers, payload) = message::read(request, &parameters, session.context()).await?;
    let (options, entry) = (options(&parameters, &payload)?, Entry { id, headers: &headers, payload: &payload });
    session.show_reports();
    session.publish_now(topic, options, entry, |submission| {
        submission.wants = level.or(submission.wants);
        (submission.require_subscribers, submission.deadline) = (required, deadline);
    })?;
    loop {
        if let Queued::Published(result) = session.next(1).await? {
            return published(topic, &result, level == Some(Wants::Confirmed));
        }
    }
}

fn options(parameters: &Parameters, payload: &[u8]) -> Result<PublishOptions, HttpError> {
    let (retain, clear) = (parameters.switch("retain")?, parameters.switch("clear")?);
    if clear && !payload.is_empty() {
        return Err(HttpError::bad_request("clear takes no body"));
    }
    if retain && !clear && payload.is_empty() {
        return Err(HttpError::bad_request("retain needs a body; to delete the retained value, use clear=true"));
    }
    let ttl_ms = parameters.duration("ttl")?.filter(|ttl| !ttl.is_zero()).map_or(0, sinew_wire::ttl::of);
    Ok(PublishOptions { report: true, retain: retain || clear, ttl_ms })
}

fn published(topic: &str, result: &PublishResult, is_acked: bool) -> Result<Response, HttpError> {
    let &PublishResult { matched, delivered, dropped, unknown, duplicates, refusal, .. } = result;
    if let Some(refusal) = refusal {
        if let Some((status, reason)) = not_stored(refusal, unknown > 0) {
            return Err(HttpError(status, format!("published on {topic}, but {reason}")));
        }

        let (status, reason) = match refusal {
            RefusedRun::NoSubscribers => (StatusCode::NOT_FOUND, "it has no subscribers"),
            RefusedRun::Denied => (StatusCode::FORBIDDEN, "the access list does not allow it"),
            RefusedRun::RetainedFull => {
                let text =
                    format!("published on {topic}, but not retained: the node's retained values are at their limit");
                return Err(HttpError(StatusCode::INSUFFICIENT_STORAGE, text));
            }
            RefusedRun::RetainedQuota => {
                let text = format!("published on {topic}, but not retained: quota retained of this login reached");
                return Err(HttpError(StatusCode::TOO_MANY_REQUESTS, text));
            }
            RefusedRun::Draining => (StatusCode::SERVICE_UNAVAILABLE, "the node is shutting down"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "the node has no room for the message"),
        };
        return Err(HttpError(status, format!("not published on {topic}: {reason}")));
    }
    let mut body = json!({ "topic": topic, "matched": matched, "delivered": delivered, "dropped": dropped });
    for (name, count) in [("unknown", unknown), ("duplicates", duplicates.into())] {
        if count > 0 {
            body[name] = count.into();
        }
    }
    let status = if is_acked && delivered < matched { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::OK };
    Ok(json_response(status, &body))
}

const fn not_stored(refusal: RefusedRun, is_unknown: bool) -> Option<(StatusCode, &'static str)> {
    Some(match refusal {
        RefusedRun::StreamsUnknown => (StatusCode::GATEWAY_TIMEOUT, RefusedRun::STREAMS_UNKNOWN),
        RefusedRun::StoreUnavailable if is_unknown => {
            (StatusCode::GATEWAY_TIMEOUT, "its stream did not answer in time, and may still store it")
        }
        RefusedRun::StoreUnavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, "not stored: too many messages wait for the store")
        }
        RefusedRun::StoreFull => (StatusCode::INSUFFICIENT_STORAGE, "not stored: its stream or the disks are full"),
        RefusedRun::StoreRefused => {
            (StatusCode::CONFLICT, "not stored: it is too large for its stream, or the stream is read-only")
        }
        _ => return None,
    })
}

pub(super) async fn request(session: &mut ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let Asked { name, parameters, request, .. } = asked;
    let (name, limit) = (name.as_str(), parameters.timeout(session.context())?);
    let wants_json = message::wants_json(&request);
    let (headers, payload) = message::read_argument(request, &parameters, session.context()).await?;
    let (inbox, now) = (format!("_INBOX.{:032x}", rand::random::<u128>()), Instant::now());
    session.requests().report_no_responders = true;
    session.requests().timeout = limit;
    session.requests().last_call = None;
    session.subscribe(Subscribe { pattern: &inbox, ..Subscribe::default() }, now)?;
    let (topic, reply) = (name.as_bytes(), Some(inbox.as_str()));
    session.publish(Publish { topic, reply, headers: &headers, payload: &payload, ..Publish::default() }, now)?;
    session.flush(now);

    let late = |_| Err(HttpError(StatusCode::GATEWAY_TIMEOUT, format!("{name} did not reply within {limit:?}")));
    let reply = tokio::time::timeout(limit, next_message(session)).await.unwrap_or_else(late);

    // A subscriber may have executed a request that the service has not.
    let last_call = session.requests().last_call;
    let by_service = match last_call.map(|call| (Executed::of(call.status, call.code), call.has_subscribers)) {
        None | Some((Executed::No, true)) => Executed::Maybe,
        Some((executed, _)) => executed,
    };
    let slice = match reply {
        Ok(slice) => slice,
        Err(error) => return Ok(by_service.mark(error)),
    };

    let (headers, payload) = first(&slice);
    let is_from_node = slice.run().origin.instance == session.instance();
    if headers.get(STATUS) == Some(NO_RESPONDERS) {
        let may_know = session.requests().may_call(name);
        let unseen = if may_know { session.context().discovery.unseen(name) } else { Vec::new() };
        let missing = missing_nodes_text(&unseen, session.context().limits.node).unwrap_or_default();

        let error = HttpError(StatusCode::NOT_FOUND, format!("{name} has no subscriber and no service{missing}"));
        return Ok(if is_from_node { Executed::No } else { Executed::Maybe }.mark(error));
    }
    if is_from_node && !session.requests().may_call(name) {
        // The client may have lost its permission while the call was running.
        let executed = if last_call.is_some() { by_service } else { Executed::No };
        return Ok(executed.mark(HttpError(StatusCode::FORBIDDEN, String::from_utf8_lossy(payload).into_owned())));
    }
    let has_failed = find_header(headers, SERVICE_ERROR_CODE).is_some();
    let mut response = message::reply(headers, payload, wants_json && !has_failed, session.context());
    if has_failed {
        *response.status_mut() = StatusCode::BAD_GATEWAY;
    }
    Ok(if is_from_node { by_service } else { Executed::Yes }.mark(response))
}

async fn next_message(session: &mut ClientSession) -> Result<Slice, HttpError> {
    loop {
        if let Queued::Messages { slice, confirm, .. } = session.next(1).await? {
            confirm.into_iter().for_each(|token| session.confirm(token));
            return Ok(slice);
        }
    }
}

pub(super) async fn last(session: &mut ClientSession, topic: &str) -> Result<Response, HttpError> {
    validate_topic(topic).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let is_stale = is_retained_stale(session.context(), topic).await;

    let now = Instant::now();
    session.subscribe(Subscribe { pattern: topic, last: true, ..Subscribe::default() }, now)?;
    let response = match session.queue().pop(1, usize::MAX, now) {
        Some(Queued::Messages { slice, .. }) if slice.run().retained => {
            let (headers, payload) = first(&slice);
            message::response(headers, payload, session.context())
        }
        _ => HttpError(StatusCode::NOT_FOUND, format!("{topic} has no retained value")).into_response(),
    };
    Ok(marked(response, is_stale))
}

/// Whether the retained values of a pattern may be out of date. Call it before they are read, because it gives a node
/// that is catching up a moment. The subscription refuses an invalid pattern.
pub(super) async fn is_retained_stale(context: &Context, pattern: &str) -> bool {
    let Ok(pattern) = Pattern::parse(pattern) else { return false };
    !context.pubsub.are_retained_current(&pattern).await
}

/// The headers and the payload of the first message.
fn first(slice: &Slice) -> (Headers<'_>, &[u8]) {
    let entry = Entries::new(slice.block()).next();
    entry.map(|(_, entry)| (Headers::decode(entry.headers).unwrap_or_default(), entry.payload)).unwrap_or_default()
}
