//! The writes of one connection: their permissions, their memory, and their way to live subscribers.

use std::sync::Arc;

use bytes::Bytes;
use sinew_connection::clock;
use sinew_core::Reservation;
use sinew_pubsub::{IntakeShare, Loss};
use sinew_stream::{ClientId, Item};
use sinew_wire::stream::{Append, Operation, Rejection, Response};
use tokio::time::timeout;

use super::caller::Caller;
use super::context::CLEANUP_TIME;
use super::ordered::{Body, OrderedWriter, Patience, Write};
use super::republish::Republisher;
use crate::bugs::Bug;
use crate::host;

/// With this much in writes that have not ended, the writer is full.
const MAX_BYTES: usize = 8 << 20;

/// Bytes charged for each write in addition to its entries.
const OVERHEAD: usize = 512;

#[derive(Debug)]
struct Pending<T> {
    tag: T,
    /// Only a plain publish has one.
    share: Option<IntakeShare>,
    _memory: Option<Reservation>,
}

/// Takes writes with a tag each, executes them once, and returns their responses in the same order.
///
/// It repeats a write for 15 s while the log has no leader. [`Response::Interrupted`] then means that it may be executed.
#[derive(Debug)]
pub struct Writer<T> {
    caller: Caller,
    writes: OrderedWriter<Pending<T>>,
    bytes: usize,
    /// The part of `bytes` in plain publishes.
    plain_bytes: usize,
    has_written: bool,
    stored: Republisher,
}

impl<T> Writer<T> {
    /// A writer in the caller's name.
    pub fn new(caller: Caller) -> Self {
        let client = ClientId { peer: caller.peer, instance: host::random() };
        Self {
            writes: OrderedWriter::new(&caller.context, client),
            bytes: 0,
            plain_bytes: 0,
            has_written: false,
            stored: Republisher::new(&caller.context.pubsub, caller.peer),
            caller,
        }
    }

    /// Whether no write is open.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether its owner should stop pushing. As in the intake, plain publishes block nobody while the store is stalled.
    pub fn is_full(&self) -> bool {
        let exempt = if self.writes.is_stalled() { self.plain_bytes } else { 0 };
        self.stored.is_blocked() || self.bytes - exempt > MAX_BYTES.min(self.caller.context.budget.free())
    }

    /// While it is paused, writes and marks wait, and use up their patience.
    pub const fn set_paused(&mut self, is_paused: bool) {
        self.writes.is_paused = is_paused;
    }

    /// Queues an operation. The caller must have validated its entries. Live subscribers get them once they are stored.
    pub fn push(&mut self, operation: Operation, entries: Bytes, tag: T) {
        self.add(Body::Operation(operation), entries, None, tag);
    }

    /// Queues plain publishes, which live subscribers have got already. They wait for the store without a deadline,
    /// within the bound of the intake. Returns false at that bound. Any loss counts in `sinew_not_stored_total`.
    pub fn push_published(&mut self, operation: Operation, entries: Bytes, tag: T) -> bool {
        let intake = self.caller.context.pubsub.intake();
        let Some(share) = intake.share(weight_of(&entries), self.writes.is_stalled()) else {
            if let Some(Append { topic, messages, .. }) = operation.append() {
                intake.losses().count(
                    Loss::QueueFull,
                    (*messages).into(),
                    topic,
                    "too many messages wait for the store",
                );
            }
            return false;
        };

        self.plain_bytes += weight_of(&entries);
        self.add(Body::Operation(operation), entries, Some(share), tag);
        true
    }

    /// Queues a tag that is returned after the earlier writes. It has a response only if those took more than 15 s.
    /// `held` is the memory that it holds.
    pub fn mark(&mut self, tag: T, held: Bytes) {
        self.add(Body::Mark, held, None, tag);
    }

    fn add(&mut self, body: Body, entries: Bytes, share: Option<IntakeShare>, tag: T) {
        let is_endless = share.is_some() && !Bug::PlainPublishGivenUp.is_planted();
        let patience = if is_endless { Patience::Endless } else { Patience::Limited };

        self.bytes += weight_of(&entries);
        let _memory = self.caller.context.budget.try_reserve(weight_of(&entries));
        let mut write = Write::new(body, entries, patience, Pending { tag, share, _memory });

        if let Body::Operation(operation) = &write.body {
            if operation.sets_schedule() {
                write.owner = self.caller.context.local.owner(&self.caller.permit).map(Box::new);
            }

            match self.caller.gate().operation(operation) {
                Ok(()) => self.has_written = true,
                Err(denied) => write.refuse(denied),
            }
        }
        self.writes.push(write);
    }

    /// Sends what was queued. The more that is, the less each write costs.
    pub fn send(&mut self) {
        self.writes.send();
    }

    /// Waits until [`Writer::pop`] may return something, or the writer may have room. Cancel safe.
    pub async fn changed(&mut self) {
        tokio::select! {
            () = self.writes.changed() => {}
            () = self.stored.advance(), if self.stored.is_blocked() => {}
        }
    }

    /// The oldest write, if it has ended.
    pub fn pop(&mut self) -> Option<(T, Option<Response>)> {
        let (write, response) = self.writes.pop()?;
        self.bytes -= weight_of(&write.entries);

        let Body::Operation(operation) = &write.body else {
            return Some((write.tag.tag, Some(response).filter(|response| *response != Response::Done)));
        };
        if write.tag.share.is_some() {
            self.plain_bytes -= weight_of(&write.entries);
            count_lost(&self.caller, &write.body, &response);
        } else if !write.entries.is_empty() {
            let now = clock::now();
            let stored = self.stored.publish_write(operation, &response, write.entries, now);
            if stored > 0 {
                self.caller.context.local.metrics.durable.observe(now - write.created, stored);
            }
        }
        Some((write.tag.tag, Some(response)))
    }

    /// Finishes the open writes, and lets the log forget this writer.
    pub async fn close(mut self) {
        self.set_paused(false);
        while !self.is_empty() || self.stored.is_blocked() {
            self.changed().await;
            while self.pop().is_some() {}
        }

        if self.has_written {
            let context = Arc::clone(&self.caller.context);
            let closed = Item::Closed(self.writes.client());
            tokio::spawn(async move { timeout(CLEANUP_TIME, context.router.propose_until_applied(closed)).await });
        }
    }
}

impl<T> Drop for Writer<T> {
    fn drop(&mut self) {
        for (write, response) in self.writes.abandon().filter(|(write, _)| write.tag.share.is_some()) {
            count_lost(&self.caller, &write.body, &response);
        }
    }
}

fn count_lost(caller: &Caller, plain: &Body, response: &Response) {
    if let Body::Operation(operation) = plain
        && let Some(append) = operation.append()
        && !matches!(response, Response::Rejected(Rejection::NoStreamFor(_)))
    {
        caller.context.local.metrics.count_lost(&append.topic, append.messages, response);
    }
}

const fn weight_of(entries: &Bytes) -> usize {
    entries.len() + OVERHEAD
}
