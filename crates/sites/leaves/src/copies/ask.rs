//! How the task of a copy asks the hub, through its session. Failures are texts for operators.

use bytes::Bytes;
use sinew_uplink::message::{Answer, Ask};
use sinew_wire::stream::Rejection;
use tokio::sync::{mpsc, oneshot};

/// A request for the hub, and where its answer goes.
pub(crate) type Asked = (String, Ask, Bytes, oneshot::Sender<Result<(Answer, Bytes), String>>);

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
