//! Repairs between this node and those of releases before 0.1.6, which use a channel.
//!
//! The sender opens the channel, and the receiver answers with its digest. The sender then sends the records of all
//! buckets that differ, and an empty message. The receiver confirms with an empty message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_peers::{AskError, Effort, Exchange, Mesh, Subject};
use sinew_pubsub::{Digest, PubSub};
use sinew_wire::{Features, MAX_LARGE_PAYLOAD, MAX_PAYLOAD, PeerId};
use tokio::task::{spawn_blocking, yield_now};

use super::portions::Portions;

const SUBJECT: Subject = Subject { channel: "retained", step: Duration::from_secs(20), max_answering: 1 + MAX_WAITING };
const EFFORT: Effort = Effort { attempts: 3, deadline: Duration::from_secs(3_600) };
/// A periodic repair skips younger updates. Their copies are still on the way, and subscribers would get them twice.
const IN_TRANSIT: Duration = Duration::from_secs(2);
/// Repairs that may wait for the receiver. Further ones are closed, and happen in a later round.
const MAX_WAITING: usize = 16;
/// A chunk of records ends with at most one large payload.
const MAX_CHUNK: usize = MAX_LARGE_PAYLOAD + (256 << 10);

#[derive(Clone)]
pub(super) struct OlderRepairs {
    pubsub: PubSub,
    portions: Arc<Mutex<Portions>>,
}

impl OlderRepairs {
    /// Receives one repair at a time, so that a new node gets the values once and not from every member.
    pub(super) fn start(mesh: &Mesh, pubsub: PubSub) -> Self {
        let repairs = Self { pubsub, portions: Arc::new(Mutex::new(Portions::new())) };
        let receiver = Arc::new(tokio::sync::Mutex::new(repairs.clone()));

        mesh.answer(SUBJECT, move |exchange| {
            let receiver = Arc::clone(&receiver);
            async move { receiver.lock().await.receive(exchange).await }
        });
        repairs
    }

    /// Returns the bytes sent.
    pub(super) async fn repair(self, mesh: Mesh, peer: PeerId, with_recent: bool) -> (PeerId, u64) {
        let min_age = if with_recent { Duration::ZERO } else { IN_TRANSIT };
        let sent = AtomicU64::new(0);

        let _left_to_a_later_round = mesh.ask(peer, SUBJECT, EFFORT, || self.send(&mesh, peer, min_age, &sent)).await;
        (peer, sent.into_inner())
    }

    async fn send(&self, mesh: &Mesh, peer: PeerId, min_age: Duration, sent: &AtomicU64) -> Result<(), AskError> {
        let mut exchange = mesh.exchange(peer, SUBJECT).await?;
        let digest = exchange.receive(size_of::<Digest>()).await?;
        let digest: &Digest = digest.as_chunks().0.try_into().map_err(AskError::unusable)?;
        self.pubsub.compare_with_older(peer, digest);

        let has_values = digest.as_flattened().iter().any(|byte| *byte != 0);
        if has_values {
            self.portions.lock().saw(digest);
        }

        // During a long catch-up all buckets differ, and this node would send back the values that it has just got.
        if !(has_values && self.pubsub.is_catching_up_on_retained(Instant::now())) {
            let takes_large = mesh.members_with(Features::LARGE_PAYLOADS).contains(&peer);
            let max_payload = if takes_large { MAX_LARGE_PAYLOAD } else { MAX_PAYLOAD };
            let mut chunks = self.pubsub.retained_differences(digest, min_age, max_payload);

            // One chunk can take a search through all values.
            while let (Some(chunk), rest) =
                spawn_blocking(move || (chunks.next(), chunks)).await.map_err(AskError::unusable)?
            {
                chunks = rest;
                sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                exchange.send(chunk).await?;
            }
        }

        exchange.send(Bytes::new()).await?;
        exchange.receive(0).await.map(drop)
    }

    async fn receive(&self, mut exchange: Exchange) -> Result<(), AskError> {
        self.pubsub.begin_older_repair(exchange.peer(), Instant::now());

        let ours = self.pubsub.retained_digest();
        let portion = self.portions.lock().next(&ours);
        exchange.send(Bytes::copy_from_slice(portion.as_ref().unwrap_or(&ours).as_flattened())).await?;

        // A sender that has given up while it waited for its turn says nothing about the link.
        let mut chunk = exchange.receive(MAX_CHUNK).await?;
        while !chunk.is_empty() {
            self.pubsub.repair_retained(&chunk, Instant::now()).map_err(AskError::unusable)?;
            yield_now().await;
            chunk = exchange.receive(MAX_CHUNK).await.inspect_err(|_| self.portions.lock().broke_off())?;
        }

        self.portions.lock().finished(portion.is_none());
        if portion.is_none() {
            self.pubsub.finish_older_repair(exchange.peer());
        }

        exchange.send(chunk).await?;
        exchange.finish().await;
        Ok(())
    }
}
