//! Why a request to a stream failed.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a request to a stream was not executed.
///
/// ```no_run
/// # use sinew_wire::stream::Rejection;
/// # fn example(rejection: Rejection) {
/// match rejection {
///     Rejection::WrongRevision { current, .. } => eprintln!("read revision {current} first"),
///     Rejection::Unavailable(reason) => eprintln!("try again later: {reason}"),
///     other => eprintln!("{other}"),
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// No member of the realm has a log.
    #[error("this realm has no streams, buckets or queues yet")]
    NoLog,
    /// No stream stores this topic or pattern.
    #[error("no stream stores {0}")]
    NoStreamFor(String),
    /// There is no stream of this name.
    #[error("there is no stream, bucket or queue named {0}")]
    NoSuchStream(String),
    /// The stream has no consumer of this name.
    #[error("there is no consumer named {0}")]
    NoSuchConsumer(String),
    /// The request contradicts an existing stream or consumer.
    #[error("{0}")]
    Conflict(String),
    /// A name, a setting or a message is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The condition of a compare-and-set does not hold.
    #[error("the current revision is {current}, not {expected}")]
    WrongRevision {
        /// The revision in the request.
        expected: u64,
        /// The revision of the key; 0 if it has no value.
        current: u64,
    },
    /// The stream of this name is at its limit of messages or bytes.
    #[error("{0} has no room for this message: it is limited by keep-count or keep-bytes")]
    Full(String),
    /// A fixed limit was reached.
    #[error("the limit of {allowed} {limit} is reached")]
    Limit {
        /// Which limit.
        limit: StreamLimit,
        /// Its value.
        allowed: u64,
    },
    /// The client lacks a permission.
    #[error("denied: {0}")]
    Denied(String),
    /// No majority of the replicas has free disk space.
    #[error("the disks of the replicas are full: remove streams, lower their retention or add space")]
    DiskFull,
    /// The log could not be reached in time. Trying again later may succeed.
    #[error("streams are unavailable: {0}")]
    Unavailable(String),
    /// The store cannot execute the request, for example because a file is damaged.
    #[error("{0}")]
    Store(String),
    /// The worker no longer holds this delivery.
    #[error("the job is lost: it was delivered again, cancelled, finished or given up")]
    Lost,
    /// A transaction has a message with the id of a stored one, or two with the same id.
    #[error("the message on {0} has the id of an earlier one, so the transaction has no effect")]
    Duplicate(String),
}

impl Rejection {
    /// A worker asked for other topics than its consumer receives.
    #[doc(hidden)]
    pub fn other_filter(consumer: &str, topics: &[String]) -> Self {
        Self::Conflict(format!(
            "the consumer {consumer} receives {}: use that filter, or another name",
            topics.join(" ")
        ))
    }

    /// A consumer was to start at [`super::Start::Last`], which the log does not know.
    #[doc(hidden)]
    pub fn consumer_from_last() -> Self {
        Self::Invalid("only a reader can start with the last message of each topic, and no consumer".to_owned())
    }
}

/// The fixed limits of a log.
///
/// ```no_run
/// # use sinew_wire::stream::{Rejection, StreamLimit};
/// # fn example(rejection: Rejection) {
/// if let Rejection::Limit { limit: StreamLimit::Consumers, allowed } = rejection {
///     eprintln!("remove some of the {allowed} consumers");
/// }
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StreamLimit {
    /// Streams, buckets and queues together.
    Streams,
    /// Consumers of one stream.
    Consumers,
    /// Topics in all streams that keep the last messages per topic. Only a log before format 3 had this limit.
    Keys,
    /// Remembered message ids.
    Ids,
    /// Clients that have written within the last hour.
    Clients,
    /// Unanswered writes of one client.
    OpenWrites,
    /// Runs in the index of all streams.
    Runs,
}

impl StreamLimit {
    /// The consumers of one stream in a log before format 7.
    #[doc(hidden)]
    pub const FORMER_CONSUMERS: usize = 1_000;

    /// The limit's value. It is fixed, because all replicas must refuse the same requests.
    pub const fn allowed(self) -> usize {
        match self {
            Self::Streams => 10_000,
            Self::Consumers => 100_000,
            Self::Keys | Self::Ids => 1_000_000,
            Self::Clients => 100_000,
            Self::OpenWrites => 1_024,
            Self::Runs => 20_000_000,
        }
    }

    /// Fails unless there is room for one more than `used`.
    pub const fn admit(self, used: usize) -> Result<(), Rejection> {
        if used < self.allowed() {
            Ok(())
        } else {
            Err(Rejection::Limit { limit: self, allowed: self.allowed() as u64 })
        }
    }
}

impl fmt::Display for StreamLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Streams => "streams",
            Self::Consumers => "consumers per stream",
            Self::Keys => "keys",
            Self::Ids => "remembered message ids",
            Self::Clients => "recently writing clients",
            Self::OpenWrites => "unanswered writes per client",
            Self::Runs => "stored runs of messages",
        })
    }
}
