//! Several writes of which all take effect, or none.

use bytes::BytesMut;
use sinew_connection::clock;
use sinew_wire::Limit;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{self as wire, Conditions, ConsumerRef, MAX_REQUEST_HEAD, Operation, Part, Response};
use tokio::sync::oneshot;

use super::bucket::Put;
use super::error::StreamError;
use super::handler::Attempt;
use super::publish::StoreOptions;
use super::queue::Push;
use super::receipt::Stored;
use super::worker::Delivery;
use crate::client::Client;
use crate::draft::Draft;
use crate::error::messages::PublishError;

/// Messages, keys and jobs that are stored together or not at all. Created by [`Client::transaction`].
///
/// It holds up to 1,000 of them, which together may be as large as one message. Conditions are about the state before
/// the transaction. An invalid part makes [`Transaction::commit`] fail.
///
/// ```no_run
/// # use sinew_client::{Client, streams::{Attempt, Bucket, JobError, Queue}};
/// # async fn example(client: Client, orders: Bucket, mail: Queue, job: Attempt) -> Result<(), JobError> {
/// client
///     .transaction()
///     .publish(client.message("payments.7").payload("20 EUR").if_last(0))
///     .put(orders.put("7", "paid"))
///     .push(mail.push("receipt for order 7"))
///     .finish(&job)
///     .commit()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until committed"]
pub struct Transaction {
    client: Client,
    parts: Vec<Part>,
    entries: BytesMut,
    jobs: Vec<JobRef>,
    invalid: Option<StreamError>,
}

/// Names a job for [`Transaction::finish`]. It is made from a reference to a [`Delivery`] or an [`Attempt`].
///
/// ```no_run
/// # use sinew_client::{Client, streams::{Bucket, Delivery, StreamError}};
/// # async fn example(client: Client, orders: Bucket, job: Delivery) -> Result<(), StreamError> {
/// // `finish` converts the reference.
/// client.transaction().put(orders.put("7", "paid")).finish(&job).commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct JobRef {
    consumer: ConsumerRef,
    seq: u64,
    attempt: Option<Attempt>,
}

impl From<&Delivery> for JobRef {
    fn from(job: &Delivery) -> Self {
        Self { consumer: job.lease.consumer.clone(), seq: job.seq(), attempt: None }
    }
}

impl From<&Attempt> for JobRef {
    fn from(job: &Attempt) -> Self {
        Self { consumer: ConsumerRef::clone(&job.consumer), seq: job.seq(), attempt: Some(job.clone()) }
    }
}

impl JobRef {
    fn set_finishing(&self, is_finishing: bool) {
        self.attempt.iter().for_each(|attempt| attempt.set_finishing(is_finishing));
    }
}

impl Client {
    /// Starts a transaction. Nothing is sent before its commit.
    #[doc(alias = "atomic", alias = "batch")]
    pub fn transaction(&self) -> Transaction {
        Transaction {
            client: self.clone(),
            parts: Vec::new(),
            entries: BytesMut::new(),
            jobs: Vec::new(),
            invalid: None,
        }
    }
}

impl Transaction {
    /// Stores a message in the stream of its topic, like [`Draft::durable`].
    pub fn publish<P: AsRef<[u8]> + Send + Sync>(self, message: Draft<P>) -> Self {
        self.with(|this| this.add_draft(&message, StoreOptions::of(message.options)?))
    }

    /// Sets or deletes a key.
    pub fn put(self, put: Put) -> Self {
        self.with(|this| {
            let (topic, entry, options) = put.as_part()?;
            this.add_part(&topic, &entry, options, Conditions::default())
        })
    }

    /// Adds a job to a queue.
    pub fn push(self, job: Push) -> Self {
        self.with(|this| this.add_draft(&job.draft, job.options()))
    }

    /// Finishes a job, which must still be open. So its results are stored once, however many workers have run it. The
    /// job needs no acknowledgement after that.
    pub fn finish(mut self, job: impl Into<JobRef>) -> Self {
        self.jobs.push(job.into());
        self
    }

    /// Waits until all is on disk. Returns a result for each message, key and new job, in their order.
    ///
    /// If the future is dropped, the transaction may still take effect.
    ///
    /// # Errors
    /// Those of each part; [`Lost`](wire::Rejection::Lost) for a job that is no longer open, and
    /// [`Duplicate`](wire::Rejection::Duplicate) for an id that is known. After [`StreamError::Unknown`] all may be
    /// stored, and its `retry` gives the result of the first part. After any other error nothing is stored.
    pub async fn commit(mut self) -> Result<Vec<Stored>, StreamError> {
        let jobs = std::mem::take(&mut self.jobs);
        let finishes = jobs.iter().map(|job| (job.consumer.clone(), job.seq)).collect();

        // A runner would otherwise take the job for lost, and stop its handler.
        jobs.iter().for_each(|job| job.set_finishing(true));
        let result = self.send(finishes).await;
        if !matches!(result, Ok(_) | Err(StreamError::Unknown(_))) {
            jobs.iter().for_each(|job| job.set_finishing(false));
        }
        result
    }

    async fn send(self, finishes: Vec<(ConsumerRef, u64)>) -> Result<Vec<Stored>, StreamError> {
        let Self { client, parts, entries, invalid, .. } = self;
        if let Some(invalid) = invalid {
            return Err(invalid);
        }

        // The node would close the connection on a much larger frame.
        let shared = client.shared();
        let transaction = wire::Transaction { parts, finishes };
        let actual = transaction.check()? + entries.len();
        let allowed = shared.state.lock().limits.for_streams().payload + MAX_REQUEST_HEAD;
        if actual > allowed {
            return Err(PublishError::TooLarge { limit: Limit::MessageBytes, actual, allowed }.into());
        }

        let (asking, response) = oneshot::channel();
        let queued = shared.write_when_room(|writes| {
            let receipt = writes.push_asking(Operation::Commit(transaction), asking, clock::now());
            writes.attach(entries);
            receipt
        });
        let first = queued.await?.await?;

        let Ok(Response::Committed(committed)) = response.await else { return Err(StreamError::Protocol) };
        Ok(committed.seqs.into_iter().map(|seq| Stored { seq, ..first }).collect())
    }

    fn with(mut self, add: impl FnOnce(&mut Self) -> Result<(), StreamError>) -> Self {
        if self.invalid.is_none() {
            self.invalid = add(&mut self).err();
        }
        self
    }

    fn add_draft<P: AsRef<[u8]> + Send + Sync>(
        &mut self,
        draft: &Draft<P>,
        options: StoreOptions,
    ) -> Result<(), StreamError> {
        let mut headers = None;
        let entry = self.client.shared().traced(draft.stored_entry()?, &mut headers);
        self.add_part(&draft.topic, &entry, options, draft.conditions)
    }

    fn add_part(
        &mut self,
        topic: &str,
        entry: &Entry<'_>,
        options: StoreOptions,
        conditions: Conditions,
    ) -> Result<(), StreamError> {
        self.client.shared().check_message(topic, entry)?;
        self.parts.push(Part { append: options.append(topic, entry), put: conditions.put(topic, entry.headers)? });
        entry.encode(&mut self.entries);
        Ok(())
    }
}

debug_fields!(Transaction, parts, jobs);
