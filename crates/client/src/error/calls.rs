use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_topic::NameError;
use sinew_wire::call::MissingNodes;
use sinew_wire::{DecodeError, Refusal, USE_AN_OBJECT};

/// The code of an application error that the handler has not chosen.
const UNEXPECTED: u16 = 1;

/// Whether a failed call's procedure was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Executed {
    /// It was, at least in part.
    Yes,
    /// It was not: calling again cannot execute it twice.
    No,
    /// It may have been.
    Maybe,
}

/// Why a call failed. [`CallError::executed`] says whether the procedure ran.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The procedure name is invalid. It must be a valid topic.
    #[error("invalid procedure name: {0}")]
    Name(NameError),
    /// Names that start with `$` belong to the system.
    #[error("names that start with $ are reserved for the system")]
    Reserved,
    /// A header can't be encoded.
    #[error("{0}")]
    Header(DecodeError),
    /// The key of a sticky call is too long.
    #[error("key is {actual} bytes long, the limit is 256")]
    KeyTooLong {
        /// Its length in bytes.
        actual: usize,
    },
    /// The argument exceeds this client's limit.
    #[error("argument is {actual} bytes long, the limit is {limit}; {}", USE_AN_OBJECT)]
    TooLarge {
        /// Its length in bytes.
        actual: usize,
        /// [`Builder::max_call_bytes`](crate::Builder::max_call_bytes).
        limit: usize,
    },
    /// An item of an [upload](crate::CallBuilder::upload) exceeds this client's limit. Earlier items were sent.
    #[error("item is {actual} bytes long, the limit is {limit}")]
    ItemTooLarge {
        /// Its length in bytes.
        actual: usize,
        /// [`Builder::max_call_bytes`](crate::Builder::max_call_bytes).
        limit: usize,
    },
    /// The result, or a received stream item, exceeds this client's limit.
    #[error("result is longer than the limit of {limit} bytes; {}", USE_AN_OBJECT)]
    ResultTooLarge {
        /// [`Builder::max_call_bytes`](crate::Builder::max_call_bytes).
        limit: usize,
    },
    /// No node in reach has a provider of this name. Match it as `CallError::NoProvider { .. }`.
    #[error("{procedure}: nobody provides {}{}", version.as_ref().map_or_else(|| "it".to_owned(), |version| format!("version {version}")), MissingNodes(missing_nodes))]
    #[non_exhaustive]
    NoProvider {
        /// The name that was called.
        procedure: String,
        /// The version that the call has asked for.
        version: Option<String>,
        /// Some of the unreachable nodes that may have a provider, by the short form of their ids. If it is empty, no
        /// missing node is known to have had one.
        missing_nodes: Vec<String>,
    },
    /// The node knows no provider, and is cut off from the other nodes that might.
    #[error("the node knows no provider, and has no peers that might")]
    NoPeers,
    /// The call did not reach a provider.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The provider has [declined](crate::Request::decline) an endless stream for this reason, and no other provider
    /// has accepted it.
    #[error("declined by the provider: {0}")]
    Declined(String),
    /// The provider, or the link to it, was lost before it answered.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The providers' queues are full.
    #[error("overloaded: try again {}", if .retry_after.is_zero() { "later".to_owned() } else { format!("after {:?}", .retry_after) })]
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// The deadline has passed.
    #[error("timed out{}", if *.maybe_executed { ", perhaps executed" } else { ", not executed" })]
    TimedOut {
        /// Whether the call may have reached a provider.
        maybe_executed: bool,
    },
    /// A stream was silent for its [idle timeout](crate::CallBuilder::idle_timeout). The call was cancelled.
    #[error("the provider has sent nothing for {0:?}")]
    Idle(Duration),
    /// The procedure returned an [`AppError`].
    #[error("application error {code}: {}", String::from_utf8_lossy(body))]
    Application {
        /// The application's error code.
        code: u16,
        /// The application's details, often a text.
        body: Bytes,
    },
    /// The procedure has panicked.
    #[error("the procedure has panicked: {0}")]
    Panicked(String),
    /// The node or the provider refused. [`Refusal::Limit`] names the limit.
    #[error("{0}")]
    Refused(Refusal),
    /// The caller has cancelled it: the sending half of the call was dropped before
    /// [`CallSender::finish`](crate::CallSender::finish).
    ///
    /// [`CallSender::finish`]: crate::CallSender::finish
    #[error("cancelled")]
    Cancelled,
    /// The connection to the node was lost before the answer.
    #[error("disconnected{}", if *.maybe_executed { ", perhaps executed" } else { ", not executed" })]
    Disconnected {
        /// Whether it had been sent.
        maybe_executed: bool,
    },
    /// The argument can't be written as JSON. From [`Client::call_typed`](crate::Client::call_typed).
    #[error("cannot encode the argument as JSON: {0}")]
    Encode(String),
    /// The result is not the expected JSON. From [`Client::call_typed`](crate::Client::call_typed).
    #[error("cannot decode the result: {0}")]
    Decode(String),
    /// The client was closed, or has given up on connecting.
    #[error("the client is closed")]
    Closed,
    /// The stream passed to [`CallBuilder::try_upload`](crate::CallBuilder::try_upload) or
    /// [`CallBuilder::try_exchange`](crate::CallBuilder::try_exchange) yielded this error. The call was cancelled.
    #[error("cannot read the next item to send: {0}")]
    Input(String),
}

impl CallError {
    /// `reason` is the text of the node's reply.
    pub(crate) fn no_provider(procedure: &str, reason: &str) -> Self {
        Self::NoProvider { procedure: procedure.to_owned(), version: None, missing_nodes: MissingNodes::parse(reason) }
    }

