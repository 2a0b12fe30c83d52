//! Removes a stream, and then its dead letters.
//!
//! The leader proposes ordinary purges for the letters, which every format of the log has. It answers only after them.
//! So if it fails in between, the client repeats its request, and the next leader removes the rest.

use std::sync::Arc;

use sinew_stream::{Item, Outcome};
use sinew_wire::stream::{Operation, Purge, Rejection, Response};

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
        if !is_gone || purge_letters(&local, &name).await.is_some() {
            reply.send(response);
        }
    });
}

/// `None` if it was interrupted.
async fn purge_letters(local: &Local, name: &str) -> Option<()> {
    let mut step = local.checked(|state| Ok(state.former_letters(name))).ok()?;
    while let Some(purge) = step.take() {
        let item = Item::Unnumbered(local.log.node(), Operation::Purge(purge.clone()));
        match local.propose(&item, &[]).ok()?.await.ok()? {
            Outcome::Response(Response::Purged { next, .. }) => step = next.map(|from| Purge { from, ..purge }),
            // A second attempt would be refused too, as by a sealed stream.
            refusal => tracing::warn!(stream = name, ?refusal, "cannot remove the dead letters of a removed stream"),
        }
    }
    Some(())
}
