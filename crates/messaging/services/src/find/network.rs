//! How a question about services gets to another node.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_overlay::{Overlay, Purpose, RequestError};
use sinew_wire::PeerId;

/// The overlay, or the network of a simulation.
pub trait Network: Send + Sync + 'static {
    /// Sends one question, and waits up to `limit` for the answer.
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>>;
}

impl Network for Overlay {
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(self.request(node, Purpose::Discovery, question, limit))
    }
}
