//! Queues and keep-alives around a link to another node.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_connection::{ChannelReceiver, ChannelSender};
use sinew_wire::round_trip::patience;
use sinew_wire::{Features, PeerId};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::sleep;

use crate::error::{LogError, Result};

/// Messages per direction. Senders wait when the queue is full.
const QUEUE: usize = 128;
const MAX_MESSAGE: usize = 32 << 20;
/// Queued messages are combined into one write up to this size.
const WRITE_BYTES: usize = 256 << 10;
const KEEP_ALIVE: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(3);

/// The factor by which both times are longer while a channel rests.
const RESTING: u32 = 15;

/// Lets a channel rest, so that it costs almost no bytes. Both ends must do so. The channel still closes as soon as the
/// membership declares the peer down.
#[derive(Debug, Default)]
pub(crate) struct Rest(watch::Sender<bool>);

impl Rest {
    pub(crate) fn set(&self, is_resting: bool) {
        self.0.send_if_modified(|was_resting| std::mem::replace(was_resting, is_resting) != is_resting);
    }

    pub(crate) fn is_set(&self) -> bool {
        *self.0.borrow()
    }
}

/// Ordered, reliable messages of 1 byte to 32 MiB. It closes when `tx` is dropped, or the peer is silent for 3 s
/// and six round trips.
#[derive(Debug)]
pub struct Channel {
    /// The other node.
    pub peer: PeerId,
    /// Messages to it.
    pub tx: mpsc::Sender<Bytes>,
    /// Messages from it.
    pub rx: mpsc::Receiver<Bytes>,
    pub(crate) rest: Rest,
    /// What the other node supports.
    pub(crate) features: Features,
}

impl Channel {
    /// `slot` is released when the link closes.
    pub(crate) fn over(link: sinew_connection::Channel, slot: Option<OwnedSemaphorePermit>) -> Self {
        let ((tx, outgoing), (incoming, rx)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let sinew_connection::Channel { peer, features, sender, receiver } = link;
        let rest = Rest::default();
        let resting = rest.0.subscribe();
        tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                () = write(sender, outgoing, resting.clone()) => {}
                () = read(receiver, incoming, resting) => {}
            }
        });
        Self { peer, tx, rx, rest, features }
    }

    pub(crate) async fn send_bytes(&self, message: impl Into<Bytes>) -> Result<()> {
        self.tx.send(message.into()).await.map_err(|_| self.lost())
    }

    pub(crate) async fn receive_bytes(&mut self) -> Result<Bytes> {
        self.rx.recv().await.ok_or_else(|| self.lost())
    }

    pub(crate) async fn send_json(&self, value: &(impl Serialize + Sync)) -> Result<()> {
        self.send_bytes(json(value)).await
    }

    pub(crate) async fn receive_json<T: DeserializeOwned>(&mut self) -> Result<T> {
        serde_json::from_slice(&self.receive_bytes().await?).map_err(|_| self.malformed())
    }

    pub(crate) fn malformed(&self) -> LogError {
        LogError::Unavailable(format!("node {} sent a message that this release cannot read", self.peer.short()))
    }

    fn lost(&self) -> LogError {
        LogError::Unavailable(format!("the link to node {} was closed", self.peer.short()))
    }
}

pub(crate) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the crate's types have only numbers as keys, and no fallible fields")
}

/// Waits for `time`, or longer while the channel rests. The start or the end of a rest starts the time anew.
async fn elapse(time: Duration, resting: &mut watch::Receiver<bool>) {
    loop {
        let factor = if *resting.borrow_and_update() { RESTING } else { 1 };
        tokio::select! {
            biased;
            Ok(()) = resting.changed() => {}
            () = sleep(time * factor) => return,
        }
    }
}

async fn write(mut sender: ChannelSender, mut outgoing: mpsc::Receiver<Bytes>, mut resting: watch::Receiver<bool>) {
    loop {
        let first = tokio::select! {
            biased;
            next = outgoing.recv() => next,
            // An empty message is a keep-alive.
            () = elapse(KEEP_ALIVE, &mut resting) => Some(Bytes::new()),
        };
        let Some(first) = first else { break };

        let mut bytes = first.len();
        sender.queue(first);
        while bytes < WRITE_BYTES
            && let Ok(next) = outgoing.try_recv()
        {
            bytes += next.len();
            sender.queue(next);
        }
        if sender.flush().await.is_err() {
            return;
        }
    }
    sender.finish().await;
}

async fn read(mut receiver: ChannelReceiver, incoming: mpsc::Sender<Bytes>, mut resting: watch::Receiver<bool>) {
    let signs = receiver.signs();
    loop {
        let before = signs.bytes();
        let received = tokio::select! {
            biased;
            received = receiver.recv(MAX_MESSAGE) => Some(received),
            () = elapse(patience(SILENCE, signs.round_trip()), &mut resting) => None,
        };

        match received {
            Some(Ok(message)) if message.is_empty() => {}
            // The owner may have dropped `rx` and only send.
            Some(Ok(message)) => drop(incoming.send(message).await),
            // A large message is still arriving.
            None if signs.bytes() > before => {}
            _ => return,
        }
    }
}
