//! Finds out whether this node can serve the store now. Clients and leaves choose their node by it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_connection::clock;
use sinew_wire::stream::{Rejection, Request};
use tokio::time::timeout;

use super::context::Context;
use super::errand::{Answer, Errand};
use crate::error::LogError;

/// The node measures this time, because a client could not tell a missing leader from its own slow link.
/// It is long enough for a leader on a busy machine.
const PROBE_TIME: Duration = Duration::from_millis(2_500);

/// A node that has had no leader for this long does not wait for one.
const ELECTION_TIME: Duration = Duration::from_secs(1);

/// Answers [`Request::probe`].
pub(super) async fn probe(context: Arc<Context>) -> Result<Answer, Rejection> {
    // A short command must have moved before its listing settles for an old replica.
    let outage = *context.local.log.outage().borrow();
    if outage.is_some_and(|outage| clock::since(outage.since) >= ELECTION_TIME) {
        return Err(LogError::no_leader().into());
    }

    let answer = context.router.ask(Errand::Read(Request::probe()), Bytes::new());
    timeout(PROBE_TIME, answer).await.map_err(|_| LogError::no_leader().into())
}
