//! Requeues and drops dead letters.

use std::ops::RangeInclusive;

use futures::future::try_join_all;
use sinew_wire::stream::{
    DEAD_LETTERS, DEAD_PREFIX, Rejection, Request, Response, Scope, Start, StreamInfo, check_name, is_cause_header,
    is_job_of, requeue_id,
};

use super::error::StreamError;
use super::message::StoredMessage;
use super::publish::StoreOptions;
use super::reader::{ReadEvent, Reader, first_fetch};
use super::receipt::Receipt;
use super::scope::scope_of;
use crate::client::Client;

/// The letters that are stored again before they are removed together.
const BATCH: usize = 256;

/// The dead letters of one queue or stream. Created by [`Client::dead_letters`].
///
/// Its requests leave alone the letters that arrive meanwhile.
/// After an error or a cancellation some letters may be done; repeat the request for the rest.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// // Drops one letter, and gives the others another try.
/// client.dead_letters("mail").only(7).discard().await?;
/// let requeued = client.dead_letters("mail").requeue().await?;
/// println!("{requeued} jobs are back");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct DeadLetters {
    client: Client,
    source: String,
    numbers: RangeInclusive<u64>,
}

impl Client {
    /// Returns a handle for the dead letters of the queue or stream of this name.
    pub fn dead_letters(&self, source: impl Into<String>) -> DeadLetters {
        DeadLetters { client: self.clone(), source: source.into(), numbers: 1..=u64::MAX }
    }
}

impl DeadLetters {
    /// Only the letter with this sequence number in the stream [`DEAD_LETTERS`].
    #[must_use]
    pub fn only(self, seq: u64) -> Self {
        Self { numbers: seq..=seq, ..self }
    }

    /// Removes the letters, and returns their number. This needs the permission `manage` for their queue or stream.
    ///
    /// # Errors
    /// The name is invalid, the permission is missing, or no leader answers in time.
    #[doc(alias = "drop", alias = "purge")]
    pub async fn discard(&self) -> Result<u64, StreamError> {
        let Some((_, scope, numbers)) = self.find().await? else { return Ok(0) };
        self.client.purge_range(&scope, numbers, u64::MAX).await
    }

    /// Returns each letter to its queue, or to the consumer that has given it up, and returns their number. This needs
    /// the permissions to read the letters and to publish them.
    ///
    /// # Errors
    /// The consumer or stream of a letter is gone. That letter stays, and the others are requeued.
    #[doc(alias = "redrive", alias = "retry")]
    pub async fn requeue(&self) -> Result<u64, StreamError> {
        self.put_back(false).await
    }

    /// Like [`DeadLetters::requeue`], but stores each letter again on its original topic, for all consumers.
    ///
    /// Within the stream's `dedup` time a letter is stored once, even if the request is repeated or made by two clients.
    ///
    /// # Errors
    /// A permission is missing, a letter's stream is gone or full, or no leader answers in time. Letters that were not
    /// stored again stay.
    pub async fn republish(&self) -> Result<u64, StreamError> {
        self.put_back(true).await
    }

    async fn put_back(&self, is_for_all: bool) -> Result<u64, StreamError> {
        let Some((info, scope, numbers)) = self.find().await? else { return Ok(0) };

        // A client that may not drop letters has its node requeue them, one at a time.
        let may_drop = match self.client.check_purge(&scope).await {
            Ok(()) => true,
            Err(StreamError::Rejected(Rejection::Denied(_))) => false,
            Err(error) => return Err(error),
        };

        let fetch = first_fetch(info, scope.topics.clone(), Start::Seq(*numbers.start()));
        let mut reader = Reader::open(self.client.clone(), fetch, true, false).await?;
        let mut batch = Vec::new();
        let mut requeued = 0;
        let mut refusal = None;
        loop {
            let letter = match reader.next().await? {
                ReadEvent::Message(letter) if numbers.contains(&letter.seq()) => letter,
                ReadEvent::Message(_) | ReadEvent::CaughtUp => break,
                _ => continue,
            };

            // The client can only republish, and for a job that is all it takes.
            let is_job = letter.source().is_some_and(|(topic, _)| is_job_of(&self.source, topic));
            let stream_id = scope.stream_id;
            let seq = letter.seq();
            if may_drop && (is_for_all || is_job) {
                batch.push((seq, self.store_again(&letter, stream_id).await?));
                if batch.len() == BATCH {
                    requeued += self.remove(&scope, std::mem::take(&mut batch)).await?;
                }
                continue;
            }

            let request =
                if is_for_all { Request::Republish { stream_id, seq } } else { Request::Requeue { stream_id, seq } };
            match self.ask_node(request).await {
                Err(StreamError::Rejected(stays @ (Rejection::NoSuchConsumer(_) | Rejection::Conflict(_)))) => {
                    refusal.get_or_insert(stays);
                }
                letters => requeued += letters?,
            }
        }

        requeued += self.remove(&scope, batch).await?;
        refusal.map_or(Ok(requeued), |refusal| Err(refusal.into()))
    }

    async fn ask_node(&self, request: Request) -> Result<u64, StreamError> {
        match self.client.shared().ask(&request).await? {
            (Response::Purged { messages, .. }, _) => Ok(messages),
            _ => Err(StreamError::Protocol),
        }
    }

    /// `None` if the realm has never had a consumer.
    async fn find(&self) -> Result<Option<(StreamInfo, Scope, RangeInclusive<u64>)>, StreamError> {
        check_name(&self.source)?;
        let info = match self.client.current_info(DEAD_LETTERS).await {
            Err(StreamError::Rejected(Rejection::NoSuchStream(_))) => return Ok(None),
            info => info?,
        };
        let scope = scope_of(&info, &[format!("{DEAD_PREFIX}{}.>", self.source)]);
        let numbers = info.first_seq.max(*self.numbers.start())..=info.last_seq.min(*self.numbers.end());
        Ok(Some((info, scope, numbers)))
    }

    async fn store_again(&self, letter: &StoredMessage, stream_id: u64) -> Result<Receipt, StreamError> {
        let (topic, _) = letter.source().ok_or(StreamError::Protocol)?;
        let draft = self.client.message(topic).payload(letter.payload()).id(requeue_id(stream_id, letter.seq()));
        let headers = letter.as_stored().headers().iter().filter(|(key, _)| !is_cause_header(key));
        let draft = headers.fold(draft, |draft, (key, value)| draft.header(key, value));

        // A condition among its headers has held when the original was stored.
        draft.client.shared().store(&draft.topic, &draft.entry()?, StoreOptions::default()).await
    }

    /// Removes exactly the letters that were stored again. Between them may be some that the client cannot see.
    async fn remove(&self, scope: &Scope, batch: Vec<(u64, Receipt)>) -> Result<u64, StreamError> {
        let (mut ranges, mut failure) = (Vec::<(u64, u64)>::new(), None);
        for (seq, receipt) in batch {
            match (receipt.await, ranges.last_mut()) {
                (Err(error), _) => failure = failure.or(Some(error)),
                (Ok(_), Some((_, last))) if *last + 1 == seq => *last = seq,
                (Ok(_), _) => ranges.push((seq, seq)),
            }
        }
        let purges = ranges.into_iter().map(|(first, last)| self.client.purge_range(scope, first..=last, u64::MAX));
        let removed = try_join_all(purges).await?.into_iter().sum();
        failure.map_or(Ok(removed), Err)
    }
}

debug_fields!(DeadLetters, source, numbers);
