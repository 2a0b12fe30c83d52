//! Finds out whether a client has gone on at another node while this one has stalled with its writes.
//!
//! That node does not publish what this one has stored. If this one did so now, the old messages would follow newer ones.
//! So the live subscribers get a loss instead, or a gap notice if the leader has changed. They still get an old message
//! late if this node had already queued it for other nodes, or if the store does not answer for 3 s.

use std::time::Duration;

use bytes::Bytes;
use sinew_stream::ClientId;
use sinew_wire::codec;
use sinew_wire::stream::Response;

use super::caller::Caller;
use super::client::StoreClient;
use super::errand::{Errand, accepted};

/// A write that took this long is late. The SDK waits over a second before it leaves a silent node.
pub(super) const LATE: Duration = Duration::from_millis(500);

/// A node that has stalled may have to find the leader first.
const PATIENCE: Duration = Duration::from_secs(3);

/// Whether the client has stored its latest message through another session. False if the log does not tell.
pub(super) async fn has_moved_on(caller: Caller, client: ClientId, session: u64) -> bool {
    let store = StoreClient::new(caller, PATIENCE);
    let ask = || async {
        let answer = store.caller().context.router.ask(Errand::LastSession(client), Bytes::new()).await;
        Ok((accepted(answer.response)?, answer.entries))
    };

    let Ok((Response::Done, entries)) = store.repeat(Duration::ZERO, ask).await else { return false };
    matches!(codec::decode::<Option<u64>>(&entries), Ok(Some(last)) if last != session)
}
