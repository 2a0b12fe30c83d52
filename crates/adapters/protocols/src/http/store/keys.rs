//! The keys of buckets. A key's `ETag` is the [`Cursor`] of its revision.

use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use sinew_access::{Operation, Target};
use sinew_replica::serve::{AppendError, Cursor, Incarnation, StoreClient, StoredMessage, of_kind};
use sinew_topic::validate_topic;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{Append, Fetch, Rejection, Start, StreamConfig, StreamKind, check_name};
use sinew_wire::{Headers, Refusal};

use super::append::lacks_stream;
use super::conditions::{Conditions, Needs};
use super::pages::{Shape, fetch, forwards, shown};
use super::stale::{confirmed, listing};
use super::stored;
use crate::context::Context;
use crate::http::asked::{Asked, pattern};
use crate::http::error::{HttpError, marked, ok};
use crate::http::message;

pub(super) fn topic(bucket: &str, key: &str) -> Result<String, HttpError> {
    check_name(bucket)?;
    validate_topic(key).map_err(|error| HttpError::bad_request(format!("invalid key: {error}")))?;
    Ok(format!("$kv.{bucket}.{key}"))
}

fn tagged(tag: Cursor, response: impl IntoResponse) -> Response {
    ([(header::ETAG, format!("\"{tag}\""))], response).into_response()
}

pub(super) async fn list(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let keys = format!("$kv.{}.{}", asked.name, pattern(asked.parameters.text("match").unwrap_or(">")));
    page(store, asked, keys, true).await
}

async fn page(store: &StoreClient, asked: Asked, keys: String, current_only: bool) -> Result<Response, HttpError> {
    let (shape, start) = (Shape::new(&asked.parameters, stored::as_key)?, asked.parameters.start()?);
    let info = of_kind(store.find(&asked.name).await?, StreamKind::Bucket)?;
    let info = confirmed(store, info, &asked.parameters).await?;
    let mut fetch = Fetch { current_only, ..fetch(&info, Some(keys), start.unwrap_or(Start::First)) };
    // Replaced values are no loss in a listing, so it starts at the oldest that is left.
    fetch.from = fetch.from.max(info.first_seq);
    let keep = if current_only { |key: &StoredMessage| !key.run.label.deleted } else { |_: &StoredMessage| true };
    let is_stale = store.is_stale(&info).await;
    let ((rows, next), _) = forwards(store, fetch, shape, keep).await?;
    Ok(listing(json!({ "keys": shown(rows), "next": next }), is_stale))
}

pub(super) async fn get(store: &StoreClient, context: &Context, asked: Asked) -> Result<Response, HttpError> {
    let topic = topic(&asked.name, &asked.second)?;
    if asked.parameters.switch("history")? {
        return page(store, asked, topic, false).await;
    }
    asked.parameters.refuse(&["from", "limit", "preview"], "it needs history")?;

    let (value, is_copy) = store.reading_arrays(true).get_with_incarnation(&topic).await?;
    let is_stale = is_copy && store.is_lagging(&asked.name).await;
    let Some((value, bucket)) = value else {
        let error = HttpError(StatusCode::NOT_FOUND, format!("{}/{} has no value", asked.name, asked.second));
        return Ok(marked(error.into_response(), is_stale));
    };

    let tag = bucket.at(value.seq);
    if Conditions::of(asked.request.headers()).is_known(bucket, value.seq) {
        return Ok(marked(tagged(tag, StatusCode::NOT_MODIFIED), is_stale));
    }
    let value = match stored::converted(&value) {
        Ok(json) => json.unwrap_or(value),
        // With the tag, the client can still replace or delete exactly this revision.
        Err(error) => {
            return Ok(marked(tagged(tag, HttpError(StatusCode::NOT_ACCEPTABLE, error.to_string())), is_stale));
        }
    };
    let headers = Headers::decode(&value.headers).unwrap_or_default();
    Ok(marked(tagged(tag, message::response(headers, &value.payload, context)), is_stale))
}

pub(super) async fn write(
    store: &StoreClient,
    context: &Context,
    asked: Asked,
    delete: bool,
) -> Result<Response, HttpError> {
    let append = Append {
        topic: topic(&asked.name, &asked.second)?,
        ttl_ms: asked.parameters.millis("ttl")?,
        delete,
        ..Append::default()
    };
    let Asked { name: bucket, second: key, parameters, request } = asked;
    let conditions = Conditions::of(request.headers());
    let timeout = parameters.timeout(context)?;
    store.permit().authorize(Operation::Publish, Target::name(&append.topic)).map_err(Refusal::from)?;

    let (headers, payload) =
        if delete { Default::default() } else { message::read(request, &parameters, context).await? };
    context.check_headers(&headers)?;
    if sinew_wire::stream::Conditions::default().put(&append.topic, &headers)?.is_some() {
        return Err(HttpError::bad_request("the condition of a key goes into the header If-Match"));
    }

    let write = Write { append, entry: Entry { id: &[], headers: &headers, payload: &payload }, conditions, timeout };

    let outcome = match write.run(store).await {
        // A write that expects a value must not bring back a bucket that was removed.
        Err(error) if lacks_stream(&error) && !delete && !write.conditions.hold(Incarnation::default(), 0) => {
            Outcome::Unmet { current: 0 }
        }
        Err(error) if lacks_stream(&error) && !delete => {
            store.ensure(&StreamConfig::bucket(&bucket)).await?;
            write.run(store).await?
        }
        outcome => outcome?,
    };
    match outcome {
        Outcome::Stored { revision, tag } => {
            Ok(tagged(tag, ok(&json!({ "bucket": bucket, "key": key, "revision": revision }))))
        }
        Outcome::Unmet { current } => {
            Err(HttpError(StatusCode::PRECONDITION_FAILED, format!("the current revision is {current}")))
        }
    }
}

struct Write<'a> {
    append: Append,
    entry: Entry<'a>,
    conditions: Conditions,
    timeout: Duration,
}

enum Outcome {
    Stored { revision: u64, tag: Cursor },
    Unmet { current: u64 },
}

impl Write<'_> {
    async fn run(&self, store: &StoreClient) -> Result<Outcome, AppendError> {
        let started = Instant::now();
        let timed = || store.within(self.timeout.saturating_sub(started.elapsed()));

        let bucket = timed().incarnation_at(&self.append.topic).await?;
        let if_revision = match self.conditions.needs(bucket) {
            Needs::Nothing => None,
            Needs::Revision(revision) => Some(revision),
            Needs::OtherBucket => return Err(AppendError::Replaced),
            Needs::Current => {
                match timed().reading_arrays(true).get(&self.append.topic).await?.map_or(0, |value| value.seq) {
                    current if self.conditions.hold(bucket, current) => Some(current),
                    current => return Ok(Outcome::Unmet { current }),
                }
            }
        };

        let mut append = Append { if_revision, ..self.append.clone() };
        // The last attempt keeps some time, so that its outcome is known.
        while append.if_revision == if_revision || started.elapsed() < self.timeout.mul_f32(0.9) {
            match timed().append(&append, self.entry, if_revision.and(Some(bucket))).await {
                Ok(stored) => {
                    return Ok(Outcome::Stored { revision: stored.first_seq, tag: bucket.at(stored.first_seq) });
                }
                // Another client was faster, but its value meets the conditions too.
                Err(AppendError::Refused(Rejection::WrongRevision { current, .. }))
                    if self.conditions.hold(bucket, current) =>
                {
                    append.if_revision = Some(current)
                }
                Err(error) => return Err(error),
            }
        }
        Err(Rejection::Unavailable("other clients keep changing the key".to_owned()).into())
    }
}
