//! A request on its way to a replica, and the path back for its response.

use bytes::Bytes;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use sinew_stream::{ClientId, Item};
use sinew_wire::stream::{ConsumerRef, Counts, Fetch, List, Operation, Pull, Rejection, Request, Response};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::open_changes::Seen;
use crate::error::LogError;

/// What the client's node asks of a replica, after it has checked the permissions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Errand {
    Propose(Item),
    Read(Request),
    /// A pull that waits at most this many milliseconds, and is answered with counts.
    Take(Pull, u32),
    Catalog {
        known: Option<u64>,
        offset: u64,
    },
    /// Its entries list the numbers and dates of messages, and those of the answer their ages. For the id 0
    /// the answer lists the date of the log.
    Ages {
        stream_id: u64,
    },
    /// The entries of its answer are JSON.
    Vitals {
        stream: String,
        consumers: Vec<String>,
    },
    /// The entries of its answer list the states of a stream's sources.
    Sources {
        stream_id: u64,
    },
    /// See [`sinew_stream::State::subjects`].
    Subjects(List),
    /// Any node answers it, also without a replica. The entries of its answer are a page of patterns.
    KnownTopics {
        after: String,
    },
    /// Any node answers it, with a page of its own catalog.
    KnownRows {
        offset: u64,
    },
    /// A change of a stream that is allowed only while the stream has these settings.
    ProposeIf(Item, Box<Seen>),
    /// The entries of its answer are [`sinew_stream::State::last_session`].
    LastSession(ClientId),
    /// A fetch whose runs [show their marks](sinew_stream::Selection::show_marks). No request of a client leads to it.
    FetchMarked(Fetch),
    /// A fetch of at most this many runs.
    FetchFew(Fetch, u32),
    /// Like `Propose`, or with a wait like `Take`, unless a consumer has another owner. Release 0.2.0 does not know it.
    AsOwner {
        item: Item,
        wait_ms: Option<u32>,
        ownership: Box<Ownership>,
    },
}

/// The consumers that a login may use only if they belong to one of its owners.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Ownership {
    pub(super) login: String,
    pub(super) owners: Vec<String>,
    pub(super) consumers: Vec<ConsumerRef>,
}

impl Errand {
    /// The consumer that it uses.
    pub(super) fn consumer(&self) -> Option<&ConsumerRef> {
        let consumer = match self {
            Self::Take(pull, _) | Self::Propose(Item::Pull(pull)) => &pull.consumer,
            Self::Propose(item) => match item.operation()? {
                Operation::Consume { consumer, .. }
                | Operation::DefineConsumer(consumer, _)
                | Operation::Order(consumer, _)
                | Operation::Pause(consumer, ..)
                | Operation::Fail { consumer, .. }
                | Operation::Renew { consumer, .. }
                | Operation::Report { consumer, .. }
                | Operation::Undo { consumer, .. }
                | Operation::Disconnect { consumer, .. }
                | Operation::Dismiss(consumer)
                | Operation::Ack { consumer, .. }
                | Operation::Release { consumer, .. }
                | Operation::Return { consumer, .. } => consumer,
                _ => return None,
            },
            Self::Read(_)
            | Self::ProposeIf(..)
            | Self::AsOwner { .. }
            | Self::Catalog { .. }
            | Self::Ages { .. }
            | Self::LastSession(_)
            | Self::FetchMarked(_)
            | Self::FetchFew(..)
            | Self::Sources { .. }
            | Self::Subjects(_)
            | Self::KnownTopics { .. }
            | Self::KnownRows { .. }
            | Self::Vitals { .. } => {
                return None;
            }
        };
        Some(consumer)
    }
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) response: Response,
    pub(super) entries: Bytes,
    /// Limits the pages that are read but not yet passed on.
    pub(super) _slot: Option<OwnedSemaphorePermit>,
    /// Another answer to the errand follows.
    pub(super) is_interim: bool,
}

impl Answer {
    pub(super) const fn new(response: Response, entries: Bytes) -> Self {
        Self { response, entries, _slot: None, is_interim: false }
    }

