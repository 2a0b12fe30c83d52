//! Work queues.

use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use sinew_wire::stream::{QUEUE_CONSUMER, StreamConfig, job_topic};

use super::error::StreamError;
use super::publish::{StoreOptions, long_millis};
use super::receipt::{Receipt, Stored};
use super::worker::{Consumer, Worker};
use crate::client::Client;
use crate::draft::Draft;

/// A stream of jobs with one consumer. A job is deleted when a worker acknowledges it.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let mail = client.queue("mail").await?;
/// mail.push("welcome Ann").await?;
///
/// let mut worker = mail.messages().await?;
/// while let Some(job) = worker.next().await {
///     println!("{}", String::from_utf8_lossy(job.payload()));
///     job.ack().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Queue {
    pub(super) client: Client,
    pub(super) name: String,
}

impl Client {
    /// Opens a queue, and creates it if it does not exist.
    ///
    /// # Errors
    /// The name is invalid or belongs to a stream or a bucket, or the client may not create the queue.
    pub async fn queue(&self, name: &str) -> Result<Queue, StreamError> {
        self.ensure_stream(StreamConfig::queue(name)).await?;
        Ok(Queue { client: self.clone(), name: name.to_owned() })
    }
}

impl Queue {
    /// Adds a job when the result is awaited.
    ///
    /// # Errors
    /// Those of [`Draft::durable`].
    pub fn push(&self, payload: impl AsRef<[u8]>) -> Push {
        let draft = self.client.message(job_topic(&self.name, None)).payload(payload.as_ref().to_vec());
        Push { draft, delay_ms: 0 }
    }

    /// Like [`Queue::push`], for a value that is written as [`Draft::json`] does. A worker reads it with
    /// [`json`](crate::Message::json).
    pub fn push_json<T: Serialize + ?Sized>(&self, job: &T) -> Push {
        Push { draft: self.client.message(job_topic(&self.name, None)).json(job), delay_ms: 0 }
    }

    /// Removes a job that waits or runs, and returns whether there was one. This needs the permission `manage`.
    ///
    /// Its id is free again, and its worker learns that it is lost.
    ///
    /// # Errors
    /// The queue was removed, or the permission is missing. After [`StreamError::Unknown`] the job may be cancelled.
    pub async fn cancel(&self, seq: u64) -> Result<bool, StreamError> {
        Ok(self.client.stream(&self.name).purge().from_seq(seq).to_seq(seq).await? > 0)
    }

    /// Starts a worker, like [`Consumer::messages`].
    ///
    /// # Errors
    /// The queue was removed, the client may not take its jobs, or the store does not answer in time.
    pub async fn messages(&self) -> Result<Worker, StreamError> {
        self.consumer().messages().await
    }

    /// The queue's consumer, for starting a worker with other settings.
    pub fn consumer(&self) -> Consumer {
        self.client.stream(&self.name).consumer(QUEUE_CONSUMER)
    }
}

/// A job that is not yet stored. Created by [`Queue::push`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::streams::{Queue, StreamError};
/// # async fn example(mail: Queue) -> Result<(), StreamError> {
/// let job = mail.push("remind Ann").id("reminder-7").delay(Duration::from_secs(3600)).await?;
/// println!("job {} is due in an hour", job.seq);
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until awaited"]
#[derive(Debug)]
pub struct Push {
    pub(super) draft: Draft<Vec<u8>>,
    delay_ms: u64,
}

impl Push {
    /// Workers get the job only after this time.
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay_ms: long_millis(delay), ..self }
    }

    /// Jobs with the same key run one after the other, in the order in which they were pushed. A queue from before
    /// format 10 of the log needs [`Consumer::order_by`] for that.
    ///
    /// The key ends the job's topic, so it may have dots, but no spaces or wildcards.
    pub fn key(mut self, key: impl AsRef<str>) -> Self {
        let queue = self.draft.topic.split('.').nth(1).unwrap_or_default();
        self.draft.topic = job_topic(queue, Some(key.as_ref())).into();
        self
    }

    /// A second job with this id is not stored, within the queue's `dedup` time.
    pub fn id(self, id: impl AsRef<[u8]>) -> Self {
        Self { draft: self.draft.id(id), ..self }
    }

    /// Adds a header, like [`Draft::header`].
    pub fn header(self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        Self { draft: self.draft.header(key, value), ..self }
    }

    /// Queues the job without waiting until it is stored, like [`Draft::send_durable`].
    ///
    /// # Errors
    /// Those of [`Draft::send_durable`].
    pub async fn send(&self) -> Result<Receipt, StreamError> {
        self.draft.store(self.options()).await
    }

    pub(super) fn options(&self) -> StoreOptions {
        StoreOptions { delay_ms: self.delay_ms, ..StoreOptions::default() }
    }
}

impl IntoFuture for Push {
    type Output = Result<Stored, StreamError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.send().await?.await })
    }
}

debug_fields!(Queue, name);
