//! Requeues and drops single dead letters.

use sinew_access::{Operation as Row, Target};
use sinew_stream::parse_patterns;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, Appended, DEAD_LETTERS, Operation, Purge, Rejection, Response, Scope, Which, is_job_of, requeue_id,
    without_cause,
};

use super::message::StoredMessage;
use super::requests::{StoreClient, unexpected};
use super::writes::AppendError;
use crate::serve::failure_texts::concealed_headers;

/// A dead letter that its client may read or drop.
#[derive(Debug)]
pub struct DeadLetter {
    store: StoreClient,
    scope: Scope,
    message: StoredMessage,
    source: String,
}

impl StoreClient {
    /// A dead letter has the content of its original, so it needs the permission for both topics.
    pub fn may_read_letter(&self, topics: [&str; 2]) -> bool {
        parse_patterns(&topics.map(str::to_owned)).is_ok_and(|topics| {
            self.caller.gate().allows(Row::Read, Target { topics: &topics, ..Target::stream(DEAD_LETTERS) })
        })
    }

    /// For a letter that was read [as the node](Self::as_node): hides why it has failed, unless the client may know.
    pub fn conceal_failure(&self, letter: &mut StoredMessage) {
        if let Some(headers) = concealed_headers(&self.caller.permit, &letter.run.label, &letter.headers) {
            letter.headers = headers.freeze();
        }
    }

    /// `None` also for a letter that is hidden from the client.
    pub async fn dead_letter(&self, seq: u64) -> Result<Option<DeadLetter>, Rejection> {
        // Fails for a client that may see no dead letter at all.
        let info = self.find(DEAD_LETTERS).await?;
        let scope = Scope { stream: info.config.name, stream_id: info.id, topics: info.config.topics, filtered: false };
        let Some(message) =
            self.as_node().reading_arrays(true).select(scope.clone(), Which::Numbers(vec![seq])).await?
        else {
            return Ok(None);
        };
        let Some((source, _)) = message.run.label.source.as_deref().cloned() else { return Ok(None) };

        let topic = &message.run.label.topic;
        let origin = topic.split('.').nth(1).unwrap_or(DEAD_LETTERS);
        let may_purge = |stream| self.caller.gate().allows(Row::Purge, Target::stream(stream));
        if !(self.may_read_letter([topic, &source]) || may_purge(origin) || may_purge(DEAD_LETTERS)) {
            return Ok(None);
        }

        let scope = Scope { topics: vec![topic.clone()], filtered: true, ..scope };
        Ok(Some(DeadLetter { store: self.clone(), scope, message, source }))
    }
}

impl DeadLetter {
    /// The id of the stream of dead letters.
    pub const fn stream_id(&self) -> u64 {
        self.scope.stream_id
    }

    /// Returns it to its consumer. If it `is_for_all`, stores it again on its topic instead. Returns that topic and the
    /// message's place.
    pub async fn requeue(self, is_for_all: bool) -> Result<(String, Appended), AppendError> {
        let topics = [self.message.run.label.topic.clone(), self.source.clone()];
        let target = Target { name: &self.source, ..Target::stream(DEAD_LETTERS) };
        self.store.caller.gate().on_topics(Row::Requeue, target, &topics)?;

        // A queue has only one consumer, and its job goes behind the others.
        let node = self.store.as_node();
        let origin = self.message.run.label.topic.split('.').nth(1).unwrap_or_default();
        if !is_for_all && !is_job_of(origin, &self.source) {
            let requeue = Operation::Requeue { stream_id: self.scope.stream_id, seq: self.message.seq };
            let first_seq = self.message.run.label.source.as_deref().map_or(0, |(_, seq)| *seq);
            let Response::Appended(place) = node.respond_to(requeue).await? else { return Err(unexpected().into()) };
            return Ok((self.source, Appended { first_seq, ..place }));
        }

        // A log that cannot remove the letter must not store it again.
        node.execute(self.removal(0)).await?;

        let id = requeue_id(self.scope.stream_id, self.message.seq);
        let append = Append { topic: self.source.clone(), ..Append::default() };
        let headers = without_cause(&self.message.headers);
        let entry = Entry { id: id.as_bytes(), headers: &headers, ..self.message.entry() };
        let appended = self.store.append(&append, entry, None).await?;

        node.execute(self.removal(1)).await?;
        Ok((self.source, appended))
    }

    /// Removes it.
    pub async fn discard(self) -> Result<(), Rejection> {
        self.store.execute(self.removal(1)).await
    }

    fn removal(&self, limit: u64) -> Operation {
        let seq = self.message.seq;
        Operation::Purge(Purge { scope: self.scope.clone(), from: seq, through: seq, limit })
    }
}
