//! The errors of the API. Clients compare their codes and some of their texts, so these are those of nats-server.

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use sinew_wire::stream::{BadSchedule, Breach, Rejection, StreamLimit};
use sinew_wire::{Cause, OverQuota, Quota};

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{description}")]
pub struct ApiError {
    /// As a status of HTTP.
    pub code: u16,
    /// The kind of error.
    #[serde(default)]
    pub err_code: u16,
    /// Its text.
    #[serde(default)]
    pub description: String,
}

/// The `err_code` for a stream that does not exist.
pub const NO_STREAM: u16 = 10_059;
/// The `err_code` for a consumer that does not exist.
pub const NO_CONSUMER: u16 = 10_014;
/// The `err_code` for a message that does not exist.
pub const NO_MESSAGE: u16 = 10_037;

impl ApiError {
    pub(crate) fn new(code: u16, err_code: u16, description: impl Display) -> Self {
        Self { code, err_code, description: description.to_string() }
    }

    /// Status 400.
    pub(crate) fn invalid(err_code: u16, description: impl Display) -> Self {
        Self::new(400, err_code, description)
    }

    /// The fields of a request contradict each other. nats-server does not say which.
    pub(crate) fn contradictory() -> Self {
        Self::invalid(10_003, "bad request")
    }

    pub(crate) fn bad_request(problem: impl Display) -> Self {
        Self::invalid(10_003, format!("bad request: {problem}"))
    }

    pub(crate) fn stream_config(problem: impl Display) -> Self {
        Self::new(500, 10_052, problem)
    }

    pub(crate) fn consumer_config(problem: impl Display) -> Self {
        Self::new(500, 10_012, problem)
    }

    pub(crate) fn no_stream() -> Self {
        Self::new(404, NO_STREAM, "stream not found")
    }

    pub(crate) fn no_consumer() -> Self {
        Self::new(404, NO_CONSUMER, "consumer not found")
    }

    pub(crate) fn no_message() -> Self {
        Self::new(404, NO_MESSAGE, "no message found")
    }

    pub(crate) fn name_mismatch() -> Self {
        Self::invalid(10_056, "stream name in subject does not match request")
    }

    pub(crate) fn too_many_consumers() -> Self {
        Self::invalid(10_026, "maximum consumers limit reached")
    }

    /// Whether working applications provoke it: they look for what may not exist, or compare and swap.
    pub(crate) const fn is_routine(&self) -> bool {
        matches!(self.err_code, NO_STREAM | NO_CONSUMER | NO_MESSAGE | 10_071)
    }

    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(self.err_code, NO_STREAM | NO_CONSUMER)
    }
}

/// The text for a feature that Sinew lacks.
pub(crate) fn unsupported(feature: &str) -> String {
    format!("{feature} is not supported by Sinew")
}

/// Fails with the error of the first rule that is broken. Each has its `err_code` and its text.
pub(crate) fn check(rules: &[(bool, u16, &str)], code: u16) -> Result<(), ApiError> {
    rules.iter().find(|rule| rule.0).map_or(Ok(()), |(_, err_code, text)| Err(ApiError::new(code, *err_code, text)))
}

impl From<Breach> for ApiError {
    fn from(breach: Breach) -> Self {
        match breach {
            Breach::Sealed => Self::invalid(10_109, "invalid operation on sealed stream"),
            Breach::MessageBytes => Self::invalid(10_054, "message size exceeds maximum allowed"),
            Breach::LateCondition => Self::invalid(10_164, "wrong last sequence"),
            Breach::Delete => Self::new(500, 10_057, "message delete not permitted"),
            Breach::Purge => Self::new(500, 10_110, "stream purge not permitted"),
            Breach::Rollup => Self::new(500, 10_111, "rollup not permitted"),
            Breach::Ttl => Self::invalid(10_166, "per-message TTL is disabled"),
            Breach::Consumers => Self::too_many_consumers(),
            Breach::SharedTopics => Self::invalid(10_100, "filtered consumer not unique on workqueue stream"),
            Breach::Importing | Breach::Format => Self::invalid(10_003, breach),
        }
    }
}

impl From<BadSchedule> for ApiError {
    fn from(problem: BadSchedule) -> Self {
        match problem {
            BadSchedule::Disabled => Self::invalid(10_188, "message schedules is disabled"),
            BadSchedule::Timing => Self::invalid(10_189, "message schedules pattern is invalid"),
            BadSchedule::Zone => Self::invalid(10_223, "message schedules time zone is invalid"),
            BadSchedule::Target => Self::invalid(10_190, "message schedules target is invalid"),
            BadSchedule::Source => Self::invalid(10_203, "message schedules source is invalid"),
            BadSchedule::Ended => Self::invalid(10_212, "message schedules invalid scheduler"),
        }
    }
}

impl From<OverQuota> for ApiError {
    fn from(over: OverQuota) -> Self {
        match over.quota {
            Quota::Streams => Self::invalid(10_027, over),
            Quota::Consumers => Self::invalid(10_026, over),
            _ => Self::invalid(10_002, over),
        }
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        match rejection.cause() {
            Some(Cause::Breach(breach)) => return breach.into(),
            Some(Cause::BadSchedule(problem)) => return problem.into(),
            Some(Cause::Quota(over)) => return over.into(),
            _ => {}
        }
        match rejection {
            Rejection::NoLog | Rejection::NoSuchStream(_) | Rejection::NoStreamFor(_) => Self::no_stream(),
            Rejection::NoSuchConsumer(_) => Self::no_consumer(),
            Rejection::WrongRevision { current, .. } => {
                Self::invalid(10_071, format!("wrong last sequence: {current}"))
            }
            Rejection::Limit { limit: StreamLimit::Streams, .. } => {
                Self::invalid(10_027, "maximum number of streams reached")
            }
            Rejection::Limit { limit: StreamLimit::Consumers, .. } => Self::too_many_consumers(),
            Rejection::Duplicate(_) => Self::invalid(10_201, "atomic publish batch contains duplicate message id"),
            Rejection::Denied(_) => Self::new(403, 10_003, rejection),
            Rejection::Invalid(_) | Rejection::Conflict(_) => Self::invalid(10_003, rejection),
            Rejection::Unavailable(_) => Self::new(503, 10_008, "JetStream system temporarily unavailable"),
            Rejection::DiskFull | Rejection::Limit { .. } => Self::new(500, 10_047, rejection),
            _ => Self::new(500, 10_051, rejection),
        }
    }
}
