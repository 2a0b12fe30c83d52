//! Stores the body of a request as a message.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, Appended, DEAD_PREFIX, StreamConfig};

use super::log::Log;
use crate::http::asked::Asked;
use crate::http::error::{HttpError, ok};
use crate::http::message;
use crate::session::ClientSession;

/// Whether a message on this topic has no purpose but to be stored.
pub(in crate::http) fn is_store_topic(topic: &str) -> bool {
    ["$kv.", "$queue.", DEAD_PREFIX].iter().any(|prefix| topic.starts_with(prefix))
}

/// `POST /pub` with a message that must be stored.
pub(in crate::http) async fn publish(session: &mut ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let (topic, is_asked_for) = (asked.name.clone(), asked.parameters.text("level") == Some("durable"));
    if is_asked_for {
        asked.parameters.refuse(&["retain", "clear", "require-subscribers"], "it does not go with level=durable")?;
    }
    let append = Append { topic: topic.clone(), ttl_ms: asked.parameters.millis("ttl")?, ..Append::default() };
    let appended = store(&Log::of(session)?, append, None, asked).await.map_err(|HttpError(status, text)| {
        let advice = match status {
            StatusCode::NOT_FOUND if is_store_topic(&topic) => "use POST /push/QUEUE or PUT /kv/BUCKET/KEY",
            StatusCode::NOT_FOUND => "create one with PUT /streams/NAME",
            _ => return HttpError(status, text),
        };
        HttpError(status, format!("{text}: {advice}"))
    })?;
    let mut report = receipt("topic", &topic, appended);
    if !is_asked_for {
        let stored = u8::from(!appended.duplicate);
        (report["matched"], report["delivered"], report["dropped"]) = (stored.into(), stored.into(), 0.into());
    }
    Ok(ok(&report))
}

/// Creates `if_missing` if no stream stores the topic.
pub(super) async fn store(
    log: &Log,
    append: Append,
    if_missing: Option<StreamConfig>,
    asked: Asked,
) -> Result<Appended, HttpError> {
    let Asked { parameters, request, .. } = asked;
    let (id, limit) = (parameters.id()?, parameters.timeout(&log.context)?);
    let (headers, payload) = match append.delete {
        true => Default::default(),
        false => message::read(request, &parameters, &log.context).await?,
    };
    log.context.check_headers(&headers)?;
    let entry = Entry { id, headers: &headers, payload: &payload };
    match (log.append(&append, entry, limit).await, if_missing) {
        (Err(HttpError(StatusCode::NOT_FOUND, _)), Some(config)) => {
            log.ensure(config).await?;
            log.append(&append, entry, limit).await
        }
        (appended, _) => appended,
    }
}

pub(super) fn receipt(field: &str, name: &str, Appended { first_seq, duplicate, voters, .. }: Appended) -> Value {
    json!({
        field: name,
        "seq": first_seq,
        "stored": u8::from(!duplicate),
        "duplicates": u8::from(duplicate),
        "disks": voters / 2 + 1,
        "replicas": voters,
    })
}
