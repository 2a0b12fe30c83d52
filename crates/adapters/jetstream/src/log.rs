//! The streams as one NATS client sees them: under their aliases, and with subjects for topics.

use std::sync::Arc;
use std::time::Duration;

use sinew_replica::serve::{StoreClient, StoredMessage};
use sinew_wire::stream::{ConsumerDetails, DEAD_LETTERS, Rejection, Scope, StreamDetails, check_name};

use crate::catalog::Catalog;
use crate::format::error::ApiError;
use crate::format::message::Stored;
use crate::format::names;

/// The pause before looking again for something that is under way.
pub(crate) const PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) store: StoreClient,
    pub(crate) catalog: Arc<Catalog>,
    /// Says who the client is, for the node's own log.
    pub(crate) client: Box<str>,
}

/// The messages in the terms of NATS. Those of one run share their subject.
pub(crate) fn for_nats(messages: impl IntoIterator<Item = StoredMessage>) -> impl Iterator<Item = Stored> {
    let mut subject = None;
    messages.into_iter().map(move |StoredMessage { run, seq, id, headers, payload }| {
        subject.take_if(|_| seq == run.first_seq);
        Stored {
            subject: Arc::clone(subject.get_or_insert_with(|| Arc::from(names::subject(&run.label.topic)))),
            seq,
            time_ms: run.time_ms,
            deliveries: run.deliveries,
            is_marker: run.label.deleted,
            ttl_ms: run.label.ttl_ms,
            id,
            headers,
            payload,
            run,
        }
    })
}

/// The messages on `filter`, or all if that is empty.
pub(crate) fn scope(stream: &str, stream_id: u64, topics: &[String], filter: Vec<String>) -> Scope {
    let filtered = !filter.is_empty() && filter != topics;
    Scope { stream: stream.to_owned(), stream_id, topics: if filtered { filter } else { topics.to_vec() }, filtered }
}

pub(crate) fn scope_in(stream: &StreamDetails, filter: Vec<String>) -> Scope {
    scope(&stream.config.name, stream.id, &stream.config.topics, filter)
}

impl Log {
    /// Many applications drop these errors, or show only a timeout.
    #[cold]
    pub(crate) fn refused(&self, request: &str, error: &ApiError) {
        let client = &*self.client;
        let login = self.store.permit().permissions().name().map(ToString::to_string);
        // Both may quote the client.
        let request = format!("{request:.300}");
        let reason = format!("{:.300}", error.description);

        if error.is_routine() {
            tracing::debug!(client, login, request, reason, "JetStream request refused");
        } else {
            tracing::warn!(client, login, request, reason, "JetStream request refused");
        }
    }

    /// The names that the stream with this alias may have.
    fn names_of(&self, alias: &str) -> Vec<String> {
        let mut names = names::candidates(alias).to_vec();
        if self.catalog.current().named(alias).is_some_and(|stream| stream.row.name == names[1]) {
            names.reverse();
        }
        names.retain(|name| check_name(name).is_ok());
        names
    }

    /// Asks for each name that a stream may have, until the `stream` in an answer has this alias.
    async fn find<T, F: Future<Output = Result<T, Rejection>>>(
        &self,
        alias: &str,
        ask: impl Fn(String) -> F,
        stream: fn(&T) -> &StreamDetails,
    ) -> Result<T, Rejection> {
        for name in self.names_of(alias) {
            match ask(name).await {
                Ok(found) if names::alias(stream(&found)) == alias => return Ok(found),
                Ok(_) | Err(Rejection::NoSuchStream(_) | Rejection::NoLog) => {}
                Err(rejection) => return Err(rejection),
            }
        }
        Err(Rejection::NoSuchStream(alias.to_owned()))
    }

    /// A stream, without its topics and gaps.
    pub(crate) async fn stream(&self, alias: &str) -> Result<StreamDetails, Rejection> {
        Ok(self.consumer(alias, "").await?.0)
    }

    pub(crate) async fn stream_in_full(&self, alias: &str, gaps: bool) -> Result<StreamDetails, Rejection> {
        self.find(alias, |name| async move { self.store.details(&name, gaps).await }, |stream| stream).await
    }

    /// A stream, and its consumer of this name if it has one.
    pub(crate) async fn consumer(
        &self,
        alias: &str,
        name: &str,
    ) -> Result<(StreamDetails, Option<ConsumerDetails>), Rejection> {
        self.find(alias, |stream| async move { self.store.consumer(&stream, name).await }, |(stream, _)| stream).await
    }

    /// Visits the streams that NATS clients see, or those that store some of `pattern`.
    pub(crate) async fn streams(
        &self,
        pattern: Option<String>,
        mut visit: impl FnMut(StreamDetails),
    ) -> Result<(), Rejection> {
        let visible = |stream: StreamDetails| {
            if stream.config.name != DEAD_LETTERS {
                visit(stream);
            }
        };
        self.store.each_stream(pattern, visible).await
    }
}
