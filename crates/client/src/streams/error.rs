//! The errors of streams.

use futures::future::Shared;
use sinew_wire::stream::{Appended, Rejection};
use tokio::sync::oneshot;

use crate::error::messages::PublishError;

/// The result of a write, which all messages of a run share.
pub(super) type Ticket = Shared<oneshot::Receiver<Result<Appended, StreamError>>>;

/// Why a request to a stream, a bucket or a queue failed. Except after [`StreamError::Unknown`], nothing was changed.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) {
/// match client.message("orders.new").payload("tea").durable().await {
///     Ok(stored) => println!("stored as {}", stored.seq),
///     Err(StreamError::Unknown(_)) => eprintln!("it may be stored"),
///     Err(error) => eprintln!("not stored: {error}"),
/// }
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The request was not executed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The write may have been executed, or may still be. See [`UnknownOutcome::retry`].
    #[error("the outcome is unknown, it may be stored: {}", .0.reason)]
    Unknown(UnknownOutcome),
    /// The message's topic, headers, id or size is invalid.
    #[error(transparent)]
    Message(#[from] PublishError),
    /// The node's response is malformed.
    #[error("the node sent an invalid response to a stream request")]
    Protocol,
    /// The client is closed.
    #[error("the client is closed, or has given up reconnecting")]
    Closed,
}

impl StreamError {
    /// The key's current revision, if a compare-and-set failed. It is 0 if the key has no value.
    pub const fn current_revision(&self) -> Option<u64> {
        if let Self::Rejected(Rejection::WrongRevision { current, .. }) = self { Some(*current) } else { None }
    }

    pub(super) fn unknown(reason: impl Into<String>, later: Option<Ticket>) -> Self {
        Self::Unknown(UnknownOutcome { reason: reason.into(), later, position: 0 })
    }
}

/// A write that was sent, but not answered in time.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let stored = match client.message("orders.new").payload("tea").durable().await {
///     // Publishing again could store the order twice.
///     Err(StreamError::Unknown(outcome)) => outcome.retry().await?,
///     result => result?,
/// };
/// println!("stored as {}", stored.seq);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct UnknownOutcome {
    reason: String,
    /// The final result, while the client keeps sending the write.
    pub(super) later: Option<Ticket>,
    /// The message's position in its run.
    pub(super) position: u32,
}

debug_fields!(UnknownOutcome, reason);
