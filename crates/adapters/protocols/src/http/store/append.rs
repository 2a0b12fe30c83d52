//! Stores the body of a request as a message.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use sinew_replica::serve::{AppendError, StoreClient};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, Appended, DEAD_PREFIX, Part, Rejection, StreamConfig};

use super::conditions;
use super::open::open;
use crate::context::Context;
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
    let store = open(session)?;
    let context = session.shared_context();
    let appended = store_body(&store, &context, append, None, asked).await.map_err(|HttpError(status, text)| {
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
pub(super) async fn store_body(
    store: &StoreClient,
    context: &Context,
    append: Append,
    if_missing: Option<StreamConfig>,
    asked: Asked,
) -> Result<Appended, HttpError> {
    let conditions = conditions::of_message(&asked)?;
    let Asked { parameters, request, .. } = asked;
    let id = parameters.id()?;
    let timed = store.within(parameters.timeout(context)?);

    let (headers, payload) = message::read(request, &parameters, context).await?;
    context.check_headers(&headers)?;
    let entry = Entry { id, headers: &headers, payload: &payload };
    let put = conditions.put(&append.topic, &headers)?;
    let part = Part::new(append, put, &entry);

    match (timed.put(part.clone(), entry, None).await, if_missing) {
        (Err(error), Some(config)) if lacks_stream(&error) => {
            store.ensure(&config).await?;
            Ok(timed.put(part, entry, None).await?)
        }
        (appended, _) => Ok(appended?),
    }
}

pub(super) const fn lacks_stream(error: &AppendError) -> bool {
    matches!(error, AppendError::Refused(Rejection::NoLog | Rejection::NoStreamFor(_)))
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
