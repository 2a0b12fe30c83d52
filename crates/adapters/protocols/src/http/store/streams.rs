//! Lists, creates, changes and removes streams, buckets and queues.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use sinew_replica::serve::StoreClient;
use sinew_wire::stream::{
    ConsumerInfo, List, Operation, Rejection, Replies, StreamConfig, StreamInfo, WhenFull, check_name,
};

use super::stale::listing;
use crate::http::asked::{Asked, pattern};
use crate::http::error::{HttpError, done, ok};
use crate::http::parameters::{Parameters, parse_duration, parse_positive};

pub(super) async fn list(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let after = asked.parameters.text("after").unwrap_or_default().to_owned();
    let (streams, next) = store.list(List { after, ..List::default() }).await?;
    let is_stale = streams.iter().any(|info| info.is_stale);
    Ok(listing(json!({ "streams": streams.iter().map(stream).collect::<Value>(), "next": next }), is_stale))
}

pub(super) async fn show(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    describe(store, &asked.name).await
}

pub(super) async fn create(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let name = &asked.name;
    check_name(name)?;
    let defaults = asked.parameters.get("kind", |kind| match kind {
        "stream" => Ok(None),
        "bucket" => Ok(Some(StreamConfig::bucket(name))),
        "queue" => Ok(Some(StreamConfig::queue(name))),
        _ => Err("write stream, bucket or queue"),
    })?;
    let defaults = defaults.flatten().unwrap_or_else(|| StreamConfig::new(name, [format!("{name}.>")]));
    let (config, replicas) = settings(defaults, &asked)?;
    let replies = asked.parameters.get("replies", |text| text.parse())?;
    store.prepare(name, replicas).await?;
    let is_new = matches!(store.find(name).await, Err(Rejection::NoSuchStream(_)));
    store.execute(Operation::Create(config)).await?;
    set_replies(store, name, replies).await?;
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, describe(store, name).await?).into_response())
}

pub(super) async fn change(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    asked.parameters.refuse(&["kind"], "it cannot be changed")?;
    let name = asked.name.clone();
    let (config, replicas) = settings(store.find_current(&name).await?.config, &asked)?;
    let replies = asked.parameters.get("replies", |text| text.parse())?;
    store.prepare(&name, replicas).await?;
    store.execute(Operation::Update(config)).await?;
    set_replies(store, &name, replies).await?;
    describe(store, &name).await
}

pub(super) async fn remove(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    store.execute(Operation::Remove(asked.name)).await?;
    Ok(done())
}

pub(super) async fn consumers(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let after = asked.parameters.text("after").unwrap_or_default();
    // Without a limit, the answer has all consumers.
    let limit = if asked.parameters.text("limit").is_some() { asked.parameters.limit()? } else { usize::MAX };

    let consumers = store.consumers(&asked.name, after, limit.saturating_add(1)).await?;
    let next = (consumers.len() > limit).then(|| &consumers[limit - 1].config.name);
    Ok(ok(&json!({ "consumers": consumers.iter().take(limit).map(consumer).collect::<Value>(), "next": next })))
}

pub(super) async fn remove_consumer(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    store.execute(Operation::RemoveConsumer { stream: asked.name, name: asked.second }).await?;
    Ok(done())
}

async fn set_replies(store: &StoreClient, name: &str, replies: Option<Replies>) -> Result<(), Rejection> {
    if let Some(replies) = replies {
        store.execute(Operation::SetReplies { stream: name.to_owned(), replies }).await?;
    }
    Ok(())
}

async fn describe(store: &StoreClient, name: &str) -> Result<Response, HttpError> {
    let info = store.find(name).await?;
    let mut described = stream(&info);

    // It needs a leader.
    if !info.is_stale
        && let Ok(replies) = store.replies(name).await
    {
        described["replies"] = json!(replies);
    }
    Ok(listing(described, info.is_stale))
}

/// Also returns the number of replicas, or 0.
fn settings(mut config: StreamConfig, Asked { parameters, .. }: &Asked) -> Result<(StreamConfig, u8), HttpError> {
    if parameters.has_other_body {
        return Err(HttpError::bad_request(
            "the settings are parameters, not a body: write ?topics=orders.**&keep=30d",
        ));
    }
    let topics: Vec<_> = parameters.all("topics").filter(|topic| !topic.is_empty()).map(pattern).collect();
    if !topics.is_empty() {
        config.topics = topics;
    }
    keep(parameters, "keep", parse_duration, &mut config.keep)?;
    keep(parameters, "keep-count", parse_positive, &mut config.keep_count)?;
    keep(parameters, "keep-bytes", parse_positive, &mut config.keep_bytes)?;
    keep(parameters, "keep-last", parse_positive, &mut config.keep_last)?;
    let full = parameters.choice("full", &[("drop-oldest", WhenFull::DropOldest), ("refuse", WhenFull::Refuse)])?;
    (config.full, config.dedup) = (full.unwrap_or(config.full), parameters.duration("dedup")?.unwrap_or(config.dedup));
    Ok((config, parameters.choice("replicas", &[("1", 1), ("3", 3), ("5", 5)])?.unwrap_or(0)))
}

fn keep<T>(
    parameters: &Parameters,
    name: &'static str,
    parse: fn(&str) -> Result<T, &'static str>,
    limit: &mut Option<T>,
) -> Result<(), HttpError> {
    if let Some(value) = parameters.get(name, |text| (text != "unlimited").then(|| parse(text)).transpose())? {
        *limit = value;
    }
    Ok(())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn stream(info: &StreamInfo) -> Value {
    let config = &info.config;
    let mut described = json!({
        "name": config.name,
        "kind": config.kind,
        "topics": config.topics,
        "keep_ms": config.keep.map(millis),
        "keep_count": config.keep_count,
        "keep_bytes": config.keep_bytes,
        "keep_last": config.keep_last,
        "full": config.full,
        "dedup_ms": millis(config.dedup),
        "messages": info.messages,
        "bytes": info.bytes,
        "first_seq": info.first_seq,
        "last_seq": info.last_seq,
        "consumers": info.consumers,
    });

    if let Some(meant) = config.topics.iter().find_map(|pattern| sinew_topic::from_mqtt_syntax(pattern)) {
        described["warning"] = format!("a pattern is written as for MQTT: did you mean '{meant}'?").into();
    }
    described
}

fn consumer(info: &ConsumerInfo) -> Value {
    json!({
        "name": info.config.name,
        "filter": info.config.filter,
        "ack_wait_ms": millis(info.config.ack_wait),
        "max_deliveries": info.config.max_deliveries,
        "pending": info.pending,
        "in_progress": info.in_progress,
        "retrying": info.retrying,
        "dead": info.dead,
        "missed": info.missed,
    })
}
