use std::time::Duration;

use sinew_topic::NameError;
use sinew_wire::{DecodeError, Refusal};

/// Why announcing a service failed, or why its announcement ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnnounceError {
    /// The service name is invalid. It must be a valid topic.
    #[error("invalid service name: {0}")]
    Name(NameError),
    /// Names that start with `$` belong to the system.
    #[error("names that start with $ are reserved for the system")]
    Reserved,
    /// The metadata has too many pairs, is too long, or contains control characters.
    #[error("{0}")]
    Metadata(DecodeError),
    /// The node refused. [`Refusal::Limit`] names the limit: [`Limit::LeaseTtl`](crate::Limit::LeaseTtl) for a time to
    /// live that is too short or too long, [`Limit::ServicesPerClient`](crate::Limit::ServicesPerClient) and others.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
}

/// Why a lookup returned no instance.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// The service name is invalid. It must be a valid topic.
    #[error("invalid service name: {0}")]
    Name(NameError),
    /// The realm has no provider of this name.
    #[error("nobody provides it")]
    NotFound,
    /// The node has no local provider, and is cut off from the other nodes.
    #[error("the node has no peers that it could ask")]
    NoPeers,
    /// No provider was found before the deadline: some nodes did not answer, or the client was disconnected.
    #[error("no provider found within {0:?}")]
    TimedOut(Duration),
    /// The node refused the lookup. [`Refusal::Limit`] names the limit.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
}

/// Why a search failed. A search without matches is not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// The question is longer than 512 bytes.
    #[error("{0}")]
    Question(DecodeError),
    /// The node did not answer in time, or the client was disconnected until the deadline.
    #[error("the node did not answer the search within {0:?}")]
    TimedOut(Duration),
    /// The node refused the search. [`Refusal::Limit`] names the limit.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
}

/// Why services cannot be listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// Access control has closed the client. [`Client::last_denial`](crate::Client::last_denial) gives the reason.
    #[error("the client is closed, because it was shut out")]
    Denied,
}

/// Why a watch failed to start, or why it ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The prefix is too long, or has control characters.
    #[error("{0}")]
    Prefix(DecodeError),
    /// The pattern of a view is invalid.
    #[error("{0}")]
    Pattern(NameError),
    /// A view has more than 100,000 entries or 256 MiB.
    #[error("the view has more than 100000 entries or 256 MiB: choose a narrower prefix or pattern")]
    TooLarge,
    /// The node refused, or ended it. [`Refusal::Limit`] names the limit.
    #[error("{0}")]
    Refused(Refusal),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
}

/// Why [`Client::settle`](crate::Client::settle) got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettleError {
    /// The node did not answer in time, or the client was disconnected until the deadline.
    #[error("the node did not answer within {0:?}")]
    TimedOut(Duration),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// Access control has closed the client. [`Client::last_denial`](crate::Client::last_denial) gives the reason.
    #[error("the client is closed, because it was shut out")]
    Denied,
}
