//! Lists, requeues and drops dead letters.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use sinew_replica::serve::{DeadLetter, StoreClient};
use sinew_wire::stream::{DEAD_LETTERS, DEAD_PREFIX, Rejection, Start, check_name};
use tokio::time::Instant;

use super::append::receipt;
use super::pages::{SEARCH_TIME, Shape, backwards, fetch, shown};
use super::stale::{confirmed, listing};
use super::stored;
use crate::http::asked::{Asked, number};
use crate::http::error::{HttpError, done, ok};

const WRITE_TIME: Duration = Duration::from_secs(10);

pub(super) async fn list(store: &StoreClient, Asked { parameters, .. }: Asked) -> Result<Response, HttpError> {
    let (shape, stream) = (Shape::new(&parameters, stored::as_message)?, parameters.text("stream"));
    let (mut before, node) = (parameters.positive("before")?.unwrap_or(u64::MAX), store.as_node());
    stream.map(check_name).transpose()?;
    let letters = match store.find(DEAD_LETTERS).await {
        Err(Rejection::NoSuchStream(_)) => return Ok(ok(&json!({ "messages": [], "next": null }))),
        found => confirmed(store, found?, &parameters).await?,
    };
    let fetch = fetch(&letters, stream.map(|stream| format!("{DEAD_PREFIX}{stream}.>")), Start::First);
    let deadline = Instant::now() + SEARCH_TIME;
    loop {
        // Read as the node, so that a client needs the permission only for the letters that it gets.
        let (mut rows, next) =
            backwards(&node, &fetch, letters.is_stale, before, shape, |letter| store.conceal_failure(letter)).await?;
        rows.retain(|row| {
            store.may_read_letter(["topic", "source_topic"].map(|field| row.shown[field].as_str().unwrap_or_default()))
        });
        match next {
            Some(earlier) if rows.is_empty() && Instant::now() < deadline => before = earlier,
            _ => return Ok(listing(json!({ "messages": shown(rows), "next": next }), letters.is_stale)),
        }
    }
}

pub(super) async fn requeue(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    let is_for_all = asked.parameters.switch("republish")?;
    let (topic, appended) = open(store, number(&asked.name)?).await?.requeue(is_for_all).await?;
    Ok(ok(&receipt("topic", &topic, appended)))
}

pub(super) async fn discard(store: &StoreClient, asked: Asked) -> Result<Response, HttpError> {
    open(store, number(&asked.name)?).await?.discard().await?;
    Ok(done())
}

async fn open(store: &StoreClient, seq: u64) -> Result<DeadLetter, HttpError> {
    let letter = store.within(WRITE_TIME).dead_letter(seq).await?;
    letter.ok_or_else(|| HttpError(StatusCode::NOT_FOUND, format!("there is no dead letter {seq}")))
}
