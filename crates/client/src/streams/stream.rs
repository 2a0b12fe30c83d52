//! The handle of one stream.

use sinew_wire::stream::{ConsumerInfo, Operation, Start, StreamInfo, TopicInfo, Which, check_position};

use super::error::StreamError;
use super::message::StoredMessage;
use super::purge::Purge;
use super::reader::{Reader, first_fetch};
use super::scope::scope_of;
use super::worker::Consumer;
use crate::client::Client;

/// A stream, by name. Created by [`Client::stream`].
///
/// ```no_run
/// # use sinew_client::{Client, streams::{StreamConfig, StreamError}};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// client.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
/// client.message("orders.eu.new").payload("tea").durable().await?;
///
/// let european = client.stream("orders").filter("orders.eu.>");
/// for row in european.topics().await? {
///     println!("{}: {} messages", row.topic, row.messages);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Stream {
    pub(super) client: Client,
    pub(super) name: String,
    filter: Vec<String>,
}

impl Client {
    /// Returns a handle for the stream, bucket or queue of this name, without checking that it exists.
    pub fn stream(&self, name: impl Into<String>) -> Stream {
        Stream { client: self.clone(), name: name.into(), filter: Vec::new() }
    }
}

impl Stream {
    /// Limits reads, consumers and purges to the topics that match `pattern`. Call it again to add patterns.
    #[must_use]
    pub fn filter(mut self, pattern: impl Into<String>) -> Self {
        self.filter.push(pattern.into());
        self
    }

    /// Reads the messages from `start` on, and then the new ones. Works while any one replica is running, except that
    /// [`Start::Last`] needs a leader to begin. It also holds 8 bytes for each topic.
    ///
    /// [`Start::Seq`] resumes: whatever was removed from there on is reported as `Lagged`, except for replaced values of a
    /// bucket. It fails with `Conflict` if the number lies beyond the next one, or if a restore has skipped it.
    ///
    /// # Errors
    /// The stream does not exist, the client may not read its topics, or the store does not answer in time.
    #[doc(alias = "replay")]
    pub async fn read(&self, start: Start) -> Result<Reader, StreamError> {
        self.read_from(self.client.stream_info(&self.name).await?, start).await
    }

    /// Like [`Stream::read`], but every message that was acknowledged before this call comes before
    /// [`CaughtUp`](super::ReadEvent::CaughtUp). Use it for a read that ends there.
    ///
    /// # Errors
    /// Those of [`Stream::read`], or no leader answers in time.
    pub async fn read_current(&self, start: Start) -> Result<Reader, StreamError> {
        self.read_from(self.client.current_info(&self.name).await?, start).await
    }

    async fn read_from(&self, info: StreamInfo, start: Start) -> Result<Reader, StreamError> {
        if let Start::Seq(from) = start {
            check_position(&info, from)?;
        }

        let is_stale = info.is_stale;
        let (scope, mut numbers) = (scope_of(&info, &self.filter), Vec::new());
        if start == Start::Last {
            self.client.visit_topics(&scope, info.last_seq, false, |row| numbers.push(row.last_seq)).await?;
            numbers.sort_unstable();
        }
        let fetch = first_fetch(info, self.filter.clone(), start);
        Reader::open_after(self.client.clone(), numbers.into(), fetch, false, is_stale, matches!(start, Start::Seq(_)))
            .await
    }

    /// The message with this sequence number, if it is stored and matches the filter.
    ///
    /// # Errors
    /// Those of [`Stream::info`], or the client may not read the topics.
    pub async fn get(&self, seq: u64) -> Result<Option<StoredMessage>, StreamError> {
        self.client.select(scope_of(&self.info().await?, &self.filter), Which::Numbers(vec![seq])).await
    }

    /// The newest message that matches the filter.
    ///
    /// # Errors
    /// Those of [`Stream::get`].
    pub async fn last(&self) -> Result<Option<StoredMessage>, StreamError> {
        self.client.select(scope_of(&self.info().await?, &self.filter), Which::Last(u64::MAX)).await
    }

    /// The topics that match the filter and have messages, sorted. Counting takes time in proportion to the messages.
    ///
    /// # Errors
    /// Those of [`Stream::get`].
    #[doc(alias = "subjects")]
    pub async fn topics(&self) -> Result<Vec<TopicInfo>, StreamError> {
        let (info, mut topics) = (self.info().await?, Vec::new());
        self.client.visit_topics(&scope_of(&info, &self.filter), u64::MAX, true, |row| topics.push(row)).await?;
        Ok(topics)
    }

    /// Removes the messages that match the filter when the result is awaited. Needs the permission `manage`.
    ///
    /// # Errors
    /// The stream does not exist, the permission is missing, or the store does not answer in time. Some messages may be
    /// gone even then.
    pub fn purge(&self) -> Purge {
        Purge::new(self.client.clone(), self.name.clone(), self.filter.clone())
    }

    /// Names a consumer: a stored position that workers share. [`Consumer::messages`] creates it if necessary.
    pub fn consumer(&self, name: impl Into<String>) -> Consumer {
        Consumer::new(self.client.clone(), self.name.clone(), name.into(), self.filter.clone())
    }

    /// Its settings and size.
    ///
    /// # Errors
    /// The stream does not exist, the client may not use it, or no replica answers in time.
    pub async fn info(&self) -> Result<StreamInfo, StreamError> {
        self.client.stream_info(&self.name).await
    }

    /// Its consumers, sorted by name.
    ///
    /// # Errors
    /// The stream does not exist, the client may not use it, or the store does not answer in time.
    pub async fn consumers(&self) -> Result<Vec<ConsumerInfo>, StreamError> {
        self.client.list_consumers(&self.name).await
    }

    /// Removes a consumer, and ends its workers. Needs the permission `manage`.
    ///
    /// # Errors
    /// The stream or the consumer does not exist, it is a queue, or the permission is missing. After
    /// [`StreamError::Unknown`] it may be removed.
    pub async fn remove_consumer(&self, name: &str) -> Result<(), StreamError> {
        self.client
            .shared()
            .execute(Operation::RemoveConsumer { stream: self.name.clone(), name: name.to_owned() })
            .await
    }

    /// Removes the stream with all its messages, consumers and dead letters. Needs the permission `manage`.
    ///
    /// # Errors
    /// The stream does not exist, or the permission is missing. After [`StreamError::Unknown`] it may be removed.
    /// If its dead letters cannot be purged, the stream is gone, and a later call removes the letters.
    #[doc(alias = "delete")]
    pub async fn remove(&self) -> Result<(), StreamError> {
        self.client.shared().execute(Operation::Remove(self.name.clone())).await
    }
}

debug_fields!(Stream, name, filter);
