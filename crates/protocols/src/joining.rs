//! Lets clients wait while a node that has just started looks for the others. Until then it would find neither the
//! subscribers of their messages nor their MQTT sessions.

use std::time::Duration;

use sinew_peers::Mesh;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// After this time the node serves with the nodes that it has found.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns a token that is cancelled once the node knows `expected` others, or has stopped waiting for them.
pub(crate) fn join(mesh: Option<Mesh>, expected: usize) -> CancellationToken {
    let joined = CancellationToken::new();
    let done = joined.clone().drop_guard();
    if let Some(mesh) = mesh.filter(|_| expected > 0) {
        tokio::spawn(timeout(JOIN_TIMEOUT, async move {
            let (_done, mut changes) = (done, mesh.members_changed());
            while mesh.peer_count() < expected && changes.changed().await.is_ok() {}
            mesh.settle(JOIN_TIMEOUT).await;
        }));
    }
    joined
}
