//! Message streams: each peer has a mailbox and a task that writes it to a stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::swarm::{ConnectionId, Stream};
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::MAX_MESSAGE;
use crate::mailbox::Mailbox;
use crate::status::AtomicCounters;

/// A stream that accepts no bytes for this long is replaced. Meanwhile the mailbox drops its oldest messages.
const STALLED: Duration = Duration::from_secs(10);

/// A message that was read, with its sender and its connection.
pub(super) type Inbound = (PeerId, ConnectionId, Bytes);

/// The outgoing messages of one peer, and the state of their stream.
pub(super) struct MessageStream {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) state: State,
    /// When the first message was queued after which nothing has been heard on the stream's connection.
    pub(super) unanswered: Option<Instant>,
}

pub(super) enum State {
    /// There is no stream, and none may be opened before this time.
    Closed(Instant),
    /// The stream with this token is being opened.
    Opening(u64),
    /// A writer task is running.
    Open { token: u64, connection: ConnectionId, stop: CancellationToken },
}

impl MessageStream {
    pub(super) fn new(now: Instant) -> Self {
        Self { mailbox: Arc::default(), state: State::Closed(now), unanswered: None }
    }

    pub(super) const fn connection(&self) -> Option<ConnectionId> {
        match self.state {
            State::Open { connection, .. } => Some(connection),
            State::Closed(_) | State::Opening(_) => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.mailbox.is_empty()
    }
}

/// A writer ends with its peer's entry. It would otherwise wait for ever for the next message, and its stream would keep
/// all the state of the closed connection.
impl Drop for MessageStream {
    fn drop(&mut self) {
        if let State::Open { stop, .. } = &self.state {
            stop.cancel();
        }
    }
}

/// The result of a writer task.
pub(super) struct Written {
    pub(super) peer: PeerId,
    pub(super) token: u64,
    /// The error that broke the stream. The message being written was lost.
    pub(super) problem: Option<io::Error>,
}

/// Writes `length u16 (big endian) | body` for every message, until it is stopped or the stream breaks.
pub(super) async fn write(
    peer: PeerId,
    token: u64,
    mut stream: Stream,
    mailbox: Arc<Mailbox>,
    stop: CancellationToken,
    counters: Arc<AtomicCounters>,
) -> Written {
    // Unflushed messages count as lost if the stream breaks.
    let mut unflushed = 0;
    let problem = loop {
        let message = tokio::select! {
            biased;
            () = stop.cancelled() => break None,
            message = mailbox.next() => message,
        };
        let body = message.body();
        let Ok(length) = u16::try_from(body.len()) else { continue };
        unflushed += 1;
        let writing = async {
            // With two writes, another thread could send the length in a packet of its own.
            stream.write_all(&[&length.to_be_bytes(), &body[..]].concat()).await?;
            if mailbox.is_empty() {
                stream.flush().await?;
                unflushed = 0;
            }
            Ok(())
        };
        if let Err(error) = timeout(STALLED, writing).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            break Some(error);
        }
        counters.messages_sent.fetch_add(1, Ordering::Relaxed);
        counters.message_bytes_sent.fetch_add(u64::from(length), Ordering::Relaxed);
    };
    if problem.is_some() {
        counters.dropped_connection_lost.fetch_add(unflushed, Ordering::Relaxed);
    } else {
        let _the_peer_need_not_wait = timeout(Duration::from_millis(500), stream.close()).await;
    }
    Written { peer, token, problem }
}

/// One slot of a bounded count. Dropping it frees the slot.
pub(super) struct Slot(Arc<AtomicUsize>);

impl Slot {
    /// Takes a slot if fewer than `limit` are in use.
    pub(super) fn take(count: &Arc<AtomicUsize>, limit: usize) -> Option<Self> {
        let take = |taken: usize| (taken < limit).then_some(taken + 1);
        count.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(Self(Arc::clone(count)))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Forwards incoming messages until the stream ends. While `inbox` is full it stops reading, and the sender drops its
/// oldest messages.
pub(super) async fn read(
    from: PeerId,
    on: ConnectionId,
    mut stream: Stream,
    inbox: mpsc::Sender<Inbound>,
    _slot: Slot,
    counters: Arc<AtomicCounters>,
) {
    loop {
        let mut length = [0; 2];
        if stream.read_exact(&mut length).await.is_err() {
            return;
        }
        let length = usize::from(u16::from_be_bytes(length));
        if length > MAX_MESSAGE {
            counters.refused_message_size.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(peer = %from, length, "received an oversized message");
            return;
        }
        let mut body = vec![0; length];
        if stream.read_exact(&mut body).await.is_err() || inbox.send((from, on, body.into())).await.is_err() {
            return;
        }
    }
}
