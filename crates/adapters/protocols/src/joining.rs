//! Lets clients wait while a node that has just started looks for the others. Until then it would find neither the
//! subscribers and streams of their messages nor their MQTT sessions.

use std::time::Duration;

use futures::future::OptionFuture;
use sinew_join::JOIN_TIMEOUT;
use sinew_peers::{Gateway, Mesh, Services};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Nodes that start together then need this long to elect the leader of their log.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// Waits until a client can be served. `joined` is the token of [`join`].
pub(crate) async fn wait(gateway: &Gateway, joined: &CancellationToken) {
    let mesh = gateway.services().mesh;
    let known = OptionFuture::from(mesh.as_ref().map(Mesh::make_known));
    tokio::join!(known, joined.cancelled());
}

/// Returns a token that is cancelled once the node has joined, or has stopped waiting for that. A node that
/// `expected` others also waits for their election.
pub(crate) fn join(gateway: &Gateway, expected: usize) -> CancellationToken {
    let Services { mesh, streams, .. } = gateway.services();
    let joined = CancellationToken::new();
    let done = joined.clone().drop_guard();
    let Some(mesh) = mesh else { return joined };

    // The streams never open if the start of the node is cancelled.
    tokio::spawn(gateway.abort().run_until_cancelled_owned(async move {
        let _done = done;
        let meet = async {
            mesh.joined(JOIN_TIMEOUT).await;
            mesh.settle_join(JOIN_TIMEOUT).await;
        };
        let _alone = timeout(JOIN_TIMEOUT, meet).await;
        mesh.catch_up().await;

        if let Some(streams) = streams {
            streams.opened().await;
            if expected == 0 || mesh.peer_count() == 0 {
                return;
            }
            let elect = async {
                streams.leader_found().await;
                mesh.settle_join(ELECTION_TIMEOUT).await;
            };
            let _no_majority = timeout(ELECTION_TIMEOUT, elect).await;
        }
    }));
    joined
}
