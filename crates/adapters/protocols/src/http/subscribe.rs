//! `GET /sub`: a subscription to live messages.

use std::time::Instant;

use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use serde_json::json;
use sinew_connection::End;
use sinew_core::session::UNCOUNTED;
use sinew_core::session::{Session, Subscribe};
use sinew_core::{Interval, Reservation};
use sinew_observe::DropReason;
use sinew_pubsub::{Queued, Slice};
use sinew_survey::shown;
use sinew_wire::entry::Entries;

use super::asked::{Asked, pattern};
use super::error::{HttpError, marked};
use super::events::{Events, Feed, respond};
use super::exchange::is_retained_stale;
use crate::context::LARGE_BUFFER;
use crate::json;
use crate::session::ClientSession;

/// The most messages in one chunk of the response.
const CHUNK_MESSAGES: usize = 256;

pub(super) async fn subscribe(mut session: ClientSession, asked: Asked) -> Result<Response, HttpError> {
    let mut events = Events::new(&asked)?;
    let is_stale =
        asked.parameters.switch("last")? && is_retained_stale(session.context(), &pattern(&asked.name)).await;
    start(&mut session, &asked)?;

    // A browser that has seen an id sends it when it reconnects. Its value does not matter: nothing is replayed.
    events.position(0);
    let has_reconnected = events.is_sse() && asked.last_event_id().is_some();

    // A client takes the response to mean that it will get all that is published from now on.
    let is_known = session.context().settle().await;
    if !is_known {
        tracing::debug!(pattern = asked.name.as_str(), "an HTTP subscription opens before all nodes know it");
    }
    if has_reconnected || !is_known {
        events.event(&json!({ "event": "lagged" }));
    }
    Ok(marked(respond(Subscription { session, events }), is_stale))
}

fn start(session: &mut ClientSession, asked: &Asked) -> Result<(), HttpError> {
    let parameters = &asked.parameters;
    let pattern = &pattern(&asked.name);
    parameters.refuse(&["follow", "stale"], "it needs from")?;
    let every = parameters.get("every", str::parse::<Interval>)?.unwrap_or(Interval::ZERO).duration();
    let last = parameters.switch("last")?;
    // A response without a body would lose its share of the group's messages.
    let group = parameters.text("queue").filter(|_| asked.request.method() != Method::HEAD);
    session.subscribe(Subscribe { pattern, group, last, every, ..Subscribe::default() }, Instant::now())?;
    Ok(())
}

struct Subscription {
    session: ClientSession,
    events: Events,
}

impl Feed for Subscription {
    async fn next_chunk(&mut self) -> Option<Bytes> {
        while self.events.is_waiting() {
            let next = self.session.next(self.events.left.min(CHUNK_MESSAGES));
            match tokio::time::timeout(self.events.heartbeat, next).await {
                Ok(Ok(Queued::Messages { slice, confirm, .. })) if slice.block().len() > LARGE_BUFFER => {
                    if let Some(chunk) = self.large_chunk(&slice, confirm) {
                        return Some(chunk);
                    }
                }
                Ok(Ok(Queued::Messages { slice, confirm, .. })) => {
                    self.put_messages(&slice);
                    confirm.into_iter().for_each(|token| self.session.confirm(token));
                }
                Ok(Ok(Queued::Gap { missed: UNCOUNTED, .. })) => self.events.event(&json!({ "event": "lagged" })),
                Ok(Ok(Queued::Gap { missed, .. })) => {
                    self.events.event(&json!({ "event": "lagged", "missed": missed }))
                }
                Ok(Err(reason)) => {
                    self.events.close(&reason.to_string());
                    self.session.ended(&End::Closed(reason));
                }
                Err(_) => self.events.beat(),
                Ok(Ok(_)) => {}
            }
        }
        self.events.take(self.session.context())
    }

    fn events(&self) -> &Events {
        &self.events
    }
}

impl Subscription {
    /// Encodes a large message, or reports it as missed if the queue memory can't pay for this client's copy.
    fn large_chunk(&mut self, slice: &Slice, confirm: Option<u64>) -> Option<Bytes> {
        struct Charged(Bytes, #[expect(dead_code, reason = "held until the chunk is written")] Reservation);

        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }

        let left = self.events.left;
        self.put_messages(slice);
        let context = self.session.context();
        let Ok(memory) = context.reserve_buffer(self.events.bytes(), 2) else {
            context.metrics.dropped(DropReason::QueueMemory).inc();
            confirm.into_iter().for_each(|token| self.session.queue().client().confirm_except(token, 1));
            self.events.discard(left);
            self.events.event(&json!({ "event": "lagged", "missed": 1 }));
            return None;
        };
        let chunk = self.events.take(context)?;
        confirm.into_iter().for_each(|token| self.session.confirm(token));
        Some(Bytes::from_owner(Charged(chunk, memory)))
    }

    fn put_messages(&mut self, slice: &Slice) {
        let (run, publisher) = (slice.run(), slice.run().origin.peer.to_string());
        for (seq, (_, entry)) in (slice.first_seq()..=u64::MAX).zip(Entries::new(slice.block())) {
            let message = shown::message(run.topic.as_str(), entry, &publisher, seq);
            self.events.message(None, &json::Message { retained: run.retained, ..message });
        }
    }
}
