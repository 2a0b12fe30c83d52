//! The responses that wait for a client's connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_connection::{Outgoing, Source, WriteBatch};
use sinew_core::{Budget, Reservation};
use sinew_observe::Counter;
use sinew_wire::stream::{Response, frame_prefix};
use sinew_wire::{Limit, Refusal};

/// Above this, and when the node's queue memory is used up, large results of reads are discarded. The client repeats
/// the read.
const SOFT_BYTES: usize = 4 << 20;

/// Above this the connection is closed, because the client sends requests without reading the responses.
const MAX_BYTES: usize = 8 << 20;

/// Above this, a reader gets only the first of the pages that it has asked for. So many readers on one connection do not
/// reach [`SOFT_BYTES`] sooner than with one page each.
const BACKLOG_BYTES: usize = 1 << 20;

/// Responses up to this size are always queued.
const SMALL_BYTES: usize = 4 << 10;

#[derive(Debug, Clone)]
pub(super) struct Outbox {
    outgoing: Arc<Outgoing>,
    frames: Arc<Frames>,
    budget: Arc<Budget>,
    deferred: Counter,
}

#[derive(Debug, Default)]
struct Frames(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    /// Each frame is its prefix and its entries.
    frames: VecDeque<([Bytes; 2], Option<Reservation>)>,
    bytes: usize,
}

/// The queue memory bounds the large messages. One of them must not look like a client that has stopped reading.
fn weight(part: &Bytes) -> usize {
    part.len().min(SOFT_BYTES / 2)
}

impl Outbox {
    pub(super) fn new(outgoing: Arc<Outgoing>, budget: Arc<Budget>, deferred: Counter) -> Self {
        Self { outgoing, frames: Arc::default(), budget, deferred }
    }

    /// Asks the client to send a request again later.
    pub(super) fn defer(&self, id: u64) {
        self.deferred.inc();
        self.send(id, &Response::unavailable("the node's queues are full"), Bytes::new());
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.frames.0.lock().bytes > BACKLOG_BYTES
    }

    pub(super) fn send(&self, id: u64, response: &Response, entries: Bytes) {
        self.try_send(id, response, entries);
    }

    /// Returns `false` if the response was discarded, and the client told so.
    pub(super) fn try_send(&self, id: u64, response: &Response, entries: Bytes) -> bool {
        let prefix = frame_prefix(id, response, entries.len());
        let len = prefix.len() + entries.len();
        let (mut queue, mut memory) = (self.frames.0.lock(), None);
        let is_read = matches!(
            response,
            Response::Page(_)
                | Response::Counted(..)
                | Response::Streams(..)
                | Response::Consumers(..)
                | Response::StreamDetails(..)
                | Response::ConsumerDetails(..)
        );
        if len > SMALL_BYTES && is_read {
            memory = self.budget.try_reserve(len).filter(|_| queue.bytes < SOFT_BYTES.min(self.budget.free()));
            if memory.is_none() {
                drop(queue);
                self.defer(id);
                return false;
            }
        }
        if queue.bytes > MAX_BYTES {
            self.outgoing.close(Refusal::Limit { limit: Limit::ControlQueue, allowed: MAX_BYTES as u64 }, false);
            return false;
        }
        queue.bytes += weight(&prefix) + weight(&entries);
        queue.frames.push_back(([prefix, entries], memory));
        if queue.frames.len() == 1 {
            self.outgoing.schedule(Arc::<Frames>::clone(&self.frames));
        }
        true
    }
}

impl Source for Frames {
    fn write(&self, _: &Outgoing, _: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let (mut queue, limit) = (self.0.lock(), batch.gathered() + max_bytes);
        while batch.gathered() < limit
            && let Some((frame, _memory)) = queue.frames.pop_front()
        {
            for part in frame {
                queue.bytes -= weight(&part);
                batch.body(part.len(), |out| out.extend_from_slice(&part), || part.clone());
            }
        }
        !queue.frames.is_empty()
    }
}
