use std::time::Duration;

use sinew_link::{Address, AddressError, DialError, LinkError};
use sinew_topic::NameError;
use sinew_wire::{DecodeError, Limit, Refusal, RefusedRun, TooOld};

/// Why connecting failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of servers that the builder was given is empty.
    #[error("no server to connect to")]
    NoServer,
    /// A server address is invalid.
    #[error("not a server address: {0}")]
    Address(AddressError),
    /// The realm or the client's name is invalid.
    #[error("{0}")]
    Options(DecodeError),
    /// Dialling or the transport's handshake failed.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The node did not answer in time.
    #[error("{server}: not connected within {limit:?}")]
    Timeout {
        /// The server that was dialled.
        server: Address,
        /// [`Builder::connect_timeout`](crate::Builder::connect_timeout).
        limit: Duration,
    },
    /// The node refused this client. [`Refusal::Limit`] names the limit.
    #[error("{server} refused: {refusal}")]
    Refused {
        /// The server that was dialled.
        server: Address,
        /// The node's reason.
        refusal: Refusal,
    },
    /// The link broke before the node had answered.
    #[error("{server}: {source}")]
    Link {
        /// The server that was dialled.
        server: Address,
        /// The transport's error.
        r#source: LinkError,
    },
    /// The node's answer violates the protocol.
    #[error("{server} answered against the protocol: {problem}")]
    Protocol {
        /// The server that was dialled.
        server: Address,
        /// A description of the violation.
        problem: String,
    },
    /// The connection was lost, and [`Reconnect`](crate::Reconnect) allows no further attempt.
    #[error("the connection is not to be tried again")]
    GivenUp,
    /// The identity file is unreadable, or its realm or certificate is damaged.
    #[error("identity file: {0}")]
    Identity(String),
    /// The server did not prove that it is a node that the identity or the pin names. It received only the hello.
    #[error("{server} cannot prove that it is a node of {realm}: {problem}")]
    UntrustedNode {
        /// The server that was dialled.
        server: Address,
        /// The realm's name.
        realm: String,
        /// What is wrong with the proof.
        problem: String,
    },
    /// The saved context is unknown or invalid.
    #[error("{0}")]
    Context(String),
    /// The [pin](crate::Builder::pin) is invalid, or a password or token has no pin or is too long.
    #[error("{0}")]
    Login(String),
    /// The function or file that supplies the token has failed.
    #[error("cannot get a token: {0}")]
    NoToken(String),
    /// The node is of a release that this SDK does not work with. The error is not [final](Self::is_final), because the
    /// node may be upgraded.
    #[error("the node at {server} is {TooOld}")]
    OldNode {
        /// The server that was dialled.
        server: Address,
    },
}

impl ConnectError {
    /// Whether the error is permanent, so that a retry cannot help.
    ///
    /// A wrong realm, an unsupported protocol version, a denied permission and invalid options are permanent. A full,
    /// draining or unreachable node is not.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::NoServer
            | Self::Address(_)
            | Self::Options(_)
            | Self::GivenUp
            | Self::Identity(_)
            | Self::Login(_)
            | Self::Context(_) => true,
            Self::Refused { refusal, .. } => {
                matches!(refusal, Refusal::Realm(_) | Refusal::Version { .. } | Refusal::Denied(_))
            }
            _ => false,
        }
    }

    /// Whether access control refused the client. Only a revocation is also [final](Self::is_final): the operator can
    /// lift any other refusal.
    pub fn is_denied(&self) -> bool {
        self.refusal().is_some_and(|refusal| refusal.is_not_admitted() || matches!(refusal, Refusal::Denied(_)))
    }

    /// The node's reason, if the error is a refusal.
    pub const fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal),
            _ => None,
        }
    }
}

