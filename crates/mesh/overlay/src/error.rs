use std::io;
use std::time::Duration;

use sinew_wire::PeerId;

/// Why an overlay did not start, or a link over it was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    /// A realm that cannot be part of a protocol name.
    #[error("realm {0:?} is not 1 to 64 characters of a-z, A-Z, 0-9, '.', '_' and '-'")]
    Realm(String),
    /// A malformed or unsupported multiaddress.
    #[error("address {address:?}: {problem}")]
    Address {
        /// The address as it was given.
        address: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A listen address could not be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address as it was given.
        address: String,
        /// The underlying error.
        r#source: io::Error,
    },
    /// A transport could not be set up.
    #[error("cannot set up {what}: {source}")]
    Setup {
        /// The component that failed.
        what: &'static str,
        /// What went wrong.
        r#source: io::Error,
    },
    /// The peer has no known address, the dial failed, or its backoff is still running.
    #[error("no connection to {0}")]
    Unreachable(PeerId),
    /// The peer does not support the link protocol.
    #[error("{0} does not support links")]
    Unsupported(PeerId),
    /// The connection failed while the link was being opened.
    #[error("the link to {peer} broke while it was opened: {source}")]
    Broken {
        /// The peer.
        peer: PeerId,
        /// What happened.
        r#source: io::Error,
    },
    /// The caller's timeout expired.
    #[error("no link to {peer} within {timeout:?}")]
    TimedOut {
        /// The peer.
        peer: PeerId,
        /// The timeout.
        timeout: Duration,
    },
    /// The command queue is full, or too many links are being opened.
    #[error("the overlay is overloaded")]
    Busy,
    /// The overlay has shut down.
    #[error("the overlay has shut down")]
    Closed,
}

/// Why a message was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Larger than [`MAX_MESSAGE`](crate::MAX_MESSAGE).
    #[error("a message of {size} bytes; at most {limit} are allowed")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The recipient is this node.
    #[error("a message to ourselves")]
    Ourselves,
    /// The command queue or the memory for outgoing messages is full.
    #[error("the overlay's send queue is full")]
    Busy,
    /// The overlay has shut down.
    #[error("the overlay has shut down")]
    Closed,
}

/// Why a request got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// Larger than [`MAX_REQUEST`](crate::MAX_REQUEST).
    #[error("a request of {size} bytes; at most {limit} are allowed")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The recipient is this node.
    #[error("a request to ourselves")]
    Ourselves,
    /// The peer has no known address, the dial failed, or its backoff is still running. The request was not sent.
    #[error("no connection to the peer")]
    Unreachable,
    /// No reply in time. Whether the peer got the request is not known.
    #[error("no reply in time")]
    TimedOut,
    /// The connection was lost. Whether the peer got the request is not known.
    #[error("the connection was lost before the reply came")]
    Lost,
    /// The peer received the request and sent no reply, or an oversized one.
    #[error("the peer refused the request")]
    Refused,
    /// The command queue is full, or too many requests are under way.
    #[error("the overlay has too many requests under way")]
    Busy,
    /// The overlay has shut down.
    #[error("the overlay has shut down")]
    Closed,
}

/// Why the DHT gave no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DhtError {
    /// The key does not have [`KEY_LEN`](crate::KEY_LEN) bytes.
    #[error("a key of {0} bytes; keys have 32")]
    Key(usize),
    /// This node knows no other node to query.
    #[error("no peers")]
    NoPeers,
    /// No node answered in time.
    #[error("no answer in time")]
    TimedOut,
    /// This node already provides the maximum number of keys.
    #[error("the limit of {0} provided keys is reached")]
    TooMany(usize),
    /// The command queue is full, or too many queries are under way.
    #[error("too many queries under way")]
    Busy,
    /// The overlay has shut down.
    #[error("the overlay has shut down")]
    Closed,
}
