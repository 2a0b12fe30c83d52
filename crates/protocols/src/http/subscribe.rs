//! `GET /sub`: a subscription as JSON lines or as server-sent events.

use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde_json::json;
use sinew_connection::End;
use sinew_core::Interval;
use sinew_core::Reservation;
use sinew_core::session::{Session, Subscribe};
use sinew_nats::header_text;
use sinew_observe::DropReason;
use sinew_pubsub::{Queued, Slice};
use sinew_wire::entry::Entries;
use sinew_wire::{Headers, Refusal};

use super::error::HttpError;
use super::parameters::Parameters;
use crate::context::LARGE_BUFFER;
use crate::json;
use crate::session::ClientSession;

/// A stream gets a heartbeat after this long without an event, so that proxies and clients keep it open.
const HEARTBEAT: Duration = Duration::from_secs(15);
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);

/// The most messages in one chunk of the response.
const CHUNK_MESSAGES: usize = 256;

const EVENT_STREAM: &str = "text/event-stream";

pub(super) fn subscribe(mut session: ClientSession, pattern: &str, request: &Request) -> Result<Response, HttpError> {
    let parameters = Parameters::parse(request.uri(), &["queue", "last", "count", "every", "heartbeat"])?;
    let heartbeat = parameters.duration("heartbeat")?.unwrap_or(HEARTBEAT).max(MIN_HEARTBEAT);
    let count = parameters.get("count", |text| text.parse::<NonZeroUsize>().map_err(|_| "write a number above 0"))?;
    let every = parameters.get("every", str::parse::<Interval>)?.unwrap_or(Interval::ZERO).duration();
    // A URL cannot contain `>`.
    let pattern = &pattern.strip_suffix("**").map_or_else(|| pattern.to_owned(), |start| format!("{start}>"));
    let (group, last) = (parameters.text("queue"), parameters.switch("last")?);
    session.subscribe(Subscribe { pattern, group, last, every, ..Subscribe::default() }, Instant::now())?;

    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_sse = accept.is_some_and(|accept| accept.contains(EVENT_STREAM));
    let mut feed =
        Feed { session, is_sse, heartbeat, left: count.map_or(usize::MAX, usize::from), chunk: BytesMut::new() };
    if is_sse {
        // A browser that has seen an id sends it when it reconnects. Its value does not matter: nothing is replayed.
        feed.chunk.put_slice(b"retry: 1000\nid: 0\n\n");
        if request.headers().contains_key("last-event-id") {
            feed.put(Some("lagged"), &json!({ "event": "lagged" }));
        }
    }
    let chunks = futures::stream::unfold(Box::new(feed), |mut feed| async move {
        feed.next_chunk().await.map(|chunk| (Ok::<_, Infallible>(chunk), feed))
    });
    let media_type = if is_sse { EVENT_STREAM } else { "application/x-ndjson" };
    let mut response = ([(header::CONTENT_TYPE, media_type)], Body::from_stream(chunks)).into_response();
    // Without it, nginx holds the response back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

struct Feed {
    session: ClientSession,
    is_sse: bool,
    heartbeat: Duration,
    /// Messages until the response ends.
    left: usize,
    chunk: BytesMut,
}

impl Feed {
    async fn next_chunk(&mut self) -> Option<Bytes> {
        while self.chunk.is_empty() && self.left > 0 {
            match tokio::time::timeout(self.heartbeat, self.session.next(self.left.min(CHUNK_MESSAGES))).await {
                Ok(Ok(Queued::Messages { slice, confirm, .. })) if slice.block().len() > LARGE_BUFFER => {
                    if let Some(chunk) = self.large_chunk(&slice, confirm) {
                        return Some(chunk);
                    }
                }
                Ok(Ok(Queued::Messages { slice, confirm, .. })) => {
                    self.put_messages(&slice);
                    confirm.into_iter().for_each(|token| self.session.confirm(token));
                }
                Ok(Ok(Queued::Gap { missed, .. })) => {
                    self.put(Some("lagged"), &json!({ "event": "lagged", "missed": missed }));
                }
                Ok(Err(reason)) => self.end(reason),
                Err(_) if self.is_sse => self.chunk.put_slice(b":\n\n"),
                // JSON parsers skip a space before the next object, but most would fail on an empty line.
                Err(_) => self.chunk.put_u8(b' '),
                Ok(Ok(_)) => {}
            }
        }
        self.session.context().metrics.bytes_out.inc_by(self.chunk.len() as u64);
        Some(std::mem::take(&mut self.chunk).freeze()).filter(|chunk| !chunk.is_empty())
    }

    /// Encodes a large message, or reports it as missed if the queue memory can't pay for this client's copy.
    fn large_chunk(&mut self, slice: &Slice, confirm: Option<u64>) -> Option<Bytes> {
        struct Charged(BytesMut, #[expect(dead_code, reason = "held until the chunk is written")] Reservation);

        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }

        let left = self.left;
        self.put_messages(slice);
        let (chunk, context) = (std::mem::take(&mut self.chunk), self.session.context());
        let Ok(memory) = context.reserve_buffer(chunk.len(), 2) else {
            context.metrics.dropped(DropReason::QueueMemory).inc();
            confirm.into_iter().for_each(|token| self.session.queue().client().confirm_except(token, 1));
            self.left = left;
            self.put(Some("lagged"), &json!({ "event": "lagged", "missed": 1 }));
            return None;
        };
        context.metrics.bytes_out.inc_by(chunk.len() as u64);
        confirm.into_iter().for_each(|token| self.session.confirm(token));
        Some(Bytes::from_owner(Charged(chunk, memory)))
    }

    fn end(&mut self, reason: Refusal) {
        self.put(Some("closed"), &json!({ "event": "closed", "reason": reason.to_string() }));
        self.session.ended(&End::Closed(reason));
        self.left = 0;
    }

    fn put_messages(&mut self, slice: &Slice) {
        let (run, publisher) = (slice.run(), slice.run().origin.peer.to_string());
        for (index, (_, entry)) in Entries::new(slice.block()).enumerate() {
            let headers = Headers::decode(entry.headers).unwrap_or_default().iter();
            let message = json::Message {
                topic: run.topic.as_str(),
                payload: json::Payload::of(entry.payload),
                headers: json::headers(headers.filter_map(|(key, value)| Some((key, header_text(key, value)?)))),
                publisher: &publisher,
                seq: slice.first_seq() + index as u64,
                id: (!entry.id.is_empty()).then(|| String::from_utf8_lossy(entry.id)),
                retained: run.retained,
            };
            self.put(None, &message);
            self.left = self.left.saturating_sub(1);
        }
    }

    fn put(&mut self, event: Option<&str>, value: &impl Serialize) {
        if self.is_sse {
            if let Some(event) = event {
                self.chunk.put_slice(format!("event: {event}\n").as_bytes());
            }
            self.chunk.put_slice(b"data: ");
        }
        serde_json::to_writer((&mut self.chunk).writer(), value).expect("texts and numbers can be written to memory");
        self.chunk.put_slice(if self.is_sse { b"\n\n" } else { b"\n" });
    }
}
