//! What a runner's handler gets and returns.

use std::error::Error;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sinew_wire::stream::{ConsumerRef, Rejection};
use tokio::sync::Notify;

use super::message::StoredMessage;
use crate::clock::wait_for;
use crate::error::text::with_sources;

type Cause = Box<dyn Error + Send + Sync>;

/// One attempt at a job. Its [`Runner`](super::Runner) settles it by the handler's result.
///
/// ```no_run
/// # use sinew_client::streams::{Attempt, JobError};
/// async fn send_mail(job: Attempt) -> Result<(), JobError> {
///     let address: String = job.json()?;
///     println!("attempt {} for {address}", job.deliveries());
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Attempt {
    message: StoredMessage,
    pub(super) consumer: Arc<ConsumerRef>,
    flags: Arc<Flags>,
}

#[derive(Default)]
struct Flags {
    is_unbegun: AtomicBool,
    is_finishing: AtomicBool,
    is_lost: AtomicBool,
    lost: Notify,
    is_busy: AtomicBool,
    idle: Notify,
}

impl Attempt {
    pub(super) fn new(message: StoredMessage, consumer: Arc<ConsumerRef>) -> Self {
        Self { message, consumer, flags: Arc::default() }
    }

    /// How often the job was delivered, including this time.
    pub fn deliveries(&self) -> u32 {
        self.message.run.deliveries
    }

    /// For a handler that passes the job on. One that fails before it has begun goes back without using an attempt.
    #[doc(hidden)]
    pub fn set_begun(&self, has_begun: bool) {
        self.flags.is_unbegun.store(!has_begun, Ordering::SeqCst);
    }

    pub(super) fn has_begun(&self) -> bool {
        !self.flags.is_unbegun.load(Ordering::SeqCst)
    }

    /// Whether the job was cancelled or has gone to another worker. The runner then drops the handler's future, so only
    /// a thread or task that the handler has started needs to ask.
    pub fn is_lost(&self) -> bool {
        self.flags.is_lost.load(Ordering::SeqCst)
    }

    /// Its handler finishes the job in a transaction, after which renewals fail.
    pub(super) fn set_finishing(&self, is_finishing: bool) {
        self.flags.is_finishing.store(is_finishing, Ordering::SeqCst);
    }

    pub(super) fn lose(&self) {
        if self.flags.is_finishing.load(Ordering::SeqCst) {
            return;
        }
        self.flags.is_lost.store(true, Ordering::SeqCst);
        self.flags.lost.notify_waiters();
    }

    pub(super) async fn lost(&self) {
        wait_for(&self.flags.lost, || self.is_lost().then_some(())).await;
    }

    /// For a handler that passes the job on to code which goes on when the handler's future is dropped.
    #[doc(hidden)]
    pub fn set_busy(&self, is_busy: bool) {
        if self.flags.is_busy.swap(is_busy, Ordering::SeqCst) {
            self.flags.idle.notify_waiters();
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.flags.is_busy.load(Ordering::SeqCst)
    }

    pub(super) async fn idle(&self) {
        wait_for(&self.flags.idle, || (!self.is_busy()).then_some(())).await;
    }
}

impl Deref for Attempt {
    type Target = StoredMessage;

    fn deref(&self) -> &StoredMessage {
        &self.message
    }
}

/// Why an attempt has failed. `?` makes one from any error or text, and the job is then retried with backoff.
///
/// ```no_run
/// # use sinew_client::streams::{Attempt, JobError};
/// async fn print_file(job: Attempt) -> Result<(), JobError> {
///     // A malformed job will never work, but a missing file may still appear.
///     let path: String = job.json().map_err(JobError::give_up)?;
///     let text = tokio::fs::read_to_string(path).await?;
///     println!("{text}");
///     Ok(())
/// }
/// ```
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

    /// Whether the runner has ended the attempt because its job [is lost](Attempt::is_lost).
    pub fn is_lost(&self) -> bool {
        matches!(self.cause.downcast_ref(), Some(Rejection::Lost))
    }

    /// The text that is stored with the job: the cause and its sources.
    pub fn reason(&self) -> String {
        with_sources(&*self.cause)
    }
}

impl<E: Into<Cause>> From<E> for JobError {
    fn from(cause: E) -> Self {
        Self { cause: cause.into(), retry: Retry::WithBackoff }
    }
}

debug_fields!(Attempt, topic(), seq(), deliveries());
