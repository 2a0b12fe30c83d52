//! Lists, requeues and drops dead letters.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use sinew_access::Verb;
use sinew_replica::serve::{StoreClient, StoredMessage};
use sinew_wire::Refusal;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, DEAD_LETTERS, DEAD_PREFIX, Operation, Purge, Rejection, Scope, Start, Which, check_name, requeue_id,
    without_cause,
};
use tokio::time::Instant;

use super::append::receipt;
use super::pages::{SEARCH_TIME, Shape, backwards, fetch, shown};
use super::stored;
use crate::http::asked::{Asked, number};
use crate::http::error::{HttpError, done, ok};

const WRITE_TIME: Duration = Duration::from_secs(10);

/// A dead letter has the content of its original, so it needs the permission for both topics.
fn may_read(store: &StoreClient, topics: [&str; 2]) -> bool {
    topics.iter().all(|topic| store.permit().may(Verb::Subscribe, topic))
}

pub(super) async fn list(store: &StoreClient, Asked { parameters, .. }: Asked) -> Result<Response, HttpError> {
    let (shape, stream) = (Shape::new(&parameters, stored::as_message)?, parameters.text("stream"));
    let (mut before, node) = (parameters.positive("before")?.unwrap_or(u64::MAX), store.as_node());
    stream.map(check_name).transpose()?;
    let letters = match store.find(DEAD_LETTERS).await {
        Err(Rejection::NoSuchStream(_)) => return Ok(ok(&json!({ "messages": [], "next": null }))),
        found => found?,
    };
    let fetch = fetch(&letters, stream.map(|stream| format!("{DEAD_PREFIX}{stream}.>")), Start::First);
    let deadline = Instant::now() + SEARCH_TIME;
    loop {
        // Read as the node, so that a client needs the permission only for the letters that it gets.
        let (mut rows, next) = backwards(&node, &fetch, before, shape).await?;
        rows.retain(|row| {
            may_read(store, ["topic", "source_topic"].map(|field| row.shown[field].as_str().unwrap_or_default()))
        });
        match next {
            Some(earlier) if rows.is_empty() && Instant::now() < deadline => before = earlier,
            _ => return Ok(ok(&json!({ "messages": shown(rows), "next": next }))),
        }
    }
}

pub(super) async fn requeue(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let letter = Letter::open(store, number(&asked.name)?).await?;
    // A log that cannot remove the letter must not store it again.
    letter.purge(0).await?;
    let id = requeue_id(letter.scope.stream_id, letter.message.seq);
    let append = Append { topic: letter.source.clone(), ..Append::default() };
    let headers = without_cause(&letter.message.headers);
    let appended = store
        .within(WRITE_TIME)
        .append(&append, Entry { id: id.as_bytes(), headers: &headers, ..letter.message.entry() }, None)
        .await?;
    letter.purge(1).await?;
    Ok(ok(&receipt("topic", &letter.source, appended)))
}

pub(super) async fn discard(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let letter = Letter::open(store, number(&asked.name)?).await?;
    let stream = letter.message.run.label.topic.split('.').nth(1).unwrap_or_default();
    store.permit().check(Verb::Manage, stream).map_err(Refusal::from)?;
    letter.purge(1).await?;
    Ok(done())
}

/// A dead letter that the client may read.
struct Letter {
    node: StoreClient,
    scope: Scope,
    message: StoredMessage,
    source: String,
}

impl Letter {
    async fn open(store: &StoreClient, seq: u64) -> Result<Self, HttpError> {
        let node = store.as_node();
        let missing = || HttpError(StatusCode::NOT_FOUND, format!("there is no dead letter {seq}"));

        // Fails for a client that may read no dead letter at all.
        let info = store.find(DEAD_LETTERS).await?;
        let scope = Scope { stream: info.config.name, stream_id: info.id, topics: info.config.topics, filtered: false };
        let message = node.select(scope.clone(), Which::Numbers(vec![seq])).await?.ok_or_else(missing)?;
        let source = message.run.label.source.as_ref().ok_or_else(missing)?.0.clone();
        if !may_read(store, [&message.run.label.topic, &source]) {
            return Err(missing());
        }
        Ok(Self { node, scope, message, source })
    }

    async fn purge(&self, limit: u64) -> Result<(), Rejection> {
        let seq = self.message.seq;
        self.node.execute(Operation::Purge(Purge { scope: self.scope.clone(), from: seq, through: seq, limit })).await
    }
}
