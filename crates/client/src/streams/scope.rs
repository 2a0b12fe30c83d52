//! Requests that use a stream's index of topics.

use sinew_wire::stream::{Request, Response, Scope, StreamInfo, TopicInfo, TopicQuery, Which};

use super::error::StreamError;
use super::message::{StoredMessage, Unread};
use super::staleness::check_copy;
use crate::client::Client;

/// The messages that match `filter`, or all if it is empty.
pub(super) fn scope_of(info: &StreamInfo, filter: &[String]) -> Scope {
    let filtered = !filter.is_empty();
    let topics = if filtered { filter } else { &info.config.topics };
    Scope { stream: info.config.name.clone(), stream_id: info.id, topics: topics.to_vec(), filtered }
}

impl Client {
    /// The message with the number that `which` names, or the last one that it finds.
    pub(super) async fn select(&self, scope: Scope, mut which: Which) -> Result<Option<StoredMessage>, StreamError> {
        loop {
            let (mut unread, page) =
                Unread::decode(self.shared().ask(&Request::Select(scope.clone(), which.clone())).await?)?;
            match (unread.pop(), which) {
                (None, Which::Last(_)) if !page.at_end => which = Which::Last(page.next),
                (found, _) => {
                    if page.is_of_copy() {
                        check_copy(self.shared(), &scope.stream).await;
                    }
                    return Ok(found);
                }
            }
        }
    }

    /// Visits each topic that has a message up to the number `through`, once and in order.
    pub(super) async fn visit_topics(
        &self,
        scope: &Scope,
        through: u64,
        counted: bool,
        mut visit: impl FnMut(TopicInfo),
    ) -> Result<(), StreamError> {
        let (mut after, mut open) = (None, None::<TopicInfo>);
        loop {
            let request = Request::Topics(scope.clone(), TopicQuery { after, through, counted });
            let (Response::Topics(rows, next), _) = self.shared().ask(&request).await? else {
                return Err(StreamError::Protocol);
            };
            for row in rows {
                match &mut open {
                    Some(open) if open.topic == row.topic => {
                        open.messages = open.messages.saturating_add(row.messages);
                        open.last_seq = open.last_seq.max(row.last_seq);
                    }
                    _ => open.replace(row).into_iter().for_each(&mut visit),
                }
            }
            if next.is_none() {
                open.into_iter().for_each(visit);
                return Ok(());
            }
            after = next;
        }
    }
}
