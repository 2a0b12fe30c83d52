//! Queues and keep-alives around a link to another node.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_connection::{ChannelReceiver, ChannelSender};
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;

use crate::error::{LogError, Result};

/// Messages per direction. Senders wait when the queue is full.
const QUEUE: usize = 128;
const MAX_MESSAGE: usize = 32 << 20;
/// Queued messages are combined into one write up to this size.
const WRITE_BYTES: usize = 256 << 10;
const KEEP_ALIVE: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(3);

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
}

impl Channel {
    /// `slot` is released when the link closes.
    pub(crate) fn over(link: sinew_connection::Channel, slot: Option<OwnedSemaphorePermit>) -> Self {
        let ((tx, outgoing), (incoming, rx)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let sinew_connection::Channel { peer, sender, receiver } = link;
        tokio::spawn(async move {
            let _slot = slot;
            tokio::select! {
                () = write(sender, outgoing) => {}
                () = read(receiver, incoming) => {}
            }
        });
        Self { peer, tx, rx }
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

async fn write(mut sender: ChannelSender, mut outgoing: mpsc::Receiver<Bytes>) {
    // An empty message is a keep-alive.
    while let Some(first) = timeout(KEEP_ALIVE, outgoing.recv()).await.unwrap_or_else(|_| Some(Bytes::new())) {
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

async fn read(mut receiver: ChannelReceiver, incoming: mpsc::Sender<Bytes>) {
    let signs = receiver.signs();
    loop {
        let before = signs.bytes();
        match timeout(patience(SILENCE, signs.round_trip()), receiver.recv(MAX_MESSAGE)).await {
            Ok(Ok(message)) if message.is_empty() => {}
            // The owner may have dropped `rx` and only send.
            Ok(Ok(message)) => drop(incoming.send(message).await),
            // A large message is still arriving.
            Err(_) if signs.bytes() > before => {}
            _ => return,
        }
    }
}