/// Why a message was not published, or why its outcome is unknown.
///
/// After [`PublishError::Disconnected`], [`PublishError::Unanswered`] and [`PublishError::StreamsUnknown`] the message may
/// have been delivered. After [`RefusedRun::RetainedFull`] it was delivered, but not retained. After all others it was not
/// delivered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The topic is not a valid name.
    #[error("invalid topic: {0}")]
    Topic(NameError),
    /// Topics that start with `$` belong to the system.
    #[error("topics that start with $ are reserved for the system")]
    Reserved,
    /// The message is larger than the node accepts.
    #[error("too large: {}, and {limit} is {}{}", .limit.with_unit(*.actual as u64), .limit.with_unit(*.allowed as u64), size_advice(*.limit))]
    TooLarge {
        /// The limit that was exceeded.
        limit: Limit,
        /// The size in bytes. For [`Limit::RunMessages`], the number of messages.
        actual: usize,
        /// The value of the limit.
        allowed: usize,
    },
    /// The id of the message is too long.
    #[error("message id is {actual} bytes long, the limit is 255")]
    IdTooLong {
        /// Its length in bytes.
        actual: usize,
    },
    /// A header can't be encoded.
    #[error("{0}")]
    Header(DecodeError),
    /// The content can't be written as JSON. From [`Draft::json`](crate::Draft::json).
    #[error("cannot encode the payload as JSON: {0}")]
    Encode(String),
    /// Publishing would have to wait: the node is behind, or the client is disconnected. Only `try_publish` returns
    /// this.
    #[error("cannot publish without waiting: the outgoing queue is full or the client is disconnected")]
    Full,
    /// The node received the message and refused to deliver it.
    #[error("refused: {}", refused(*.0))]
    Refused(RefusedRun),
    /// The deadline passed before the message could be sent.
    #[error("not sent within {0:?}")]
    NotSent(Duration),
    /// The connection was lost after the message was queued. It may have been delivered.
    #[error("disconnected before the result was known")]
    Disconnected,
    /// The node sent no result, even well after the deadline, or the topic's stream did not answer by then. The message
    /// may have been delivered and stored.
    #[error("no result within {0:?}")]
    Unanswered(Duration),
    /// The node has delivered the message, but has not acknowledged it by the deadline, because it does not know yet
    /// whether a stream stores the topic.
    #[error("no result within {0:?}: {cause}", cause = RefusedRun::STREAMS_UNKNOWN)]
    StreamsUnknown(Duration),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// [`Draft::try_publish`](crate::Draft::try_publish) was combined with
    /// [`Draft::require_subscribers`](crate::Draft::require_subscribers).
    #[error("require_subscribers needs the node's answer: use publish instead of try_publish")]
    NeedsAnswer,
    /// A message with a condition, such as [`Draft::if_last`](crate::Draft::if_last), was not published as durable.
    #[error("only a stream can check a condition: publish the message as durable")]
    NeedsStream,
}

pub(crate) const fn refused(run: RefusedRun) -> &'static str {
    match run {
        RefusedRun::NoSubscribers => "nobody subscribes to the topic",
        RefusedRun::QueueMemory => "limit queue_memory of the node reached",
        RefusedRun::OpenAcks => "limit max_open_acks of the node reached",
        RefusedRun::Denied => "the access list does not allow publishing on this topic",
        RefusedRun::RetainedQuota => "quota retained of this login reached",
        RefusedRun::RateQuota => "quota rate of this login reached",
        RefusedRun::Draining => "the node is shutting down",
        RefusedRun::RetainedFull => {
            "the node has no room to retain the value: raise limits.retained_values or limits.retained_bytes, or free its disk"
        }
        RefusedRun::StoreFull => "the stream or its disks are full",
        RefusedRun::StoreRefused => "the message is too large for its stream, or the stream is read-only",
        RefusedRun::StoreUnavailable => "the store has not answered the node, and may lack the message",
        _ => "for a reason this client does not know",
    }
}

/// Why subscribing failed, or why a subscription ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The pattern is not valid.
    #[error("invalid pattern: {0}")]
    Pattern(NameError),
    /// The queue group's name is invalid.
    #[error("{0}")]
    Group(DecodeError),
    /// The node refused, or ended it. [`Refusal::Limit`] names the limit.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// The application called [`Subscription::stop`](crate::Subscription::stop).
    #[error("the subscription was stopped")]
    Stopped,
    /// The [interval](crate::SubscriptionBuilder::every) is out of range.
    #[error("invalid interval {0:?}: use zero, 10 ms to 5 min, or Duration::MAX to pause")]
    Interval(Duration),
    /// An interval was combined with options that need every message.
    #[error("an interval cannot be combined with a queue group or the policies block and drop-newest")]
    NeedsEveryMessage,
}

/// Why a flush could not confirm that all published messages reached the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FlushError {
    /// A connection was lost since the last flush, and messages may have been lost with it.
    ///
    /// This is reported once. The next flush covers only later messages.
    #[error("disconnected: up to {unconfirmed} messages may not have arrived")]
    Disconnected {
        /// An upper bound on the lost messages. It excludes publishes that await their own result.
        unconfirmed: u64,
    },
    /// A message since the last flush was delivered, but its stream has not stored it, or the node has not retained it.
    /// The log names the topic.
    #[error("a message was not stored: {}", refused(*.0))]
    NotStored(RefusedRun),
    /// The node has the messages, but the store has not confirmed all of them in this time, or before the connection was
    /// lost. They may still be stored.
    #[error("the store has not confirmed the messages within {0:?}; they may still be stored")]
    Unconfirmed(Duration),
    /// The node did not confirm everything within [`Builder::close_timeout`](crate::Builder::close_timeout).
    #[error("not confirmed within {0:?}")]
    Timeout(Duration),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// The node has dropped messages since the last flush, because the client may not publish on their topic. It has
    /// processed all others. Or access control has closed the client.
    /// [`Client::last_denial`](crate::Client::last_denial) gives the reason.
    #[error("messages were dropped: the access list does not allow publishing on their topic")]
    Denied,
    /// Only from closing the client of `Node::client`. The node was told where its realm is and has never met it, so this
    /// many messages and retained values exist nowhere else. Values that are saved in a data directory don't count.
    #[error("the node has never reached its realm, so no other node has got {0} of its messages and retained values")]
    Stranded(u64),
}

fn size_advice(limit: Limit) -> String {
    if limit == Limit::MessageBytes { format!("; {}", sinew_wire::USE_AN_OBJECT) } else { String::new() }
}
