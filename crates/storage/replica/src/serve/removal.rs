//! Removes a stream, and then its dead letters.
//!
//! The leader proposes ordinary purges for the letters, and answers only after them. So if it fails in between, the
//! client repeats its request, and the next leader removes the rest. If a purge is refused, as by the oldest formats of
//! the log, the removal fails although the stream is gone. A later removal of the same name finishes it.

use std::sync::Arc;

use sinew_stream::{Item, Outcome};
use sinew_wire::stream::{DEAD_LETTERS, Operation, Purge, Rejection, Response};

use super::errand::Reply;
use super::local::Local;

/// Never waits. The work goes on if the client leaves.
pub(super) fn remove(local: &Arc<Local>, item: &Item, name: String, reply: Reply) {
    let outcome = match local.propose(item, &[]) {
        Ok(outcome) => outcome,
        Err(error) => return reply.send(Rejection::from(error)),
    };

    let local = Arc::clone(local);
    tokio::spawn(async move {
        // Without an answer, the client learns that its request was interrupted.
        let Ok(Outcome::Response(response)) = outcome.await else { return };
        let is_gone = matches!(response, Response::Done | Response::Rejected(Rejection::NoSuchStream(_)));
        if !is_gone {
            return reply.send(response);
        }

        match purge_letters(&local, &name).await {
            Some(Ok(0)) => reply.send(response),
            Some(Ok(_)) => reply.send(Response::Done),
            Some(Err(refusal)) => reply.send(Response::Rejected(Rejection::Conflict(format!(
                "{name} is gone, but its dead letters remain, because {DEAD_LETTERS} refuses their purge: {refusal}; \
                 mend that and remove {name} again, or remove {DEAD_LETTERS}"
            )))),
            None => {}
        }
    });
}

/// The number of letters that it has removed. `None` if it was interrupted.
async fn purge_letters(local: &Local, name: &str) -> Option<Result<u64, Rejection>> {
    let mut step = local.checked(|state| Ok(state.former_letters(name))).ok()?;
    let mut purged = 0;
    while let Some(purge) = step.take() {
        let item = Item::Unnumbered(local.log.node(), Operation::Purge(purge.clone()));
        match local.propose(&item, &[]).ok()?.await.ok()? {
            Outcome::Response(Response::Purged { messages, next }) => {
                purged += messages;
                step = next.map(|from| Purge { from, ..purge });
            }
            Outcome::Response(Response::Rejected(refusal) | Response::NotExecuted(refusal)) => {
                // The letters of other streams are no reason to fail.
                let is_left = local.checked(|state| Ok(state.may_have_any(&purge))).ok()?;
                return Some(if is_left { Err(refusal) } else { Ok(purged) });
            }
            _ => return None,
        }
    }
    Some(Ok(purged))
}
