//! One client's requests to the log. They are repeated while it has no leader, so that clients see no election.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_access::{Permit, Verb};
use sinew_replica::serve::Caller;
use sinew_wire::stream::{
    ConsumerDetails, Counts, DEAD_LETTERS, List, MAX_PATTERNS, Operation, Page, Rejection, Request, Response, Scan,
    Scope, Start, StreamDetails, Which, check_name,
};
use tokio::time::{Instant, sleep};

use crate::catalog::Catalog;
use crate::format::message::Stored;
use crate::format::names;

/// How long a request is repeated. Clients wait 5 s.
const PATIENCE: Duration = Duration::from_millis(4_500);

pub(crate) const PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) caller: Caller,
    pub(crate) permit: Permit,
    pub(crate) catalog: Arc<Catalog>,
}

pub(crate) fn unexpected() -> Rejection {
    Rejection::Store("the replica has sent an unexpected response".to_owned())
}

/// Whether to send the request again.
pub(crate) const fn may_pass(answer: &Result<(Response, Bytes), Rejection>) -> bool {
    matches!(answer, Err(Rejection::Unavailable(_)) | Ok((Response::Interrupted, _)))
}

pub(crate) fn messages_of((response, entries): (Response, Bytes)) -> Result<(Vec<Stored>, Page, Counts), Rejection> {
    let (page, counts) = match response {
        Response::Page(page) => (page, Counts::default()),
        Response::Counted(page, counts) => (page, counts),
        _ => return Err(unexpected()),
    };
    Ok((Stored::split(&page.runs, entries).ok_or_else(unexpected)?, page, counts))
}

/// The messages on `filter`, or all if that is empty.
pub(crate) fn scope(stream: &str, stream_id: u64, topics: &[String], filter: Vec<String>) -> Scope {
    let filtered = !filter.is_empty() && filter != topics;
    Scope { stream: stream.to_owned(), stream_id, topics: if filtered { filter } else { topics.to_vec() }, filtered }
}

pub(crate) fn scope_in(stream: &StreamDetails, filter: Vec<String>) -> Scope {
    scope(&stream.config.name, stream.id, &stream.config.topics, filter)
}

async fn repeat<F>(once: impl Fn() -> F) -> Result<(Response, Bytes), Rejection>
where
    F: Future<Output = Result<(Response, Bytes), Rejection>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        let answer = once().await;
        if !may_pass(&answer) {
            return answer;
        } else if Instant::now() >= deadline {
            return answer.and(Err(Rejection::Unavailable("the log's leader was lost".to_owned())));
        }
        sleep(PAUSE).await;
    }
}

impl Log {
    pub(crate) async fn ask(&self, request: &Request) -> Result<(Response, Bytes), Rejection> {
        repeat(|| self.caller.ask(request)).await
    }

    /// Only for operations that may be executed twice.
    pub(crate) async fn execute(&self, operation: Operation) -> Result<Response, Rejection> {
        let once = || async { self.caller.execute(operation.clone()).await.map(|response| (response, Bytes::new())) };
        Ok(repeat(once).await?.0)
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

    /// Sends `request` for each name that a stream may have, until `found` takes a response.
    async fn find<T>(
        &self,
        alias: &str,
        request: impl Fn(String) -> Request,
        found: impl Fn(Response) -> Option<T>,
    ) -> Result<T, Rejection> {
        for name in self.names_of(alias) {
            match self.ask(&request(name)).await.map(|(response, _)| found(response)) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) | Err(Rejection::NoSuchStream(_) | Rejection::NoLog) => {}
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
        let request = |name| Request::StreamDetails { list: List { name: Some(name), ..List::default() }, gaps };
        self.find(alias, request, |response| match response {
            Response::StreamDetails(mut streams, _) => streams.pop().filter(|stream| names::alias(stream) == alias),
            _ => None,
        })
        .await
    }

    /// A stream, and its consumer of this name if it has one.
    pub(crate) async fn consumer(
        &self,
        alias: &str,
        name: &str,
    ) -> Result<(StreamDetails, Option<ConsumerDetails>), Rejection> {
        let request = |stream| Request::ConsumerDetails { stream, name: Some(name.to_owned()), after: String::new() };
        self.find(alias, request, |response| match response {
            Response::ConsumerDetails(stream, mut found, _) if names::alias(&stream) == alias => {
                Some((*stream, found.pop()))
            }
            _ => None,
        })
        .await
    }

    /// Visits the streams that NATS clients see, or those that store some of `pattern`.
    pub(crate) async fn streams(
        &self,
        pattern: Option<String>,
        mut visit: impl FnMut(StreamDetails),
    ) -> Result<(), Rejection> {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let list = List { pattern: pattern.clone(), after, ..List::default() };
            match self.ask(&Request::StreamDetails { list, gaps: false }).await {
                Ok((Response::StreamDetails(streams, more), _)) => {
                    streams.into_iter().filter(|stream| stream.config.name != DEAD_LETTERS).for_each(&mut visit);
                    next = more;
                }
                Ok(_) => return Err(unexpected()),
                Err(Rejection::NoLog) => break,
                Err(rejection) => return Err(rejection),
            }
        }
        Ok(())
    }

