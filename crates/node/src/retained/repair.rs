//! Sends other nodes the persistent values that they have missed.
//!
//! The sender opens a channel, and the receiver answers with its digest. The sender then sends the records of all
//! buckets that differ, and an empty message. The receiver confirms with an empty message.

use std::collections::VecDeque;
use std::error::Error;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::{Channel, End};
use sinew_peers::Mesh;
use sinew_pubsub::{Digest, PubSub};
use sinew_wire::{Features, PeerId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::debug;

const CHANNEL: &str = "retained";
/// How often a node compares its values with those of one other node.
const ROUND: Duration = Duration::from_secs(10);
/// A periodic repair skips younger updates. Their copies are still on the way, and subscribers would get them twice.
const IN_TRANSIT: Duration = Duration::from_secs(2);
/// The longest wait for one message.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Repairs that a node sends at the same time.
const MAX_SENDING: usize = 4;
/// Repairs that may wait for the receiver. Further ones are closed, and happen in a later round.
const MAX_WAITING: usize = 16;
/// The most bytes of a chunk besides its largest payload.
const CHUNK_OVERHEAD: usize = 256 << 10;

type Failure = Box<dyn Error + Send + Sync>;

/// Keeps the list of replicas current. Repairs each node that joins or returns, and one more node in every round.
pub(super) async fn send_repairs(mesh: Mesh, pubsub: PubSub) {
    let (mut members_changed, mut rounds) = (mesh.members_changed(), interval(ROUND));
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut sending, mut due) = (JoinSet::new(), VecDeque::new());
    let mut turn = usize::from(rand::random::<u16>());
    loop {
        let members = mesh.members_with(Features::RETAINED);
        let joined = pubsub.set_replicas(&members);
        due.retain(|(peer, _)| members.contains(peer) && !joined.contains(peer));
        due.extend(joined.into_iter().map(|peer| (peer, Duration::ZERO)));
        while sending.len() < MAX_SENDING
            && let Some((peer, min_age)) = due.pop_front()
        {
            sending.spawn(send_with_retries(mesh.clone(), pubsub.clone(), peer, min_age));
        }
        tokio::select! {
            Ok(()) = members_changed.changed() => {}
            Some(_) = sending.join_next() => {}
            _ = rounds.tick() => if due.is_empty() && !members.is_empty() {
                turn += 1;
                due.push_back((members[turn % members.len()], IN_TRANSIT));
            }
        }
    }
}

/// A node that has just started may not know this one yet, and refuses the first attempt.
async fn send_with_retries(mesh: Mesh, pubsub: PubSub, peer: PeerId, min_age: Duration) {
    for pause_ms in [0, 100, 1_000] {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        match send(&mesh, &pubsub, peer, min_age).await {
            Ok(()) => return,
            Err(error) => debug!(peer = %peer.short(), %error, "could not compare retained values"),
        }
    }
}

async fn send(mesh: &Mesh, pubsub: &PubSub, peer: PeerId, min_age: Duration) -> Result<(), Failure> {
    let mut snapshot = pubsub.retained_snapshot();
    if snapshot.is_empty() {
        return Ok(());
    }
    let Channel { mut sender, mut receiver, .. } = mesh.open_channel(peer, CHANNEL).await?;
    let digest = step(receiver.recv(size_of::<Digest>())).await?;
    snapshot.keep_differences(digest.as_chunks().0.try_into()?, min_age);
    for chunk in snapshot.into_chunks().chain([Bytes::new()]) {
        step(sender.send(chunk)).await?;
    }
    step(receiver.recv(0)).await.map(drop)
}

/// Receives one repair at a time, so that a new node gets the values once and not from every member.
pub(super) async fn receive_repairs(mesh: Mesh, pubsub: PubSub, max_payload: usize) {
    let (opened, mut waiting) = mpsc::channel(MAX_WAITING);
    mesh.on_channel(CHANNEL, move |channel| _ = opened.try_send(channel));
    while let Some(channel) = waiting.recv().await {
        if let Err(error) = receive(channel, &pubsub, max_payload.saturating_add(CHUNK_OVERHEAD)).await {
            debug!(%error, "could not receive retained values");
        }
    }
}

async fn receive(channel: Channel, pubsub: &PubSub, max_chunk: usize) -> Result<(), Failure> {
    let Channel { mut sender, mut receiver, .. } = channel;
    let digest = Bytes::copy_from_slice(pubsub.retained_snapshot().digest().as_flattened());
    step(sender.send(digest)).await?;
    loop {
        let chunk = step(receiver.recv(max_chunk)).await?;
        if chunk.is_empty() {
            step(sender.send(chunk)).await?;
            sender.finish().await;
            return Ok(());
        }
        pubsub.repair_retained(&chunk, Instant::now())?;
    }
}

async fn step<T>(io: impl Future<Output = Result<T, End>>) -> Result<T, Failure> {
    timeout(STEP_TIMEOUT, io).await?.map_err(|end| end.to_string().into())
}
