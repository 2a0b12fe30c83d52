//! Removes messages from a stream.

use std::ops::RangeInclusive;

use futures::future::BoxFuture;
use sinew_connection::clock;
use sinew_wire::stream::{self as wire, Operation, Response, Scope, StreamInfo};
use tokio::sync::oneshot;

use super::error::StreamError;
use super::requests::check_size;
use super::scope::scope_of;
use crate::client::Client;

/// A removal that has not begun. Created by [`Stream::purge`](super::Stream::purge).
///
/// Awaiting it removes the messages, oldest first, and returns their number. It spares those that are stored meanwhile.
/// It works in steps, so after an error or a cancellation some messages may be gone.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let removed = client.stream("orders").filter("orders.test.>").purge().keep_newest(10).await?;
/// println!("removed {removed} messages");
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until awaited"]
pub struct Purge {
    client: Client,
    stream: String,
    filter: Vec<String>,
    from: u64,
    through: u64,
    keep: u64,
}

impl Purge {
    pub(super) const fn new(client: Client, stream: String, filter: Vec<String>) -> Self {
        Self { client, stream, filter, from: 1, through: u64::MAX, keep: 0 }
    }

    /// Spares the messages before this sequence number. In a bucket, a value is still removed with its key's older ones.
    pub fn from_seq(self, from: u64) -> Self {
        Self { from: from.max(1), ..self }
    }

    /// Spares the messages after this sequence number.
    pub fn to_seq(self, through: u64) -> Self {
        Self { through, ..self }
    }

    /// Spares this many of the messages that it would remove: the newest. They are counted first, so fewer remain if
    /// others are removed meanwhile. With a filter or a range, counting needs the permission to read them.
    pub fn keep_newest(self, keep: u64) -> Self {
        Self { keep, ..self }
    }

    async fn run(self) -> Result<u64, StreamError> {
        let info = self.client.current_info(&self.stream).await?;
        let (scope, through) = (scope_of(&info, &self.filter), self.through.min(info.last_seq));
        let mut limit = u64::MAX;
        if self.keep > 0 {
            let spared = self.count(&info, &scope, self.from - 1).await?.saturating_add(self.keep);
            limit = self.count(&info, &scope, through).await?.saturating_sub(spared);
        }
        self.client.purge_range(&scope, self.from..=through, limit).await
    }

    async fn count(&self, info: &StreamInfo, scope: &Scope, through: u64) -> Result<u64, StreamError> {
        let mut messages = 0_u64;
        if through >= info.last_seq && !scope.filtered {
            messages = info.messages;
        } else if through >= info.first_seq {
            self.client
                .visit_topics(scope, through, true, |row| messages = messages.saturating_add(row.messages))
                .await?;
        }
        Ok(messages)
    }
}

impl IntoFuture for Purge {
    type Output = Result<u64, StreamError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl Client {
    /// Removes up to `limit` messages, and returns their number.
    pub(super) async fn purge_range(
        &self,
        scope: &Scope,
        numbers: RangeInclusive<u64>,
        limit: u64,
    ) -> Result<u64, StreamError> {
        self.purge_with(Operation::Purge, scope, numbers, limit).await
    }

    pub(super) async fn purge_with(
        &self,
        operation: fn(wire::Purge) -> Operation,
        scope: &Scope,
        numbers: RangeInclusive<u64>,
        limit: u64,
    ) -> Result<u64, StreamError> {
        let ((mut from, through), mut removed) = (numbers.into_inner(), 0_u64);
        loop {
            let step = operation(wire::Purge { scope: scope.clone(), from, through, limit: limit - removed });
            check_size(&step)?;
            let (sender, response) = oneshot::channel();
            self.shared().write_when_room(|writes| writes.push_asking(step, sender, clock::now())).await?.await?;
            let Ok(Response::Purged { messages, next }) = response.await else { return Err(StreamError::Protocol) };
            removed = removed.saturating_add(messages);
            match next {
                Some(next) if removed < limit => from = next,
                _ => return Ok(removed),
            }
        }
    }

    /// Fails if a purge would be refused. It comes before a write that must not happen without its purge.
    pub(super) async fn check_purge(&self, scope: &Scope) -> Result<(), StreamError> {
        self.purge_range(scope, 1..=1, 0).await.map(drop)
    }
}

debug_fields!(Purge, stream, filter, from, through, keep);
