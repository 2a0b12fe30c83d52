//! The error types, and the conversions between them.

pub(crate) mod calls;
pub(crate) mod messages;
pub(crate) mod services;
pub(crate) mod text;

use sinew_link::{AddressError, IdentityError};
use sinew_topic::NameError;
use sinew_wire::DecodeError;

pub use calls::{AppError, CallError, Executed, SendError};
pub use messages::{ConnectError, FlushError, PublishError, SubscribeError};
pub use services::{AnnounceError, FindError, ListError, LookupError, SettleError, WatchError};

/// Implements `From<cause>` for an error type.
///
/// `#[from]` would also make the cause the `source`. Its text is already part of the error's own, so an error chain
/// would print it twice.
macro_rules! from_cause {
    ($($error:ident::$variant:ident($cause:ty)),*) => {$(
        impl From<$cause> for $error {
            fn from(cause: $cause) -> Self {
                Self::$variant(cause)
            }
        }
    )*};
}

from_cause!(ConnectError::Address(AddressError), PublishError::Topic(NameError), SubscribeError::Pattern(NameError));
from_cause!(AnnounceError::Name(NameError), LookupError::Name(NameError), CallError::Name(NameError));

/// Any error of this crate. `?` converts the more specific errors to it.
///
/// ```no_run
/// async fn report(value: f64) -> Result<(), sinew_client::Error> {
///     let client = sinew_client::Client::builder().connect().await?;
///     client.message("sensors.kitchen").json(&value).publish().await?;
///     let mean: f64 = client.call("sensors.mean", "").await?.json()?;
///     println!("{value}, mean {mean}");
///     client.close().await?;
///     Ok(())
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Connecting failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A message was not published.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// Subscribing failed.
    #[error(transparent)]
    Subscribe(#[from] SubscribeError),
    /// Flushing or closing failed.
    #[error(transparent)]
    Flush(#[from] FlushError),
    /// Announcing a service or a procedure failed.
    #[error(transparent)]
    Announce(#[from] AnnounceError),
    /// A lookup failed.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// A search failed.
    #[error(transparent)]
    Find(#[from] FindError),
    /// Services can't be listed.
    #[error(transparent)]
    List(#[from] ListError),
    /// Services can't be watched.
    #[error(transparent)]
    Watch(#[from] WatchError),
    /// [`Client::settle`](crate::Client::settle) failed.
    #[error(transparent)]
    Settle(#[from] SettleError),
    /// A call failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// An item of a stream was not sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// A message is not the JSON that was expected.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A request to a stream, a bucket or a queue failed.
    #[error(transparent)]
    Stream(#[from] crate::streams::error::StreamError),
    /// An object was not stored or read.
    #[error("{0}")]
    Object(crate::streams::objects::ObjectError),
    /// A lock is lost.
    #[error("the lock is lost: {0}")]
    LockLost(crate::streams::lock::LockLost),
    /// An identity could not be loaded or created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An address is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A topic or a pattern is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A header or another value cannot be encoded.
    #[error(transparent)]
    Encoding(#[from] DecodeError),
}

from_cause!(Error::Object(crate::streams::objects::ObjectError), Error::LockLost(crate::streams::lock::LockLost));

#[cfg(test)]
mod tests;
