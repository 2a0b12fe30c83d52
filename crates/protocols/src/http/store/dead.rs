//! Lists, requeues and drops dead letters.
//!
//! The log cannot delete single messages. So a dead letter stays in its stream, and a key in the bucket
//! [`CLOSED_LETTERS`] says that somebody has dealt with it. Both expire together.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures::future::try_join_all;
use serde_json::json;
use sinew_access::Verb;
use sinew_observe::wall_clock_ms;
use sinew_wire::Refusal;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, DEAD_LETTERS, DEAD_PREFIX, Fetch, Rejection, Request, Start, StreamConfig, StreamInfo, check_name,
};
use tokio::time::Instant;

use super::append::receipt;
use super::log::Log;
use super::pages::{SEARCH_TIME, Shape, backwards, fetch, shown};
use super::stored::Stored;
use crate::http::asked::{Asked, number};
use crate::http::error::{HttpError, done, ok};

/// The bucket with a key for each dead letter that was requeued or dropped.
pub const CLOSED_LETTERS: &str = "dead-letters-closed";

const WRITE_TIME: Duration = Duration::from_secs(10);

/// With the stream's id, because a new stream of dead letters counts from 1 again.
fn key(letters: &StreamInfo, seq: u64) -> String {
    format!("$kv.{CLOSED_LETTERS}.{}.{seq}", letters.id)
}

/// A dead letter has the content of its original, so it needs the permission for both topics.
fn may_read(log: &Log, topics: [&str; 2]) -> bool {
    topics.iter().all(|topic| log.permit.may(Verb::Subscribe, topic))
}

pub(super) async fn list(log: &Log, Asked { parameters, .. }: Asked) -> Result<Response, HttpError> {
    let (shape, stream) = (Shape::new(&parameters, Stored::as_message)?, parameters.text("stream"));
    let (mut next, node) = (Some(parameters.positive("before")?.unwrap_or(u64::MAX)), log.unrestricted()?);
    stream.map(check_name).transpose()?;
    let letters = match log.find(DEAD_LETTERS).await {
        Err(Rejection::NoSuchStream(_)) => return Ok(ok(&json!({ "messages": [], "next": null }))),
        found => found?,
    };
    let fetch = fetch(&letters, stream.map(|stream| format!("{DEAD_PREFIX}{stream}.>")), Start::First);
    let (mut open, deadline) = (Vec::new(), Instant::now() + SEARCH_TIME);
    while let Some(before) = next {
        // Read as the node, so that a client needs the permission only for the letters that it gets.
        let (mut rows, earlier) = backwards(&node, &fetch, before, shape).await?;
        rows.retain(|row| {
            may_read(log, ["topic", "source_topic"].map(|field| row.shown[field].as_str().unwrap_or_default()))
        });
        let marks = try_join_all(rows.iter().map(|row| node.get(key(&letters, row.seq)))).await?;
        open.extend(rows.into_iter().zip(marks).filter(|(_, mark)| mark.is_none()).map(|(row, _)| row));
        next = earlier;
        if !open.is_empty() || Instant::now() >= deadline {
            break;
        }
    }
    Ok(ok(&json!({ "messages": shown(open), "next": next })))
}

pub(super) async fn requeue(log: &Log, asked: Asked) -> Result<Response, HttpError> {
    let letter = Letter::open(log, number(&asked.name)?).await?;
    // The id keeps two requests at once, or one that is repeated after a failure, from storing it twice.
    let id = format!("dead-letter.{}.{}", letter.stream.id, letter.message.seq);
    let append = Append { topic: letter.source.clone(), ..Append::default() };
    let appended = log.append(&append, Entry { id: id.as_bytes(), ..letter.message.entry() }, WRITE_TIME).await?;
    letter.close("requeued").await?;
    Ok(ok(&receipt("topic", &letter.source, appended)))
}

pub(super) async fn discard(log: &Log, asked: Asked) -> Result<Response, HttpError> {
    let letter = Letter::open(log, number(&asked.name)?).await?;
    let stream = letter.message.run.label.topic.split('.').nth(1).unwrap_or_default();
    log.permit.check(Verb::Manage, stream).map_err(Refusal::from)?;
    letter.close("dropped").await?;
    Ok(done())
}

/// A dead letter that is open, and that the client may read.
struct Letter {
    node: Log,
    stream: StreamInfo,
    message: Stored,
    source: String,
}

impl Letter {
    async fn open(log: &Log, seq: u64) -> Result<Self, HttpError> {
        let (node, missing) =
            (log.unrestricted()?, || HttpError(StatusCode::NOT_FOUND, format!("there is no dead letter {seq}")));
        // Fails for a client that may read no dead letter at all.
        let stream = log.find(DEAD_LETTERS).await?;
        let request = Fetch { wait: seq <= stream.last_seq, ..fetch(&stream, None, Start::Seq(seq)) };
        let (messages, _) = node.read(Request::Fetch(request)).await?;
        let message = messages.into_iter().find(|message| message.seq == seq).ok_or_else(missing)?;
        let source = message.run.label.source.as_ref().ok_or_else(missing)?.0.clone();
        if !may_read(log, [&message.run.label.topic, &source]) {
            return Err(missing());
        }
        if let Some(mark) = node.get(key(&stream, seq)).await? {
            let outcome = String::from_utf8_lossy(mark.entry().payload);
            return Err(HttpError(StatusCode::CONFLICT, format!("dead letter {seq} was {outcome} already")));
        }
        Ok(Self { node, stream, message, source })
    }

    async fn close(&self, outcome: &str) -> Result<(), HttpError> {
        let age_ms = wall_clock_ms().saturating_sub(self.message.run.time_ms);
        let keep_ms = self.stream.config.keep.map(|keep| u64::try_from(keep.as_millis()).unwrap_or(u64::MAX));
        let ttl_ms = keep_ms.map_or(0, |keep_ms| keep_ms.saturating_sub(age_ms).max(1));
        self.node.ensure(StreamConfig::bucket(CLOSED_LETTERS)).await?;
        let append = Append { topic: key(&self.stream, self.message.seq), ttl_ms, ..Append::default() };
        self.node
            .append(&append, Entry { id: &[], headers: &[], payload: outcome.as_bytes() }, WRITE_TIME)
            .await
            .map(drop)
    }
}
