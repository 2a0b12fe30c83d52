//! Finds out whether a client has gone on at another node while this one has stalled with its writes.
//!
//! That node does not publish what this one has stored. If this one did so now, the old messages would follow newer ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_stream::ClientId;
use sinew_wire::codec;
use sinew_wire::stream::{Rejection, Response};
use tokio::time::{sleep, timeout};

use super::context::Context;
use super::errand::Errand;

/// A write that took this long is late. The SDK waits over a second before it leaves a silent node.
pub(super) const LATE: Duration = Duration::from_millis(500);

/// A node that has stalled may have to find the leader first.
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(25);

/// Whether the client has stored its latest message through another session. False if the log does not tell.
pub(super) async fn has_moved_on(context: Arc<Context>, client: ClientId, session: u64) -> bool {
    let ask = async {
        loop {
            let answer = context.router.ask(Errand::LastSession(client), Bytes::new()).await;
            match answer.response {
                Response::Done => return codec::decode::<Option<u64>>(&answer.entries).ok()?,
                Response::Interrupted
                | Response::NotExecuted(Rejection::Unavailable(_))
                | Response::Rejected(Rejection::Unavailable(_)) => sleep(PAUSE).await,
                _ => return None,
            }
        }
    };

    let last = timeout(PATIENCE, ask).await.ok().flatten();
    last.is_some_and(|last| last != session)
}
