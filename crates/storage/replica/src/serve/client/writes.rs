//! Changes streams, and stores single messages. Only what may be executed twice is repeated after a lost answer.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_stream::{CopyPage, CopyStep, CopyTarget};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, Appended, Committed, Copied, Held, Operation, Part, Place, Rejection, Request, Response, StreamConfig,
    StreamInfo, Transaction,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::cursor::Incarnation;
use super::leaf_time::stamped;
use super::listings::of_kind;
use super::requests::{PAUSE, StoreClient, unexpected};

/// An append is not started again with less time than this, which would turn a clear refusal into an unknown outcome.
const LAST_TRY: Duration = Duration::from_millis(200);

/// Why a message was not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// It is not stored.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// It is not stored, because its condition is about an earlier stream.
    #[error("the bucket was removed and created again")]
    Replaced,
    /// It may be stored.
    #[error("the outcome is unknown, it may be stored: the leader did not answer")]
    Unknown,
}

impl StoreClient {
    /// Only for operations that may be executed twice.
    pub async fn execute(&self, operation: Operation) -> Result<(), Rejection> {
        self.respond_to(operation).await.map(drop)
    }

    /// Like [`Self::execute`], with the log's response.
    pub async fn respond_to(&self, operation: Operation) -> Result<Response, Rejection> {
        self.write(|| self.caller.execute(operation.clone())).await
    }

    /// One step of [`Operation::Purge`] or [`Operation::Clear`]. Returns how many messages it has removed, and where the
    /// next step starts.
    pub async fn purge(&self, step: Operation) -> Result<(u64, Option<u64>), Rejection> {
        let (Operation::Purge(purge) | Operation::Clear(purge)) = &step else {
            return Err(Rejection::Invalid("the operation is no purge".to_owned()));
        };

        // A step that its limit ends would remove too much if it were repeated.
        let may_repeat = purge.limit > purge.through.saturating_sub(purge.from);
        let client = if may_repeat { self.clone() } else { self.clone().with_patience(Duration::ZERO) };
        match client.write(|| self.caller.execute(step.clone())).await? {
            Response::Purged { messages, next } => Ok((messages, next)),
            _ => Err(unexpected()),
        }
    }

    /// Gives the log at least this many replicas for a stream. Creates the log if there is none.
    pub async fn prepare(&self, stream: &str, replicas: u8) -> Result<(), Rejection> {
        self.ask(Request::Prepare { stream: stream.to_owned(), replicas, without: Vec::new() }).await.map(drop)
    }

    /// Creates a bucket or a queue unless it exists, with whatever settings.
    pub async fn ensure(&self, config: &StreamConfig) -> Result<StreamInfo, Rejection> {
        match self.find(&config.name).await {
            Err(Rejection::NoSuchStream(_)) => {}
            found => return of_kind(found?, config.kind),
        }

        self.prepare(&config.name, 0).await?;
        match self.execute(Operation::Create(config.clone())).await {
            Ok(()) | Err(Rejection::Conflict(_)) => of_kind(self.find(&config.name).await?, config.kind),
            Err(rejection) => Err(rejection),
        }
    }

    /// Stores one message, whose size the caller has checked.
    ///
    /// `checked` is the incarnation that the caller has just looked up for a condition. It is looked up again before
    /// each further attempt, because much may happen while this node has no leader.
    pub async fn append(
        &self,
        append: &Append,
        entry: Entry<'_>,
        checked: Option<Incarnation>,
    ) -> Result<Appended, AppendError> {
        self.put(Part::new(append.clone(), None, &entry), entry, checked).await
    }

    /// Like [`Self::append`], for a message that may have further conditions.
    pub async fn put(
        &self,
        part: Part,
        entry: Entry<'_>,
        checked: Option<Incarnation>,
    ) -> Result<Appended, AppendError> {
        let mut entries = BytesMut::new();
        entry.encode(&mut entries);

        // The stream recognises a second copy by its id.
        match self.store(&part.alone(), entries.freeze(), !entry.id.is_empty(), checked).await? {
            Response::Appended(appended) => Ok(appended),
            _ => Err(AppendError::Unknown),
        }
    }