    /// Adds counts to a page.
    pub(super) fn counted(self, counts: Counts) -> Self {
        let Response::Page(page) = self.response else { return self };
        Self { response: Response::Counted(page, counts), ..self }
    }
}

impl From<Response> for Answer {
    fn from(response: Response) -> Self {
        Self::new(response, Bytes::new())
    }
}

impl From<Rejection> for Answer {
    fn from(rejection: Rejection) -> Self {
        Response::NotExecuted(rejection).into()
    }
}

pub(super) fn accepted(response: Response) -> Result<Response, Rejection> {
    match response {
        Response::Rejected(rejection) | Response::NotExecuted(rejection) => Err(rejection),
        response => Ok(response),
    }
}

type Numbered = (u64, Answer);

/// A queue for the answers to this many open errands. As many interim answers have room too.
pub(super) fn answer_queue(errands: usize) -> (mpsc::Sender<Numbered>, mpsc::Receiver<Numbered>) {
    mpsc::channel(2 * errands)
}

/// Takes the answers to an errand before its last one.
#[derive(Debug)]
pub(super) struct Interim {
    id: u64,
    to: Option<mpsc::Sender<Numbered>>,
}

impl Interim {
    /// Returns false if the answer is lost. The errand must end then, or its caller would not notice the gap.
    #[must_use]
    pub(super) fn send(&self, answer: Answer) -> bool {
        let to = self.to.as_ref().filter(|to| to.capacity() > to.max_capacity().div_ceil(2));
        to.is_some_and(|to| to.try_send((self.id, Answer { is_interim: true, ..answer })).is_ok())
    }
}

/// Takes the last answer to an errand. If it is dropped without one, the answer is [`Response::Interrupted`].
#[derive(Debug)]
pub(super) struct Reply {
    id: u64,
    to: Option<mpsc::Sender<(u64, Answer)>>,
}

impl Reply {
    /// For an errand whose answer nobody needs.
    pub(super) fn unheard() -> Self {
        Self::new(0, &mpsc::channel(1).0)
    }

    /// The channel must have room for all open errands of its owner.
    pub(super) fn new(id: u64, to: &mpsc::Sender<(u64, Answer)>) -> Self {
        Self { id, to: Some(to.clone()) }
    }

    pub(super) fn interim(&self) -> Interim {
        Interim { id: self.id, to: self.to.clone() }
    }

    pub(super) fn send(mut self, answer: impl Into<Answer>) {
        self.finish(answer.into());
    }

    /// Answers with the result of `work`, in a new task. The work is cancelled if the caller is gone.
    pub(super) fn spawn(self, work: impl Future<Output = Result<Answer, Rejection>> + Send + 'static) {
        let Some(to) = self.to.clone() else { return };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = to.closed() => {}
                answer = work => self.send(answer.unwrap_or_else(Answer::from)),
            }
        });
    }

    /// Like [`Reply::spawn`], but the work gets a task only if it has to wait.
    pub(super) fn run(self, work: impl Future<Output = Result<Answer, Rejection>> + Send + 'static) {
        let mut work = Box::pin(work);
        match work.as_mut().now_or_never() {
            Some(answer) => self.send(answer.unwrap_or_else(Answer::from)),
            None => self.spawn(work),
        }
    }

    fn finish(&mut self, answer: Answer) {
        if let Some(to) = self.to.take() {
            let _caller_gone = to.try_send((self.id, answer));
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.finish(Response::Interrupted.into());
    }
}

impl From<LogError> for Rejection {
    fn from(error: LogError) -> Self {
        match error {
            LogError::NoLog => Self::NoLog,
            LogError::DiskFull => Self::DiskFull,
            LogError::NotLeader => Self::wrong_node(),
            LogError::Unavailable(reason) => Self::Unavailable(reason),
            LogError::Busy | LogError::Removed => Self::Unavailable(error.to_string()),
            _ => Self::Store(error.to_string()),
        }
    }
}
