//! When a request is repeated, and when it is given up.

use std::time::Duration;

use bytes::Bytes;
use sinew_access::Permit;
use sinew_wire::stream::{Fetch, Rejection, Request, Response, Scan};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::serve::caller::Caller;
use crate::serve::local::POLL_TIME;

/// The pause before a request is repeated.
pub(super) const PAUSE: Duration = Duration::from_millis(25);

pub(super) type Answer = Result<(Response, Bytes), Rejection>;

/// Makes requests in the name of one client, and with its permissions.
///
/// A request that is given up fails with [`Rejection::Unavailable`]. All methods are cancel safe unless they say
/// otherwise, but a write that was cancelled or given up may still be executed.
#[derive(Debug, Clone)]
pub struct StoreClient {
    pub(super) caller: Caller,
    pub(super) deadline: Duration,
    patience: Duration,
}

impl StoreClient {
    /// Each request ends after `deadline`. One that waits for messages gets that wait on top.
    pub const fn new(caller: Caller, deadline: Duration) -> Self {
        Self { caller, deadline, patience: deadline }
    }

    /// Repeats a request only this long after its first failure. A leader that is just slow still has until the deadline.
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// The same client with another deadline, until which it repeats requests.
    pub fn within(&self, deadline: Duration) -> Self {
        Self::new(self.caller.clone(), deadline)
    }

    /// How many nodes have a replica or might take one, including those that are down.
    pub fn known_nodes(&self) -> usize {
        self.caller.context.local.log.known_nodes()
    }

    /// A client that acts as the node itself, with all permissions.
    pub fn as_node(&self) -> Self {
        let mut client = self.clone();
        client.caller.peer = self.caller.context.local.log.node();
        client.caller.permit = Permit::unrestricted();
        client
    }

    /// A client that gets arrays as they are, or not. By default it gets JSON. A message that JSON cannot hold is then a
    /// gap for a reader, a failed attempt for a worker, and an error for any other request. [`Self::scan`],
    /// [`Self::next`] and [`Self::fetch_marked`] return it [unconverted](super::StoredMessage::has_arrays).
    pub fn reading_arrays(&self, on: bool) -> Self {
        let mut client = self.clone();
        client.caller.reads_arrays = on;
        client
    }

    /// A client whose copies are [history](sinew_wire::stream::Label::is_history).
    pub fn for_history(&self) -> Self {
        let mut client = self.clone();
        client.caller.peer = sinew_wire::stream::HISTORY_PUBLISHER;
        client
    }

    /// The client's permissions.
    pub const fn permit(&self) -> &Permit {
        &self.caller.permit
    }

    /// For a [`Writer`](crate::serve::Writer) of the same client.
    pub const fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) async fn ask(&self, request: Request) -> Answer {
        let wait = match request {
            Request::Pull(_) | Request::Fetch(Fetch { wait: true, .. }) | Request::Scan(Scan { wait_ms: 1.., .. }) => {
                POLL_TIME
            }
            _ => Duration::ZERO,
        };
        self.repeat(wait, || self.caller.ask(&request)).await
    }

    /// `wait` is how long a working replica may hold the request.
    pub(in crate::serve) async fn repeat<F: Future<Output = Answer>>(
        &self,
        wait: Duration,
        once: impl Fn() -> F,
    ) -> Answer {
        let deadline = Instant::now() + self.deadline + wait;
        let mut first_failure = None;
        let mut problem = None;

        while let Ok(answer) = timeout_at(deadline, once()).await {
            if !may_pass(&answer) {
                return answer;
            }
            problem = Some(answer.err().unwrap_or_else(interrupted));

            let now = Instant::now();
            let last_try = deadline.min(*first_failure.get_or_insert(now) + self.patience);
            if now + PAUSE >= last_try {
                break;
            }
            sleep(PAUSE).await;
        }

        let problem = problem.unwrap_or_else(|| Rejection::Unavailable("no answer".to_owned()));
        debug!(client = %self.caller.peer.short(), %problem, "gave up a request to the store");
        Err(problem)
    }
}

/// Whether the same request may succeed later.
pub(super) const fn may_pass(answer: &Answer) -> bool {
    matches!(answer, Err(Rejection::Unavailable(_)) | Ok((Response::Interrupted, _)))
}

fn interrupted() -> Rejection {
    Rejection::Unavailable("the leader has changed".to_owned())
}

pub(super) fn unexpected() -> Rejection {
    Rejection::Store("the replica has sent an unexpected response".to_owned())
}