    /// Commits a transaction. The caller has checked the sizes of its entries.
    pub async fn commit(&self, transaction: Transaction, entries: Bytes) -> Result<Committed, AppendError> {
        let is_idempotent = transaction.is_idempotent();
        match self.store(&Operation::Commit(transaction), entries, is_idempotent, None).await? {
            Response::Committed(committed) => Ok(committed),
            _ => Err(AppendError::Unknown),
        }
    }

    async fn store(
        &self,
        operation: &Operation,
        entries: Bytes,
        is_idempotent: bool,
        checked: Option<Incarnation>,
    ) -> Result<Response, AppendError> {
        let deadline = Instant::now() + self.deadline;
        let mut may_be_stored = false;

        let error = loop {
            match timeout_at(deadline, self.caller.store(operation.clone(), entries.clone())).await {
                Ok(Ok(stored @ (Response::Appended(_) | Response::Committed(_)))) => return Ok(stored),
                Ok(Ok(_)) if is_idempotent => may_be_stored = true,
                Ok(Err(Rejection::Unavailable(_))) if Instant::now() + LAST_TRY < deadline => {}
                Ok(Err(rejection)) => break rejection.into(),
                Ok(Ok(_)) | Err(_) => break AppendError::Unknown,
            }
            sleep(PAUSE).await;

            let Some((checked, append)) = checked.zip(operation.append()) else { continue };
            match self.within(deadline - Instant::now()).incarnation_at(&append.topic).await {
                Ok(current) if current == checked => {}
                Ok(_) => break AppendError::Replaced,
                Err(rejection) => break rejection.into(),
            }
        };
        Err(if may_be_stored { AppendError::Unknown } else { error })
    }

    /// Executes a [`CopyStep::Store`]. Its target must not come from a leaf.
    pub async fn store_copy(&self, step: CopyStep, entries: Bytes) -> Result<Copied, Rejection> {
        match self.write(|| self.caller.copy(step.clone(), entries.clone())).await? {
            Response::Copied(copied) => Ok(*copied),
            _ => Err(unexpected()),
        }
    }

    /// What a copy has.
    pub async fn held(&self, target: CopyTarget) -> Result<Held, Rejection> {
        match self.write(|| self.caller.copy(CopyStep::Held(target.clone()), Bytes::new())).await? {
            Response::Held(held) => Ok(*held),
            _ => Err(unexpected()),
        }
    }

    /// Stores a page, with its receipts and a leaf's `dates`. Returns the copy's new place.
    pub async fn receive_copy(
        &self,
        page: CopyPage,
        dates: &[u64],
        entries: Bytes,
    ) -> Result<Option<Place>, Rejection> {
        let next = page.next;
        let (page, entries) = stamped(&page, dates, &entries).unwrap_or((page, entries));
        let copied = self.store_copy(CopyStep::Receive(page), entries).await?;
        Ok(copied.position.map(|position| Place { position, ..next }))
    }

    /// Executes one of the other steps of a copy. Returns where the next one starts, if one is needed.
    pub async fn trim_copy(&self, step: CopyStep) -> Result<Option<u64>, Rejection> {
        match self.write(|| self.caller.copy(step.clone(), Bytes::new())).await? {
            Response::Purged { next, .. } => Ok(next),
            _ => Err(unexpected()),
        }
    }

    async fn write<F>(&self, once: impl Fn() -> F) -> Result<Response, Rejection>
    where
        F: Future<Output = Result<Response, Rejection>>,
    {
        let answered = || async { Ok((once().await?, Bytes::new())) };
        Ok(self.repeat(Duration::ZERO, answered).await?.0)
    }
}