    /// The error of a call that has asked for this version.
    pub(crate) fn for_version(mut self, asked: Option<&str>) -> Self {
        if let Self::NoProvider { version, .. } = &mut self {
            *version = asked.map(str::to_owned);
        }
        self
    }

    /// Whether the procedure was executed, as far as is known.
    pub const fn executed(&self) -> Executed {
        match self {
            Self::Application { .. } | Self::Panicked(_) | Self::Decode(_) | Self::ResultTooLarge { .. } => {
                Executed::Yes
            }
            Self::Unknown(_) | Self::Idle(_) | Self::Cancelled | Self::Input(_) | Self::ItemTooLarge { .. } => {
                Executed::Maybe
            }
            Self::TimedOut { maybe_executed } | Self::Disconnected { maybe_executed } if *maybe_executed => {
                Executed::Maybe
            }
            _ => Executed::No,
        }
    }

    /// Parses the error that the provider passed to [`AppError::json`]. Returns `None` for any other failure, or if the
    /// body is not a `T`.
    ///
    /// ```
    /// use sinew_client::{AppError, CallError};
    ///
    /// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    /// enum ResizeError {
    ///     TooWide(u32),
    /// }
    ///
    /// // At the provider: `return Err(AppError::json(1000, &ResizeError::TooWide(20_000)))`. At the caller:
    /// # let AppError { code, body, .. } = AppError::json(1000, &ResizeError::TooWide(20_000));
    /// # let error = CallError::Application { code, body };
    /// assert_eq!(error.application(), Some(ResizeError::TooWide(20_000)));
    /// assert_eq!(CallError::Cancelled.application::<ResizeError>(), None);
    /// ```
    pub fn application<T: DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Application { body, .. } => serde_json::from_slice(body).ok(),
            _ => None,
        }
    }
}

/// The error that a handler returns: a code and a body, both chosen by the application.
///
/// `?` converts any error to an `AppError` with code 1 and the error's text. The handler has not chosen that text. So in
/// a realm with an access list, and over an uplink, the text is logged, and the caller gets only a reference to it.
///
/// ```
/// use sinew_client::AppError;
///
/// fn square(text: &str) -> Result<String, AppError> {
///     let number: i64 = text.parse()?;
///     let square = number.checked_mul(number).ok_or_else(|| AppError::new(7, "too large"))?;
///     Ok(square.to_string())
/// }
///
/// assert_eq!(square("12").ok().as_deref(), Some("144"));
/// assert_eq!(square("twelve").unwrap_err().code, 1);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppError {
    /// Identifies the error for programs.
    pub code: u16,
    /// The details, often a text.
    pub body: Bytes,
    /// The body is the text of another error, and not the handler's choice.
    pub(crate) is_unexpected: bool,
}

impl AppError {
    /// Creates an error. Its body may be as large as a result.
    ///
    /// The SDK itself uses two codes. 400 means that a [typed handler](crate::ServeBuilder::typed_handler) could not
    /// parse the argument. 413 means that a result, an error body or an item from the caller exceeds the provider's
    /// [`Builder::max_call_bytes`](crate::Builder::max_call_bytes).
    pub fn new(code: u16, body: impl Into<Bytes>) -> Self {
        Self { code, body: body.into(), is_unexpected: false }
    }

    /// Creates an error with a JSON body, which the caller reads with [`CallError::application`]. If serialization
    /// fails, the body is that failure's text.
    pub fn json<T: Serialize + ?Sized>(code: u16, error: &T) -> Self {
        match crate::json::encode_lists(error) {
            Ok(body) => Self::new(code, body),
            Err(invalid) => Self { code, ..Self::text(invalid) },
        }
    }

    /// Creates an error with code 1 from a value that `?` cannot convert, such as an `anyhow::Error`:
    /// `.map_err(AppError::text)`. It is formatted with `{:#}`, which includes anyhow's causes. As with `?`, not every
    /// caller sees the text.
    pub fn text(error: impl fmt::Display) -> Self {
        Self::unexpected(format!("{error:#}"))
    }

    pub(crate) fn unexpected(text: impl Into<Bytes>) -> Self {
        Self { code: UNEXPECTED, body: text.into(), is_unexpected: true }
    }

    /// The error of a nested call, which the handler passes on. Its provider may have shown this one more than this
    /// one's caller may see.
    pub(crate) fn passed_on(code: u16, body: impl Into<Bytes>) -> Self {
        Self { code, body: body.into(), is_unexpected: code == UNEXPECTED }
    }
}

impl<E: std::error::Error> From<E> for AppError {
    fn from(error: E) -> Self {
        Self::unexpected(error.to_string())
    }
}

impl fmt::Display for AppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "application error {}: {}", self.code, String::from_utf8_lossy(&self.body))
    }
}

/// Boxes the error as the [`CallError::Application`] that a caller would get. `AppError` itself cannot implement
/// `Error`, because every error converts to it.
impl From<AppError> for Box<dyn std::error::Error + Send + Sync> {
    fn from(AppError { code, body, .. }: AppError) -> Self {
        Box::new(CallError::Application { code, body })
    }
}

/// Why an item of a stream was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The call has ended. A caller finds the outcome in [`Answers`](crate::Answers).
    #[error("the call has ended")]
    Ended,
    /// The caller did not ask for a stream.
    #[error("the caller did not ask for a stream")]
    NotWanted,
    /// The item exceeds this client's limit.
    #[error("item is {actual} bytes long, the limit is {limit}")]
    TooLarge {
        /// Its length in bytes.
        actual: usize,
        /// [`Builder::max_call_bytes`](crate::Builder::max_call_bytes).
        limit: usize,
    },
    /// The item cannot be serialized, or it has arrays that JSON cannot hold and the client's node is of release 0.2.0.
    #[error("cannot encode the item as JSON: {0}")]
    Encode(String),
}
