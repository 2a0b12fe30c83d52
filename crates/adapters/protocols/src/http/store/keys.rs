//! The keys of buckets. A key's revision is its `ETag`.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use sinew_topic::validate_topic;
use sinew_wire::Headers;
use sinew_wire::stream::{Append, Fetch, Start, StreamConfig, StreamKind, check_name};

use super::append::store;
use super::log::{Log, of_kind};
use super::pages::{Shape, fetch, forwards, shown};
use super::stored::Stored;
use crate::http::asked::{Asked, pattern};
use crate::http::error::{HttpError, ok};
use crate::http::message;

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, PartialEq, Eq)]
enum Tags {
    Any,
    Revisions(Vec<u64>),
}

impl Tags {
    /// A proxy that compresses makes tags weak, and a shell removes their quotes.
    fn of(headers: &HeaderMap, name: &HeaderName) -> Option<Self> {
        let lists: Vec<_> = headers.get_all(name).iter().map(|list| String::from_utf8_lossy(list.as_bytes())).collect();
        let tags: Vec<_> = lists.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
        let revisions = tags.iter().filter_map(|tag| tag.trim_start_matches("W/").trim_matches('"').parse().ok());
        (!tags.is_empty()).then(|| if tags.contains(&"*") { Self::Any } else { Self::Revisions(revisions.collect()) })
    }

    /// A key without a value has revision 0.
    fn contain(&self, revision: u64) -> bool {
        match self {
            Self::Any => revision > 0,
            Self::Revisions(revisions) => revisions.contains(&revision),
        }
    }
}

fn topic(Asked { name: bucket, second: key, .. }: &Asked) -> Result<String, HttpError> {
    check_name(bucket)?;
    validate_topic(key).map_err(|error| HttpError::bad_request(format!("invalid key: {error}")))?;
    Ok(format!("$kv.{bucket}.{key}"))
}

fn tagged(revision: u64, response: impl IntoResponse) -> Response {
    ([(header::ETAG, format!("\"{revision}\""))], response).into_response()
}

pub(super) async fn list(log: &Log, asked: Asked) -> Result<Response, HttpError> {
    let keys = format!("$kv.{}.{}", asked.name, pattern(asked.parameters.text("match").unwrap_or(">")));
    page(log, asked, keys, true).await
}

async fn page(log: &Log, asked: Asked, keys: String, current_only: bool) -> Result<Response, HttpError> {
    let (shape, start) = (Shape::new(&asked.parameters, Stored::as_key)?, asked.parameters.start()?);
    let info = of_kind(log.find(&asked.name).await?, StreamKind::Bucket)?;
    let mut fetch = Fetch { current_only, ..fetch(&info, Some(keys), start.unwrap_or(Start::First)) };
    // Replaced values are no loss in a listing, so it starts at the oldest that is left.
    fetch.from = fetch.from.max(info.first_seq);
    let keep = if current_only { |key: &Stored| !key.run.label.deleted } else { |_: &Stored| true };
    let (rows, next) = forwards(log, fetch, shape, keep).await?;
    Ok(ok(&json!({ "keys": shown(rows), "next": next })))
}

pub(super) async fn get(log: &Log, asked: Asked) -> Result<Response, HttpError> {
    let topic = topic(&asked)?;
    if asked.parameters.switch("history")? {
        return page(log, asked, topic, false).await;
    }
    asked.parameters.refuse(&["from", "limit", "preview"], "it needs history")?;
    let Some(value) = log.get(topic).await? else {
        return Err(HttpError(StatusCode::NOT_FOUND, format!("{}/{} has no value", asked.name, asked.second)));
    };
    if Tags::of(asked.request.headers(), &header::IF_NONE_MATCH).is_some_and(|known| known.contain(value.seq)) {
        return Ok(tagged(value.seq, StatusCode::NOT_MODIFIED));
    }
    let (headers, payload) = (Headers::decode(value.entry().headers).unwrap_or_default(), value.entry().payload);
    Ok(tagged(value.seq, message::response(headers, payload, &log.context)))
}

pub(super) async fn write(log: &Log, asked: Asked, delete: bool) -> Result<Response, HttpError> {
    let (topic, ttl_ms) = (topic(&asked)?, asked.parameters.millis("ttl")?);
    let conditions = [header::IF_MATCH, header::IF_NONE_MATCH].map(|name| Tags::of(asked.request.headers(), &name));
    let (bucket, key) = (asked.name.clone(), asked.second.clone());
    let if_revision = expected(log, &topic, conditions).await?;
    let append = Append { topic, if_revision, ttl_ms, delete, ..Append::default() };
    let revision = store(log, append, (!delete).then(|| StreamConfig::bucket(&bucket)), asked).await?.first_seq;
    Ok(tagged(revision, ok(&json!({ "bucket": bucket, "key": key, "revision": revision }))))
}

/// The revision on which a write depends. The usual conditions need no permission to read.
async fn expected(log: &Log, topic: &str, conditions: [Option<Tags>; 2]) -> Result<Option<u64>, HttpError> {
    match conditions {
        [None, None] => Ok(None),
        [None, Some(Tags::Any)] => Ok(Some(0)),
        [Some(Tags::Revisions(revisions)), None] if revisions.len() == 1 => Ok(revisions.first().copied()),
        [wanted, unwanted] => {
            let current = log.get(topic.to_owned()).await?.map_or(0, |value| value.seq);
            let holds =
                wanted.is_none_or(|tags| tags.contain(current)) && !unwanted.is_some_and(|tags| tags.contain(current));
            let failed = || HttpError(StatusCode::PRECONDITION_FAILED, format!("the current revision is {current}"));
            holds.then_some(Some(current)).ok_or_else(failed)
        }
    }
}
