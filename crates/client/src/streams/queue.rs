//! Work queues.

use std::time::Duration;

use futures::future::BoxFuture;
use sinew_wire::stream::{QUEUE_CONSUMER, StreamConfig, job_topic};

use super::error::StreamError;
use super::publish::{StoreOptions, long_millis};
use super::receipt::{Receipt, Stored};
use super::worker::{Consumer, Worker};
use crate::client::Client;
use crate::draft::Draft;

/// A stream of jobs with one consumer. A job is deleted when a worker acknowledges it.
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
    /// Adds a job when the result is awaited. The errors are those of [`Draft::durable`].
    pub fn push(&self, payload: impl AsRef<[u8]>) -> Push {
        let draft = self.client.message(job_topic(&self.name, None)).payload(payload.as_ref().to_vec());
        Push { draft, delay_ms: 0 }
    }

    /// Removes a job that waits or runs, and returns whether there was one. This needs the permission `manage`.
    ///
    /// From format 7 of the log on, its id is free again, and its worker learns that it is lost.
    pub async fn cancel(&self, seq: u64) -> Result<bool, StreamError> {
        Ok(self.client.stream(&self.name).purge().from_seq(seq).to_seq(seq).await? > 0)
    }

    /// Starts a worker, like [`Consumer::messages`].
    pub async fn messages(&self) -> Result<Worker, StreamError> {
        self.consumer().messages().await
    }

    /// The queue's consumer, for starting a worker with other settings.
    pub fn consumer(&self) -> Consumer {
        self.client.stream(&self.name).consumer(QUEUE_CONSUMER)
    }
}

/// A job that is not yet stored. Created by [`Queue::push`].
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

    /// Jobs with the same key run one after the other, once the queue has [`Consumer::order_by`].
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
