//! The handle of one stream.

use sinew_wire::stream::{ConsumerInfo, Operation, Start, StreamInfo};

use super::error::StreamError;
use super::reader::{Reader, first_fetch};
use super::worker::Consumer;
use crate::client::Client;

/// A stream, by name. Created by [`Client::stream`].
///
/// All its requests fail if the stream does not exist, the client lacks the permission, or no replica answers in time.
#[derive(Clone)]
pub struct Stream {
    client: Client,
    name: String,
    filter: Vec<String>,
}

impl Client {
    /// Returns a handle for the stream, bucket or queue of this name, without checking that it exists.
    pub fn stream(&self, name: impl Into<String>) -> Stream {
        Stream { client: self.clone(), name: name.into(), filter: Vec::new() }
    }
}

impl Stream {
    /// Limits readers and consumers to the topics that match `pattern`. Call it up to 16 times to add patterns.
    #[must_use]
    pub fn filter(mut self, pattern: impl Into<String>) -> Self {
        self.filter.push(pattern.into());
        self
    }

    /// Reads the messages from `start` on, and then the new ones. Works while any one replica is running.
    #[doc(alias = "replay")]
    pub async fn read(&self, start: Start) -> Result<Reader, StreamError> {
        let (info, is_stale) = self.client.find_stream(&self.name).await?;
        Reader::open(self.client.clone(), first_fetch(info, self.filter.clone(), start), false, is_stale).await
    }

    /// Names a consumer: a stored position that workers share. [`Consumer::messages`] creates it if necessary.
    pub fn consumer(&self, name: impl Into<String>) -> Consumer {
        Consumer::new(self.client.clone(), self.name.clone(), name.into(), self.filter.clone())
    }

    /// Its settings and size.
    pub async fn info(&self) -> Result<StreamInfo, StreamError> {
        self.client.stream_info(&self.name).await
    }

    /// Its consumers, sorted by name.
    pub async fn consumers(&self) -> Result<Vec<ConsumerInfo>, StreamError> {
        Ok(self.client.list_consumers(&self.name).await?.1)
    }

    /// Removes a consumer, and ends its workers. Needs the permission `manage`.
    pub async fn remove_consumer(&self, name: &str) -> Result<(), StreamError> {
        self.client
            .shared()
            .execute(Operation::RemoveConsumer { stream: self.name.clone(), name: name.to_owned() })
            .await
    }

    /// Removes the stream with all its messages and consumers. Needs the permission `manage`.
    #[doc(alias = "delete")]
    pub async fn remove(&self) -> Result<(), StreamError> {
        self.client.shared().execute(Operation::Remove(self.name.clone())).await
    }
}

debug_fields!(Stream, name, filter);
