//! Passes a client's stored messages to the ordinary subscribers of their topics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::Permit;
use sinew_connection::{clock, sleep_until};
use sinew_pubsub::{ClientState, Origin, PubSub, Publisher, Submission};
use sinew_wire::entry::{self, Entries, Summary};
use sinew_wire::stream::{Append, Appended, DURABLE_INSTANCE, Operation, Response};
use sinew_wire::{Features, PeerId};

use super::expiry::expiry_of;

#[derive(Debug)]
pub(super) struct Republisher(Publisher);

impl Republisher {
    pub(super) fn new(pubsub: &PubSub, peer: PeerId) -> Self {
        // The permission was checked before the messages were stored.
        let client = ClientState::new(Features::default(), Permit::unrestricted());
        Self(pubsub.publisher(Arc::new(Origin { peer, instance: DURABLE_INSTANCE }), client))
    }

    /// Publishes the stored part of a run, under its sequence numbers in the stream.
    pub(super) fn publish(
        &mut self,
        append: &Append,
        stored: Appended,
        mut entries: Bytes,
        summary: Summary,
        now: Instant,
    ) {
        let Ok(topic) = self.0.topic(&append.topic) else { return };
        let messages = summary.messages.min(stored.messages as usize);
        if messages < summary.messages {
            entries.truncate(entry::prefix_len(&entries, messages));
        }
        let ttl_ms = u32::try_from(append.ttl_ms).unwrap_or(0);
        let run = self.0.run(topic, entries, Summary { messages, ..summary }, stored.first_seq, ttl_ms, now);
        self.0.submit(
            Submission { run, wants: None, deadline: Duration::ZERO, retain: false, require_subscribers: false },
            now,
        );
    }

    /// Like [`Self::publish`], for messages from another realm. It leaves out those that have expired at `date`.
    pub(super) fn publish_copy(
        &mut self,
        append: &Append,
        stored: Appended,
        entries: Bytes,
        summary: Summary,
        date: u64,
    ) {
        let now = clock::now();
        if !summary.any_headers || Entries::new(&entries).all(|(_, entry)| expiry_of(entry.headers).is_none()) {
            return self.publish(append, stored, entries, summary, now);
        }

        for (first_seq, (offset, entry)) in
            (stored.first_seq..).zip(Entries::new(&entries).take(stored.messages as usize))
        {
            let ttl_ms = match expiry_of(entry.headers) {
                Some(expiry) if expiry <= date => continue,
                Some(expiry) if append.ttl_ms == 0 || expiry - date < append.ttl_ms => expiry - date,
                _ => append.ttl_ms,
            };

            let own = Bytes::copy_from_slice(&entries[offset..offset + entry.encoded_len()]);
            let one = Appended { first_seq, messages: 1, ..stored };
            self.publish(&Append { ttl_ms, ..append.clone() }, one, own, Summary { messages: 1, ..summary }, now);
        }
    }

    /// Publishes what a write has stored. Returns the number of its messages that were confirmed.
    pub(super) fn publish_write(
        &mut self,
        operation: &Operation,
        response: &Response,
        entries: Bytes,
        now: Instant,
    ) -> u64 {
        match (operation, response) {
            (Operation::Commit(transaction), Response::Committed(committed)) => {
                for ((part, offset, entry), stored) in transaction.with_entries(&entries).zip(committed.each()) {
                    // A subscriber's queue counts only its message, so that must not keep the others in memory.
                    let own = Bytes::copy_from_slice(&entries[offset..offset + entry.encoded_len()]);
                    self.publish(&part.append, stored, own, summary_of(&part.append), now);
                }
                committed.seqs.len() as u64
            }
            (_, Response::Appended(stored)) => {
                if let Some(append) = operation.append().filter(|_| !stored.duplicate) {
                    self.publish(append, *stored, entries, summary_of(append), now);
                }
                stored.messages.into()
            }
            _ => 0,
        }
    }

    /// Whether a subscriber with policy `block` is full. Later runs then queue up, within the node's queue memory.
    pub(super) fn is_blocked(&self) -> bool {
        self.0.is_blocked()
    }

    /// Waits until a blocked run may continue, and continues it. Cancel safe.
    pub(super) async fn advance(&mut self) {
        let woken = self.0.woken();
        tokio::select! {
            () = woken.notified() => {}
            () = sleep_until(self.0.deadline()) => {}
        }
        self.0.advance(clock::now());
        tokio::task::yield_now().await;
    }
}

const fn summary_of(append: &Append) -> Summary {
    Summary { messages: append.messages as usize, any_id: append.any_id, any_headers: true }
}
