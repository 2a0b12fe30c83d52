//! One client's requests to the log. They are repeated while it has no leader.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use futures::TryFutureExt;
use sinew_access::Permit;
use sinew_replica::serve::Caller;
use sinew_wire::PeerId;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, Appended, ConsumerInfo, List, Operation, Page, Rejection, Request, Response, StreamConfig, StreamInfo,
    StreamKind,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::stored::Stored;
use crate::context::Context;
use crate::http::error::HttpError;
use crate::session::ClientSession;

/// How long a request is tried. It is longer than the wait of a poll, and than creating the log may take.
const PATIENCE: Duration = Duration::from_secs(15);

/// How long a listing waits for the leader before it asks any replica.
const LEADER_WAIT: Duration = Duration::from_secs(2);

const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub(super) struct Log {
    pub(super) context: Arc<Context>,
    pub(super) permit: Permit,
    pub(super) caller: Caller,
}

fn unexpected() -> Rejection {
    Rejection::Store("the replica has sent an unexpected response".to_owned())
}

impl Log {
    pub(super) fn of(session: &ClientSession) -> Result<Self, Rejection> {
        Self::new(session.shared_context(), session.peer(), session.permit().clone())
    }

    /// For what the node itself keeps in the log.
    pub(super) fn unrestricted(&self) -> Result<Self, Rejection> {
        Self::new(Arc::clone(&self.context), self.context.limits.node, Permit::unrestricted())
    }

    fn new(context: Arc<Context>, peer: PeerId, permit: Permit) -> Result<Self, Rejection> {
        let caller = context.gateway.services().streams.ok_or(Rejection::NoLog)?.caller(peer, permit.clone());
        Ok(Self { context, permit, caller })
    }

    async fn ask_within(&self, request: &Request, limit: Duration) -> Result<(Response, Bytes), Rejection> {
        repeat(limit, || self.caller.ask(request)).await
    }

    /// Only for operations that may be executed twice.
    pub(super) async fn execute(&self, operation: Operation) -> Result<(), Rejection> {
        let once = || self.caller.execute(operation.clone()).map_ok(|response| (response, Bytes::new()));
        repeat(PATIENCE, once).await.map(drop)
    }

    /// Status 504 means that the message may be stored. After any other error it is not.
    pub(super) async fn append(
        &self,
        append: &Append,
        entry: Entry<'_>,
        limit: Duration,
    ) -> Result<Appended, HttpError> {
        let (deadline, mut may_be_stored) = (Instant::now() + limit, false);
        loop {
            match timeout_at(deadline, self.caller.append(append.clone(), entry)).await {
                Ok(Ok(Response::Appended(appended))) => return Ok(appended),
                Ok(Ok(_)) if !entry.id.is_empty() => may_be_stored = true,
                Ok(Err(Rejection::Unavailable(_))) if Instant::now() + 4 * PAUSE < deadline => {}
                Ok(Err(rejection)) if !may_be_stored => return Err(rejection.into()),
                _ => {
                    let text = "the outcome is unknown, it may be stored: the leader did not answer";
                    return Err(HttpError(StatusCode::GATEWAY_TIMEOUT, text.to_owned()));
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Creates the log as well, if there is none.
    pub(super) async fn prepare(&self, stream: &str, replicas: u8) -> Result<(), Rejection> {
        let request = Request::Prepare { stream: stream.to_owned(), replicas, without: Vec::new() };
        self.ask_within(&request, PATIENCE).await.map(drop)
    }

    /// Creates a bucket or a queue unless it exists, with whatever settings.
    pub(super) async fn ensure(&self, config: StreamConfig) -> Result<StreamInfo, Rejection> {
        let (name, kind) = (config.name.clone(), config.kind);
        let found = match self.find(&name).await {
            Err(Rejection::NoSuchStream(_)) => {
                self.prepare(&name, 0).await?;
                match self.execute(Operation::Create(config)).await {
                    Ok(()) | Err(Rejection::Conflict(_)) => self.find(&name).await?,
                    Err(rejection) => return Err(rejection),
                }
            }
            found => found?,
        };
        of_kind(found, kind)
    }

    /// Prefers the leader's state. Without a leader it uses any replica's, so that reading continues.
    pub(super) async fn list(&self, list: List) -> Result<(Vec<StreamInfo>, Option<String>), Rejection> {
        let mut answer = self.ask_within(&Request::List(list.clone()), LEADER_WAIT).await;
        if matches!(answer, Err(Rejection::Unavailable(_))) {
            answer = self.ask_within(&Request::List(List { stale: true, ..list }), PATIENCE - LEADER_WAIT).await;
        }
        match answer {
            Ok((Response::Streams(streams, next), _)) => Ok((streams, next)),
            Ok(_) => Err(unexpected()),
            Err(Rejection::NoLog) => Ok((Vec::new(), None)),
            Err(rejection) => Err(rejection),
        }
    }

    pub(super) async fn find(&self, name: &str) -> Result<StreamInfo, Rejection> {
        let (mut found, _) = self.list(List { name: Some(name.to_owned()), ..List::default() }).await?;
        found.pop().ok_or_else(|| Rejection::NoSuchStream(name.to_owned()))
    }

    pub(super) async fn consumers(&self, stream: &str) -> Result<(StreamInfo, Vec<ConsumerInfo>), Rejection> {
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let (response, _) =
                self.ask_within(&Request::Consumers { stream: stream.to_owned(), after }, PATIENCE).await?;
            let Response::Consumers(info, page, next) = response else { return Err(unexpected()) };
            all.extend(page);
            let Some(next) = next else { return Ok((*info, all)) };
            after = next;
        }
    }

    /// Sends a fetch, a pull or a get.
    pub(super) async fn read(&self, request: Request) -> Result<(Vec<Stored>, Page), Rejection> {
        let (Response::Page(mut page), entries) = self.ask_within(&request, PATIENCE).await? else {
            return Err(unexpected());
        };
        Ok((Stored::split(std::mem::take(&mut page.runs), entries).ok_or_else(unexpected)?, page))
    }

    /// The current value of a key.
    pub(super) async fn get(&self, topic: String) -> Result<Option<Stored>, Rejection> {
        match self.read(Request::Get { topic, stale: false }).await {
            Err(Rejection::NoLog | Rejection::NoStreamFor(_)) => Ok(None),
            read => Ok(read?.0.pop()),
        }
    }
}

pub(super) fn of_kind(info: StreamInfo, wanted: StreamKind) -> Result<StreamInfo, Rejection> {
    match &info.config {
        StreamConfig { kind, .. } if *kind == wanted => Ok(info),
        StreamConfig { name, kind, .. } => Err(Rejection::Conflict(format!("{name} is a {kind}, not a {wanted}"))),
    }
}

async fn repeat<F>(limit: Duration, once: impl Fn() -> F) -> Result<(Response, Bytes), Rejection>
where
    F: Future<Output = Result<(Response, Bytes), Rejection>>,
{
    let (deadline, mut problem) = (Instant::now() + limit, "no answer".to_owned());
    while let Ok(answer) = timeout_at(deadline, once()).await {
        match answer {
            Err(Rejection::Unavailable(reason)) => problem = reason,
            Ok((Response::Interrupted, _)) => {}
            answer => return answer,
        }
        if timeout_at(deadline, sleep(PAUSE)).await.is_err() || Instant::now() >= deadline {
            break;
        }
    }
    Err(Rejection::Unavailable(problem))
}
