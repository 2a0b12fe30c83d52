//! Reads the streams of a JetStream server, without changing anything there.

use std::collections::{BTreeMap, VecDeque};

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use sinew_jetstream::format::error::{ApiError, NO_MESSAGE};
use sinew_jetstream::format::publish::Marks;
use sinew_jetstream::format::{names, time};
use sinew_wire::stream::{Append, Label, StreamKind};
use sinew_wire::{Headers, PeerId};

use super::connection::Connection;
use super::writer::Message;

/// The most requests at once, and the bytes that they should ask for together.
const MAX_WINDOW: usize = 128;
const WINDOW_BYTES: usize = 8 << 20;

const NO_STREAM: u16 = 10_059;

fn checked(mut reply: Value) -> Result<Value, ApiError> {
    serde_json::from_value::<ApiError>(reply["error"].take()).map_or(Ok(reply), Err)
}

impl Connection {
    pub(super) async fn api(&mut self, path: &str, request: Value) -> Result<Value> {
        Ok(checked(self.ask(&format!("$JS.API.{path}"), &[request]).await?.remove(0))?)
    }

    /// `None` if the server has no such stream.
    pub(super) async fn stream_info(&mut self, name: &str) -> Result<Option<Value>> {
        match self.api(&format!("STREAM.INFO.{name}"), json!({})).await {
            Err(error) if matches!(error.downcast_ref(), Some(ApiError { err_code: NO_STREAM, .. })) => Ok(None),
            info => info.map(Some),
        }
    }

    /// The rows of all pages.
    pub(super) async fn list(&mut self, path: &str, field: &str) -> Result<Vec<Value>> {
        let mut rows = Vec::new();
        loop {
            let mut page = self.api(path, json!({ "offset": rows.len() })).await?;
            let missing = &page["missing"];
            ensure!(
                missing.as_array().is_none_or(Vec::is_empty),
                "the server cannot describe the {field} {missing} now"
            );

            let Value::Array(found) = page[field].take() else { return Ok(rows) };
            let is_last = found.is_empty() || (rows.len() + found.len()) as u64 >= page["total"].as_u64().unwrap_or(0);
            rows.extend(found);
            if is_last {
                return Ok(rows);
            }
        }
    }
}

/// Walks through the messages of a stream.
pub(super) struct Messages {
    subject: String,
    next: u64,
    last: u64,
    /// It shrinks where the stream has gaps, because all requests within a gap get the same message.
    window: usize,
    unread: VecDeque<Message>,
}

impl Messages {
    pub(super) fn new(stream: &str, first: u64, last: u64) -> Self {
        Self {
            subject: format!("$JS.API.STREAM.MSG.GET.{stream}"),
            next: first.max(1),
            last,
            window: 1,
            unread: VecDeque::new(),
        }
    }

    pub(super) async fn next(&mut self, source: &mut Connection) -> Result<Option<Message>> {
        if self.unread.is_empty() && self.next <= self.last {
            let requests: Vec<_> = (self.next..=self.last)
                .take(self.window)
                .map(|seq| json!({ "seq": seq, "next_by_subj": ">" }))
                .collect();
            let mut found = BTreeMap::new();
            for reply in source.ask(&self.subject, &requests).await? {
                match checked(reply) {
                    Ok(reply) => drop(decode(&reply["message"]).map(|message| found.insert(message.seq, message))?),
                    Err(ApiError { err_code: NO_MESSAGE, .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let largest = found.values().map(|message| message.payload.len()).max().unwrap_or(0);
            self.window = (2 * found.len()).min(WINDOW_BYTES / largest.max(1)).clamp(1, MAX_WINDOW);
            self.next = found.keys().next_back().map_or(u64::MAX, |seq| seq + 1);
            self.unread.extend(found.into_values().filter(|message| message.seq <= self.last));
        }
        Ok(self.unread.pop_front())
    }
}

fn decode(message: &Value) -> Result<Message> {
    let text = |field: &str| message[field].as_str().unwrap_or_default();
    let seq = message["seq"].as_u64().context("the server has sent a message without a number")?;
    let (block, payload) = (STANDARD.decode(text("hdrs"))?, STANDARD.decode(text("data"))?);
    let headers = if block.is_empty() { Ok(Bytes::new()) } else { sinew_nats::read_header_block(&block) };
    let headers = headers.map_err(|problem| anyhow!("message {seq}: {problem}"))?;

    // The mirror of a bucket has markers too.
    let topic = names::topic(text("subject"));
    let kind = if topic.starts_with("$kv.") { StreamKind::Bucket } else { StreamKind::Stream };
    let marks = Marks::of(Headers::decode(&headers)?, kind);
    let Append { topic, ttl_ms, delete: deleted, .. } = marks.append(&topic);
    let id = Bytes::from(marks.id.into_owned());

    // The log puts the client in its place.
    let publisher = PeerId::from_public_key([0; 32]);
    Ok(Message {
        seq,
        time_ms: time::parse(text("time")).with_context(|| format!("message {seq} has no time"))?,
        label: Label { topic, publisher, ttl_ms, delay_ms: 0, deleted, source: None },
        id,
        headers,
        payload: payload.into(),
    })
}
