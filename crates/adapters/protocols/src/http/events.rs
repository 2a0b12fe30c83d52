//! A response that goes on: JSON lines, or server-sent events.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde_json::json;
use sinew_replica::serve::Cursor;

use super::asked::Asked;
use super::error::HttpError;
use crate::context::Context;

/// A stream gets a heartbeat after this long without an event, so that proxies and clients keep it open.
const HEARTBEAT: Duration = Duration::from_secs(15);
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);

const EVENT_STREAM: &str = "text/event-stream";

/// The next chunk of a response.
#[derive(Debug)]
pub(super) struct Events {
    is_sse: bool,
    pub(super) heartbeat: Duration,
    /// Messages until the response ends.
    pub(super) left: usize,
    chunk: BytesMut,
}

/// Produces the chunks of a response.
pub(super) trait Feed: Send + 'static {
    /// `None` ends the response.
    fn next_chunk(&mut self) -> impl Future<Output = Option<Bytes>> + Send;

    fn events(&self) -> &Events;
}

pub(super) fn respond(feed: impl Feed) -> Response {
    let media_type = if feed.events().is_sse { EVENT_STREAM } else { "application/x-ndjson" };
    let chunks = futures::stream::unfold(Box::new(feed), |mut feed| async move {
        feed.next_chunk().await.map(|chunk| (Ok::<_, Infallible>(chunk), feed))
    });
    unbuffered(([(header::CONTENT_TYPE, media_type)], Body::from_stream(chunks)).into_response())
}

/// Without this header, nginx holds the response back.
pub(super) fn unbuffered(mut response: Response) -> Response {
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

impl Events {
    pub(super) fn new(Asked { parameters, request, .. }: &Asked) -> Result<Self, HttpError> {
        let heartbeat = parameters.duration("heartbeat")?.unwrap_or(HEARTBEAT).max(MIN_HEARTBEAT);
        let left = parameters.positive("count")?.map_or(usize::MAX, |count| count as usize);
        let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
        let is_sse = accept.is_some_and(|accept| accept.contains(EVENT_STREAM));
        Ok(Self { is_sse, heartbeat, left, chunk: BytesMut::from(if is_sse { "retry: 1000\n" } else { "" }) })
    }

    pub(super) const fn is_sse(&self) -> bool {
        self.is_sse
    }

    /// Whether there is nothing to send yet, but there will be.
    pub(super) fn is_waiting(&self) -> bool {
        self.chunk.is_empty() && self.left > 0
    }

    /// Sets what a browser sends as `Last-Event-ID`.
    pub(super) fn position(&mut self, id: impl Display) {
        if self.is_sse {
            self.chunk.put_slice(format!("id: {id}\n\n").as_bytes());
        }
    }

    pub(super) fn message(&mut self, id: Option<Cursor>, message: &impl Serialize) {
        self.put(id.map(|id| format!("id: {id}\n")), message);
        self.left = self.left.saturating_sub(1);
    }

    /// `value` names the event in its field `event`.
    pub(super) fn event(&mut self, value: &serde_json::Value) {
        self.put(value["event"].as_str().map(|event| format!("event: {event}\n")), value);
    }

    pub(super) fn beat(&mut self) {
        // JSON parsers skip a space before the next object, but most would fail on an empty line.
        self.chunk.put_slice(if self.is_sse { b":\n\n" } else { b" " });
    }

    pub(super) fn close(&mut self, reason: &str) {
        self.event(&json!({ "event": "closed", "reason": reason }));
        self.left = 0;
    }

    pub(super) fn bytes(&self) -> usize {
        self.chunk.len()
    }

    /// Undoes the chunk. `left` is the count from before it.
    pub(super) fn discard(&mut self, left: usize) {
        (self.chunk, self.left) = (BytesMut::new(), left);
    }

    /// `None` at the end.
    pub(super) fn take(&mut self, context: &Context) -> Option<Bytes> {
        context.metrics.bytes_out.inc_by(self.chunk.len() as u64);
        Some(std::mem::take(&mut self.chunk).freeze()).filter(|chunk| !chunk.is_empty())
    }

    fn put(&mut self, field: Option<String>, value: &impl Serialize) {
        if self.is_sse {
            self.chunk.put_slice(field.unwrap_or_default().as_bytes());
            self.chunk.put_slice(b"data: ");
        }
        serde_json::to_writer((&mut self.chunk).writer(), value).expect("texts and numbers can be written to memory");
        self.chunk.put_slice(if self.is_sse { b"\n\n" } else { b"\n" });
    }
}
