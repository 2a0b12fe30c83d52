//! Order per key, the causes of failures, and the states of unfinished messages. Format 6 of the log has added them.

use std::fmt;
use std::str::FromStr;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::error::Rejection;
use crate::{Headers, encode_header};

/// The header of a dead letter that says how often it was delivered.
pub const ATTEMPTS_HEADER: &str = "Sinew-Attempts";

/// The header of a dead letter that says why its last delivery failed.
pub const ERROR_HEADER: &str = "Sinew-Error";

/// Longer errors are cut to this many bytes.
pub const MAX_ERROR_BYTES: usize = 1_024;

/// The part of an error that is stored.
pub fn bounded_error(error: &str) -> &str {
    let error = error.trim();
    (0..=MAX_ERROR_BYTES.min(error.len())).rev().find_map(|end| error.get(..end)).unwrap_or_default()
}

/// Whether a dead letter has this header from its failure, and not from its publisher.
pub fn is_cause_header(key: &str) -> bool {
    key == ATTEMPTS_HEADER || key == ERROR_HEADER
}

/// Encoded headers, without those that describe a failure.
pub fn without_cause(headers: &[u8]) -> BytesMut {
    let mut kept = BytesMut::new();
    for (key, value) in Headers::decode(headers).unwrap_or_default().iter().filter(|(key, _)| !is_cause_header(key)) {
        let _has_fitted_before = encode_header(key, value, &mut kept);
    }
    kept
}

/// The topic of a job. The token after the queue is reserved for priorities.
pub fn job_topic(queue: &str, key: Option<&str>) -> String {
    key.map_or_else(|| format!("$queue.{queue}.5"), |key| format!("$queue.{queue}.5.{key}"))
}

/// The key in the topic of a job.
pub fn job_key(topic: &str) -> Option<&str> {
    topic.strip_prefix("$queue.")?.splitn(3, '.').nth(2)
}

/// What the messages have in common that a consumer delivers one after the other.
///
/// As text it is `none`, `topic` (or `key`), `keyed`, or positions such as `2,3`.
///
/// ```no_run
/// # use sinew_wire::stream::OrderBy;
/// // `orders.ann.paid` waits for `orders.ann.new`, but not for `orders.bob.new`.
/// let by_customer = OrderBy::Tokens(vec![2]);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OrderBy {
    /// Any messages may be in progress together.
    #[default]
    None,
    /// The whole topic. In a queue, that is the job's key.
    Topic,
    /// The tokens of the topic at these positions, which count from 1. A missing token counts as empty.
    Tokens(Vec<u8>),
}

impl OrderBy {
    /// The order of a new queue: the key, but jobs without a key may be in progress together.
    // Not a variant of its own, so that release 0.2.0 can read it.
    pub const KEYED: Self = Self::Tokens(Vec::new());

    /// Whether it is [`Self::KEYED`].
    pub const fn is_keyed(&self) -> bool {
        matches!(self, Self::Tokens(positions) if positions.is_empty())
    }

    /// Whether a message on this topic has a place in the order.
    pub fn applies_to(&self, topic: &str) -> bool {
        *self != Self::None && (!self.is_keyed() || job_key(topic).is_some())
    }
}

impl FromStr for OrderBy {
    type Err = Rejection;

    fn from_str(text: &str) -> Result<Self, Rejection> {
        let position = |number: &str| number.trim().parse().ok().filter(|position| *position > 0);
        let advice = "write key, topic, none, or positions of the topic's tokens from 1 on, such as 2,3";
        match text.trim().to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "keyed" => Ok(Self::KEYED),
            "key" | "topic" | "subject" => Ok(Self::Topic),
            numbers => {
                let positions: Option<Vec<u8>> = numbers.split(',').map(position).collect();
                positions.map(Self::Tokens).ok_or_else(|| Rejection::Invalid(advice.to_owned()))
            }
        }
    }
}

impl fmt::Display for OrderBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.pad("none"),
            Self::Topic => f.pad("topic"),
            Self::Tokens(_) if self.is_keyed() => f.pad("keyed"),
            Self::Tokens(positions) => f.pad(&positions.iter().map(u8::to_string).collect::<Vec<_>>().join(",")),
        }
    }
}

/// Where an unfinished message is.
///
/// ```no_run
/// # use sinew_wire::stream::{JobInfo, JobState};
/// # fn example(jobs: Vec<JobInfo>) {
/// let blocked = jobs.iter().filter(|job| job.state == JobState::Blocked).count();
/// println!("{blocked} jobs wait for an earlier one");
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobState {
    /// It waits for a free worker.
    Waiting,
    /// It waits for an earlier message with its key.
    Blocked,
    /// It is not due yet.
    Delayed,
    /// A worker holds it.
    Running,
    /// It has failed, and waits for its next attempt.
    Retrying,
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Waiting => "waiting",
            Self::Blocked => "blocked",
            Self::Delayed => "delayed",
            Self::Running => "running",
            Self::Retrying => "retrying",
        })
    }
}

impl FromStr for JobState {
    type Err = Rejection;

    fn from_str(text: &str) -> Result<Self, Rejection> {
        [Self::Waiting, Self::Blocked, Self::Delayed, Self::Running, Self::Retrying]
            .into_iter()
            .find(|state| state.to_string().eq_ignore_ascii_case(text.trim()))
            .ok_or_else(|| Rejection::Invalid("write waiting, blocked, delayed, running or retrying".to_owned()))
    }
}

/// A message that a consumer has not finished.
///
/// ```no_run
/// # use sinew_wire::stream::JobInfo;
/// # fn example(job: JobInfo) {
/// if let Some(error) = &job.error {
///     println!("job {}, after {} attempts: {error}", job.seq, job.attempts);
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobInfo {
    /// Its sequence number.
    pub seq: u64,
    /// Its topic.
    pub topic: String,
    /// Where it is.
    pub state: JobState,
    /// Its deliveries, including one that is running.
    pub attempts: u32,
    /// When its lease or its delay ends, in milliseconds since 1970.
    pub due_ms: Option<u64>,
    /// Why it last failed.
    pub error: Option<String>,
}

impl JobInfo {
    /// Describes a message that was never delivered.
    pub const fn new(seq: u64, topic: String, state: JobState) -> Self {
        Self { seq, topic, state, attempts: 0, due_ms: None, error: None }
    }

    /// The key that a job of a queue was pushed with.
    pub fn key(&self) -> Option<&str> {
        job_key(&self.topic)
    }
}

/// Some unfinished messages of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobPage {
    /// The consumer's setting.
    pub order: OrderBy,
    /// Oldest first. There may be none although more follow.
    pub jobs: Vec<JobInfo>,
    /// The sequence number to continue from, if there may be more.
    pub next: Option<u64>,
}
