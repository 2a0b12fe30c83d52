//! How a question about services gets to another node.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_overlay::{Overlay, Purpose, RequestError};
use sinew_wire::PeerId;

/// The links between nodes, the overlay, or the network of a simulation.
pub trait Network: Send + Sync + 'static {
    /// Sends one question, and waits up to `limit` for the answer.
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>>;

    /// Whether the node gives its entry a new version at every change of a service, as a member does.
    fn gossips_changes(&self, _node: &PeerId) -> bool {
        false
    }

    /// Whether the node is suspected of having failed.
    fn is_suspect(&self, _node: &PeerId) -> bool {
        false
    }
}

impl Network for Overlay {
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(self.request(node, Purpose::Discovery, question, limit))
    }
}
