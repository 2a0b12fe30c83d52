//! Repairs between this node and those of releases before 0.1.6, which use a channel.
//!
//! The sender opens the channel, and the receiver answers with its digest. The sender then sends the records of all
//! buckets that differ, and an empty message. The receiver confirms with an empty message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_peers::{AskError, Effort, Exchange, Mesh, Subject};
use sinew_pubsub::{Digest, PubSub};
use sinew_wire::{Features, MAX_LARGE_PAYLOAD, MAX_PAYLOAD, PeerId};
use tokio::sync::Mutex;
use tokio::task::{spawn_blocking, yield_now};

const SUBJECT: Subject = Subject { channel: "retained", step: Duration::from_secs(20), max_answering: 1 + MAX_WAITING };
const EFFORT: Effort = Effort { attempts: 3, deadline: Duration::from_secs(3_600) };
/// A periodic repair skips younger updates. Their copies are still on the way, and subscribers would get them twice.
const IN_TRANSIT: Duration = Duration::from_secs(2);
/// Repairs that may wait for the receiver. Further ones are closed, and happen in a later round.
const MAX_WAITING: usize = 16;
/// A chunk of records ends with at most one large payload.
const MAX_CHUNK: usize = MAX_LARGE_PAYLOAD + (256 << 10);

/// Returns the bytes sent.
pub(super) async fn repair(mesh: Mesh, pubsub: PubSub, peer: PeerId, with_recent: bool) -> (PeerId, u64) {
    let min_age = if with_recent { Duration::ZERO } else { IN_TRANSIT };
    let sent = AtomicU64::new(0);

    let _left_to_a_later_round = mesh.ask(peer, SUBJECT, EFFORT, || send(&mesh, &pubsub, peer, min_age, &sent)).await;
    (peer, sent.into_inner())
}

async fn send(mesh: &Mesh, pubsub: &PubSub, peer: PeerId, min_age: Duration, sent: &AtomicU64) -> Result<(), AskError> {
    let mut exchange = mesh.exchange(peer, SUBJECT).await?;
    let digest = exchange.receive(size_of::<Digest>()).await?;
    let digest = digest.as_chunks().0.try_into().map_err(AskError::unusable)?;
    pubsub.compare_with_older(peer, digest);

    let takes_large = mesh.members_with(Features::LARGE_PAYLOADS).contains(&peer);
    let max_payload = if takes_large { MAX_LARGE_PAYLOAD } else { MAX_PAYLOAD };
    let mut chunks = pubsub.retained_differences(digest, min_age, max_payload);
    // One chunk can take a search through all values.
    while let (Some(chunk), rest) = spawn_blocking(move || (chunks.next(), chunks)).await.map_err(AskError::unusable)? {
        chunks = rest;
        sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        exchange.send(chunk).await?;
    }

    exchange.send(Bytes::new()).await?;
    exchange.receive(0).await.map(drop)
}

/// Receives one repair at a time, so that a new node gets the values once and not from every member.
pub(super) fn receive_repairs(mesh: &Mesh, pubsub: PubSub) {
    let pubsub = Arc::new(Mutex::new(pubsub));
    mesh.answer(SUBJECT, move |exchange| {
        let pubsub = Arc::clone(&pubsub);
        async move { receive(exchange, &*pubsub.lock().await).await }
    });
}

async fn receive(mut exchange: Exchange, pubsub: &PubSub) -> Result<(), AskError> {
    pubsub.begin_older_repair(exchange.peer(), Instant::now());

    let digest = Bytes::copy_from_slice(pubsub.retained_digest().as_flattened());
    exchange.send(digest).await?;

    loop {
        let chunk = exchange.receive(MAX_CHUNK).await?;
        if chunk.is_empty() {
            pubsub.finish_older_repair(exchange.peer());
            exchange.send(chunk).await?;
            exchange.finish().await;
            return Ok(());
        }
        pubsub.repair_retained(&chunk, Instant::now()).map_err(AskError::unusable)?;
        yield_now().await;
    }
}
