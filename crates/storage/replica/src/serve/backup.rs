//! Hands a backup to the client of one connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_access::{Operation, Target};
use sinew_stream::parse_all;
use sinew_topic::Pattern;
use sinew_wire::stream::{List, Rejection, Response};
use tokio::sync::Mutex;

use super::caller::Caller;
use super::client::StoreClient;
use super::errand::Answer;
use crate::backup::{Parts, Values, ValuesPart};
use crate::error::LogError;

const LISTING_TIME: Duration = Duration::from_secs(10);

/// A connection's backup, if it has begun one.
#[derive(Debug, Clone, Default)]
pub(super) struct OpenBackup(Arc<Mutex<Option<Transfer>>>);

#[derive(Debug)]
enum Source {
    Log(Box<Parts>),
    Values(Values),
}

#[derive(Debug)]
struct Transfer {
    source: Source,
    next: u64,
    /// The stored topics that `>` does not match.
    topics: Vec<Pattern>,
}

impl OpenBackup {
    /// Any failure ends the backup.
    pub(super) async fn part(self, caller: Caller, part: u64) -> Result<Answer, Rejection> {
        let mut open = self.0.lock().await;
        let (transfer, bytes) = match open.take().filter(|transfer| transfer.next == part) {
            Some(mut transfer) => {
                let bytes = match &mut transfer.source {
                    Source::Log(parts) => parts.next().await.map_err(|error| Rejection::Store(error.to_string()))?,
                    Source::Values(values) => values.next_part(&caller.permit),
                };
                (transfer, bytes)
            }
            None if part == 0 => begin(&caller).await?,
            None if part == ValuesPart::FIRST => {
                let mut values = Values::new(&caller.context.pubsub);
                let bytes = values.next_part(&caller.permit);
                (Transfer { source: Source::Values(values), next: part, topics: Vec::new() }, bytes)
            }
            None => return Err(Rejection::Invalid(format!("this connection has no backup that is at part {part}"))),
        };

        caller.permit.authorize(Operation::Backup, Target { topics: &transfer.topics, ..Target::REALM })?;
        *open = Some(Transfer { next: part + 1, ..transfer });
        Ok(Answer::new(Response::Done, bytes))
    }
}

async fn begin(caller: &Caller) -> Result<(Transfer, Bytes), Rejection> {
    let mut parts = caller.context.local.log.backup().await?;
    let head = parts.next().await?;

    // After the head, so that the backup has no stream that is newer than this listing.
    let store = StoreClient::new(caller.clone(), LISTING_TIME).as_node();
    let mut topics = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let (streams, more) = store.list(List { after, ..List::default() }).await?;
        if streams.iter().any(|stream| stream.is_stale) {
            return Err(LogError::no_leader().into());
        }

        topics
            .extend(streams.into_iter().flat_map(|stream| stream.config.topics).filter(|topic| topic.starts_with('$')));
        next = more;
    }
    Ok((Transfer { source: Source::Log(Box::new(parts)), next: 0, topics: parse_all(&topics)? }, head))
}
