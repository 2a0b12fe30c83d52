//! How the task of a copy asks the hub, through its session. Failures are texts for operators.

use std::collections::HashMap;

use bytes::Bytes;
use sinew_uplink::message::{Answer, Ask};
use sinew_wire::stream::Rejection;
use tokio::sync::{mpsc, oneshot};

pub(crate) type Answered = Result<(Answer, Bytes), String>;

/// A request for the hub, and where its answer goes.
pub(crate) type Asked = (String, Ask, Bytes, oneshot::Sender<Answered>);

/// The requests that the hub has yet to answer, with their numbers. There is at most one for each stream.
#[derive(Debug, Default)]
pub(crate) struct OpenRequests(HashMap<String, (u64, oneshot::Sender<Answered>)>);

impl OpenRequests {
    /// Fails the stream's earlier request, because the hub drops that one without an answer. Its task may still be
    /// waiting: an aborted task runs until its next wait, and so can ask later than the task that has replaced it.
    pub(super) fn insert(&mut self, stream: String, number: u64, answer: oneshot::Sender<Answered>) {
        self.0.retain(|_, (_, waiting)| !waiting.is_closed());

        if let Some((_, earlier)) = self.0.insert(stream, (number, answer)) {
            let _task_has_ended = earlier.send(Err("a later request has replaced this one".to_owned()));
        }
    }

    pub(super) fn answer(&mut self, number: u64, answer: Answered) {
        if let Some((_, (_, waiting))) = self.0.extract_if(|_, (open, _)| *open == number).next() {
            let _task_has_ended = waiting.send(answer);
        }
    }
}

pub(super) async fn ask(
    hub: &mpsc::Sender<Asked>,
    stream: &str,
    ask: Ask,
    body: Bytes,
) -> Result<(Answer, Bytes), String> {
    let (answer, answered) = oneshot::channel();
    let _session_has_ended = hub.send((stream.to_owned(), ask, body, answer)).await;
    answered.await.map_err(|_| "the link has ended".to_owned())?.map_err(|problem| format!("the hub says: {problem}"))
}

pub(super) fn here(rejection: Rejection) -> String {
    rejection.to_string()
}

pub(super) fn unexpected() -> String {
    "the hub has given an answer to another request".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_the_hub_will_drop_fails_at_once() {
        let mut open = OpenRequests::default();
        let mut ask = |stream: &str, number| {
            let (answer, answered) = oneshot::channel();
            open.insert(stream.to_owned(), number, answer);
            answered
        };

        let mut other = ask("orders", 1);
        let mut earlier = ask("config", 2);
        let mut later = ask("config", 3);
        assert!(matches!(earlier.try_recv(), Ok(Err(_))));

        // The hub may have answered before it has seen the later request.
        open.answer(2, Ok((Answer::Unknown, Bytes::new())));
        assert!(later.try_recv().is_err());

        open.answer(3, Ok((Answer::Unknown, Bytes::new())));
        open.answer(1, Ok((Answer::Unknown, Bytes::new())));
        assert!(matches!(later.try_recv(), Ok(Ok(_))));
        assert!(matches!(other.try_recv(), Ok(Ok(_))));
    }
}
