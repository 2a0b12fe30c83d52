//! What a runner's handler gets and returns.

use std::error::Error;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::message::StoredMessage;

type Cause = Box<dyn Error + Send + Sync>;

/// One attempt at a job. Its [`Runner`](super::Runner) settles it by the handler's result.
#[derive(Clone)]
pub struct Attempt {
    message: StoredMessage,
    has_begun: Arc<AtomicBool>,
}

impl Attempt {
    pub(super) fn new(message: StoredMessage) -> Self {
        Self { message, has_begun: Arc::new(AtomicBool::new(true)) }
    }

    /// How often the job was delivered, including this time.
    pub fn deliveries(&self) -> u32 {
        self.message.run.deliveries
    }

    /// For a handler that passes the job on. One that fails before it has begun goes back without using an attempt.
    #[doc(hidden)]
    pub fn set_begun(&self, has_begun: bool) {
        self.has_begun.store(has_begun, Ordering::SeqCst);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::SeqCst)
    }
}

impl Deref for Attempt {
    type Target = StoredMessage;

    fn deref(&self) -> &StoredMessage {
        &self.message
    }
}

/// Why an attempt has failed. `?` makes one from any error or text, and the job is then retried with backoff.
#[derive(Debug)]
pub struct JobError {
    cause: Cause,
    pub(super) retry: Retry,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Retry {
    WithBackoff,
    After(Duration),
    Never,
}

#[derive(Debug, thiserror::Error)]
#[error("the time limit of {0:?} is over")]
pub(super) struct TimeLimit(pub(super) Duration);

impl JobError {
    /// Makes the job a dead letter now, because no retry would help.
    pub fn give_up(cause: impl Into<Cause>) -> Self {
        Self { cause: cause.into(), retry: Retry::Never }
    }

    /// Has the job retried after this delay, if it has attempts left.
    pub fn retry_after(delay: Duration, cause: impl Into<Cause>) -> Self {
        Self { cause: cause.into(), retry: Retry::After(delay) }
    }

    /// The handler's own error.
    pub fn cause(&self) -> &(dyn Error + 'static) {
        &*self.cause
    }

    /// Whether the runner has ended the attempt at its [time limit](super::Runner::time_limit).
    pub fn is_timeout(&self) -> bool {
        self.cause.is::<TimeLimit>()
    }

    /// The text that is stored with the job: the cause and its sources.
    pub fn reason(&self) -> String {
        let mut reason = self.cause.to_string();
        for source in std::iter::successors(self.cause.source(), |&error| error.source()) {
            let text = source.to_string();
            if !reason.contains(&text) {
                reason = format!("{reason}: {text}");
            }
        }
        reason
    }
}

impl<E: Into<Cause>> From<E> for JobError {
    fn from(cause: E) -> Self {
        Self { cause: cause.into(), retry: Retry::WithBackoff }
    }
}

debug_fields!(Attempt, topic(), seq(), deliveries());