    pub(crate) async fn consumers(
        &self,
        stream: &str,
        mut visit: impl FnMut(ConsumerDetails),
    ) -> Result<(), Rejection> {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let request = Request::ConsumerDetails { stream: stream.to_owned(), name: None, after };
            let (Response::ConsumerDetails(_, consumers, more), _) = self.ask(&request).await? else {
                return Err(unexpected());
            };
            consumers.into_iter().for_each(&mut visit);
            next = more;
        }
        Ok(())
    }

    /// A scan that returns and counts nothing yet. It leaves out what the client may not read.
    pub(crate) fn scan_of(&self, scope: Scope, from: Start) -> Scan {
        let permissions = self.permit.permissions();
        let except = permissions.denied(Verb::Subscribe).map(ToString::to_string).take(MAX_PATTERNS).collect();
        Scan {
            scope,
            except,
            from,
            started_at: None,
            last_per_topic: false,
            max: 0,
            count_from: Some(u64::MAX),
            wait_ms: 0,
        }
    }

    pub(crate) async fn scan(&self, scan: &Scan) -> Result<(Vec<Stored>, Page, Counts), Rejection> {
        messages_of(self.ask(&Request::Scan(scan.clone())).await?)
    }

    /// Counts all messages of a scan. Returns where they start, and their counts. Fills in `started_at`.
    pub(crate) async fn count(&self, scan: &mut Scan) -> Result<(u64, Counts), Rejection> {
        let (_, page, mut all) = self.scan(&Scan { count_from: None, ..scan.clone() }).await?;
        scan.started_at.get_or_insert(all.last_seq);
        while all.through < all.last_seq {
            let rest = Scan { from: Start::New, count_from: Some(all.through + 1), ..scan.clone() };
            let (_, _, counts) = self.scan(&rest).await?;
            (all.messages, all.through) = (all.messages + counts.messages, counts.through.max(all.through));
        }
        Ok((page.next, all))
    }

    pub(crate) async fn next(&self, scope: Scope, from: Start) -> Result<Option<Stored>, Rejection> {
        let mut scan = Scan { max: 1, ..self.scan_of(scope, from) };
        loop {
            let (mut found, page, _) = self.scan(&scan).await?;
            if !found.is_empty() || page.at_end {
                return Ok(found.pop());
            }
            scan.from = Start::Seq(page.next);
        }
    }

    pub(crate) async fn select(&self, scope: Scope, mut which: Which) -> Result<Option<Stored>, Rejection> {
        loop {
            let (mut found, page, _) = messages_of(self.ask(&Request::Select(scope.clone(), which.clone())).await?)?;
            match which {
                // It was replaced between its selection and the read.
                Which::Last(_) if page.missed > 0 => {}
                Which::Last(_) if found.is_empty() && !page.at_end => which = Which::Last(page.next),
                _ => return Ok(found.pop()),
            }
        }
    }
}
