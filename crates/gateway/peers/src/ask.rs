//! The one way to ask another node over a channel: with deadlines, retries, a bound on the answering side, and counts.
//!
//! It adds nothing to the messages, so each subject keeps its own format.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_connection::{Channel, End};
use sinew_wire::PeerId;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::debug;

use crate::mesh::Mesh;
use crate::node::channel::ChannelError;

/// The pause before the second attempt, and the factor by which it grows.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_FACTOR: u32 = 5;

/// What nodes ask each other about.
#[derive(Debug, Clone, Copy)]
pub struct Subject {
    /// The name of its channels.
    pub channel: &'static str,
    /// The longest wait for one message.
    pub step: Duration,
    /// Exchanges that a node answers at once. Further ones are closed.
    pub max_answering: usize,
}

/// How long to keep asking.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    /// More than 1 only for a question that is safe to repeat. A node that has just started may refuse the first.
    pub attempts: u32,
    /// For all attempts together.
    pub deadline: Duration,
}

/// Why an exchange with another node failed.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No channel could be opened.
    #[error(transparent)]
    Open(#[from] ChannelError),
    /// The channel has ended, which is also how the asking node says that it has no more questions.
    #[error("the channel has ended: {0}")]
    Ended(String),
    /// A message, or the whole exchange, took longer than this.
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    /// A message could not be made or used. Another attempt would not help.
    #[error("{0}")]
    Unusable(Box<dyn Error + Send + Sync>),
}

impl AskError {
    /// Makes an [`AskError::Unusable`].
    pub fn unusable(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Unusable(cause.into())
    }

    /// A node that is starting refuses a channel as unsupported until it has set the handler, so that may pass too.
    const fn may_pass(&self) -> bool {
        !matches!(self, Self::Open(ChannelError::NotMember) | Self::Unusable(_))
    }
}

/// A channel on which each message has a deadline. Drop it after any error.
#[derive(Debug)]
pub struct Exchange {
    /// For waits that have no deadline.
    pub channel: Channel,
    step: Duration,
}

impl Exchange {
    /// The other node.
    pub const fn peer(&self) -> PeerId {
        self.channel.peer
    }

    /// Sends a message. Not cancel safe.
    pub async fn send(&mut self, message: Bytes) -> Result<(), AskError> {
        within(self.step, self.channel.sender.send(message)).await
    }

    /// Receives a message of up to `max_bytes`. Cancel safe.
    pub async fn receive(&mut self, max_bytes: usize) -> Result<Bytes, AskError> {
        within(self.step, self.channel.receiver.recv(max_bytes)).await
    }

    /// Ends the exchange, and gives the last message time to arrive.
    pub async fn finish(self) {
        self.channel.sender.finish().await;
    }
}

async fn within<T>(limit: Duration, io: impl Future<Output = Result<T, End>>) -> Result<T, AskError> {
    let done = timeout(limit, io).await.map_err(|_| AskError::TimedOut(limit))?;
    done.map_err(|end| AskError::Ended(end.to_string()))
}

impl Mesh {
    /// Opens an exchange with a member, usually in an attempt of [`Mesh::ask`].
    pub async fn exchange(&self, peer: PeerId, subject: Subject) -> Result<Exchange, AskError> {
        Ok(Exchange { channel: self.open_channel(peer, subject.channel).await?, step: subject.step })
    }

    /// Makes attempts until one succeeds or the effort is spent. Logs and counts the outcome. An attempt is dropped at
    /// the deadline.
    pub async fn ask<T, F: Future<Output = Result<T, AskError>>>(
        &self,
        peer: PeerId,
        subject: Subject,
        effort: Effort,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, AskError> {
        let deadline = Instant::now() + effort.deadline;
        let mut pause = FIRST_PAUSE;
        let mut left = effort.attempts;

        loop {
            let outcome = timeout_at(deadline, attempt()).await.unwrap_or(Err(AskError::TimedOut(effort.deadline)));
            left = left.saturating_sub(1);
            match outcome {
                Err(error) if left > 0 && error.may_pass() && Instant::now() + pause < deadline => {
                    self.counters().asks_repeated.inc();
                    debug!(peer = %peer.short(), subject = subject.channel, %error, "asking a node again");
                }
                outcome => return self.count_asked(peer, subject, outcome),
            }

            sleep(pause).await;
            pause *= PAUSE_FACTOR;
        }
    }

    /// Logs and counts the outcome of a question that may be neither repeated nor dropped halfway.
    pub fn count_asked<T>(&self, peer: PeerId, subject: Subject, outcome: Result<T, AskError>) -> Result<T, AskError> {
        match &outcome {
            Ok(_) => self.counters().asks_answered.inc(),
            Err(AskError::TimedOut(_)) => self.counters().asks_timed_out.inc(),
            Err(_) => self.counters().asks_failed.inc(),
        }
        outcome.inspect_err(
            |error| debug!(peer = %peer.short(), subject = subject.channel, %error, "a node has not answered"),
        )
    }

    /// Runs `answer` in a task of its own for each exchange that a member opens, until the mesh stops.
    pub fn answer<F>(&self, subject: Subject, answer: impl Fn(Exchange) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), AskError>> + Send + 'static,
    {
        let places = Arc::new(Semaphore::new(subject.max_answering));
        let mesh = self.clone();

        self.on_channel(subject.channel, move |channel| {
            let peer = channel.peer;
            let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
                mesh.counters().asks_turned_away.inc();
                debug!(peer = %peer.short(), subject = subject.channel, "refused a question: too many are open");
                return;
            };

            let answering = answer(Exchange { channel, step: subject.step });
            let mesh = mesh.clone();
            tokio::spawn(async move {
                let _place = place;
                let Err(error) = answering.await else { return };
                if !matches!(error, AskError::Ended(_)) {
                    mesh.counters().answers_failed.inc();
                }
                debug!(peer = %peer.short(), subject = subject.channel, %error, "an exchange with a node has ended");
            });
        });
    }
}
