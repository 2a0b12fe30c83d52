use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt};
use sinew_link::Address;
use sinew_topic::Pattern;
use sinew_wire::{PeerId, Refusal};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::ReusableBoxFuture;

use crate::error::messages::ConnectError;

/// Events that an observer may leave unread before it misses some.
pub(crate) const EVENT_CAPACITY: usize = 64;

/// The node that a client is connected to, and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Connection {
    /// The server that was dialled.
    pub server: Address,
    /// The node's authenticated identity.
    pub node: PeerId,
    /// The node's number for this connection.
    pub session: u64,
    /// Largest payload of one message, in bytes.
    pub max_message_bytes: usize,
    /// Largest encoded headers of one message, in bytes.
    pub max_header_bytes: usize,
    /// The maximum number of publishes that await a result: the lower of the node's limit and
    /// [`Builder::max_in_flight`](crate::Builder::max_in_flight).
    pub max_in_flight: usize,
    /// The listen address of the node's admin server, if any. It is often reachable only from the node's host.
    pub admin: Option<SocketAddr>,
}

/// A change in a client's connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ConnectionEvent {
    /// A node has accepted the client.
    Connected {
        /// The server that was dialled.
        server: Address,
        /// The node's identity.
        node: PeerId,
        /// Its number for this connection.
        session: u64,
    },
    /// The connection was lost.
    Disconnected {
        /// The cause.
        reason: DisconnectReason,
        /// An upper bound on the messages that did not reach the node. It excludes publishes that await a result, which
        /// fail with [`PublishError::Disconnected`](crate::PublishError::Disconnected).
        unconfirmed: u64,
    },
    /// The client will try all servers again after a delay.
    Reconnecting {
        /// The number of the attempt since the connection was lost, from 1.
        attempt: u32,
        /// The delay before it.
        delay: Duration,
    },
    /// All subscriptions are restored after a reconnect.
    Resubscribed {
        /// The number of subscriptions.
        subscriptions: usize,
    },
    /// The node has ended a subscription, or refused it after a reconnect. Its stream has ended.
    SubscriptionLost {
        /// Its pattern.
        pattern: Pattern,
        /// The node's reason.
        reason: Refusal,
    },
    /// The node has ended or refused a service's lease, so the service is no longer announced. After [`Refusal::Denied`]
    /// the client asks again at least every 5 s, and the service returns with its permission. Other reasons are final.
    ServiceLost {
        /// Its name.
        name: String,
        /// The node's reason.
        reason: Refusal,
    },
    /// The client has given up: every server refused it permanently, or it has used all its attempts.
    Lost {
        /// The last error.
        error: Arc<ConnectError>,
    },
    /// The application has closed the client.
    Closed,
    /// The reader of this stream was too slow and missed this many events.
    Missed(u64),
    /// The node has dropped messages, because the access list does not allow publishing on their topic.
    PublishDenied {
        /// The topic.
        topic: String,
        /// The node's reason, which names the line of the list.
        reason: Refusal,
    },
}

impl fmt::Display for ConnectionEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected { server, .. } => write!(f, "connected to {server}"),
            Self::Disconnected { reason, unconfirmed: 0 } => write!(f, "disconnected: {reason}"),
            Self::Disconnected { reason, unconfirmed } => {
                write!(f, "disconnected: {reason}; messages that may be lost: {unconfirmed}")
            }
            Self::Reconnecting { attempt, delay } => write!(f, "reconnecting in {delay:.1?} (attempt {attempt})"),
            Self::PublishDenied { topic, reason } => write!(f, "messages on {topic} dropped: {reason}"),
            Self::Resubscribed { subscriptions } => write!(f, "subscriptions restored: {subscriptions}"),
            Self::SubscriptionLost { pattern, reason } => write!(f, "subscription to {pattern} ended: {reason}"),
            Self::ServiceLost { name, reason } => write!(f, "service {name} is no longer announced: {reason}"),
            Self::Lost { error } => write!(f, "gave up reconnecting: {error}"),
            Self::Closed => f.write_str("closed"),
            Self::Missed(events) => write!(f, "connection events missed: {events}"),
        }
    }
}

/// Why a connection has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The node sent a goodbye with this reason.
    Goodbye(Refusal),
    /// The link ended without a goodbye: the node was killed, or the network failed.
    Broken(String),
    /// The node broke the protocol.
    Protocol(String),
    /// The node did not answer for this long.
    Silent(Duration),
    /// The node did not reach the store, and the client has moved to one that does.
    NoStore,
    /// The node on this host had lost contact with its realm, and the client has moved to a server of its identity file.
    CutOff,
}

impl fmt::Display for DisconnectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Goodbye(refusal) => write!(f, "the node said goodbye: {refusal}"),
            Self::Broken(how) => write!(f, "the link broke: {how}"),
            Self::Protocol(how) => write!(f, "the node broke the protocol: {how}"),
            Self::NoStore => f.write_str("the node does not reach the store, and another one does"),
            Self::CutOff => f.write_str("the node on this host has lost contact with its realm, and a server answers"),
            Self::Silent(time) => write!(f, "no answer from the node for {time:.1?}"),
        }
    }
}

type Received = (Result<ConnectionEvent, RecvError>, broadcast::Receiver<ConnectionEvent>);

/// A [`Stream`] of connection events, which ends with the client. Created by [`Client::events`](crate::Client::events).
pub struct Events {
    /// `None` after the last event.
    next: Option<ReusableBoxFuture<'static, Received>>,
}

impl Events {
    pub(crate) fn new(receiver: Option<broadcast::Receiver<ConnectionEvent>>) -> Self {
        Self { next: receiver.map(|receiver| ReusableBoxFuture::new(receive(receiver))) }
    }

    /// Returns the next event, or `None` after the last. Cancel safe.
    pub async fn next(&mut self) -> Option<ConnectionEvent> {
        StreamExt::next(self).await
    }
}

async fn receive(mut receiver: broadcast::Receiver<ConnectionEvent>) -> Received {
    let event = receiver.recv().await;
    (event, receiver)
}

impl Stream for Events {
    type Item = ConnectionEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ConnectionEvent>> {
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let (event, receiver) = ready!(next.poll(cx));
        let event = match event {
            Ok(event) => event,
            Err(RecvError::Lagged(missed)) => ConnectionEvent::Missed(missed),
            Err(RecvError::Closed) => {
                self.next = None;
                return Poll::Ready(None);
            }
        };
        next.set(receive(receiver));
        Poll::Ready(Some(event))
    }
}

debug_fields!(Events);
