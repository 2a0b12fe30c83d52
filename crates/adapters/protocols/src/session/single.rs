//! What HTTP needs of a session besides its messages.

use std::sync::Arc;

use sinew_admission::Admission;
use sinew_peers::ClientEntry;
use sinew_wire::{PeerId, Refusal};
use tokio_util::sync::CancellationToken;

use super::ClientSession;
use crate::context::Context;

impl ClientSession {
    pub(crate) fn shared_context(&self) -> Arc<Context> {
        Arc::clone(&self.context)
    }

    /// The id under which the client publishes.
    pub(crate) fn peer(&self) -> PeerId {
        self.runs.publisher.origin().peer
    }

    pub(crate) const fn admission(&self) -> &Admission {
        &self.presence.admission
    }

    /// Cancelled when an operator disconnects the client, or its token ends.
    pub(crate) fn dismissed(&self) -> CancellationToken {
        self.presence.entry.as_ref().map(ClientEntry::dismissed).unwrap_or_default()
    }

    /// Waits until a session without subscriptions must end, and returns why. Cancel safe.
    pub(crate) async fn closed(&mut self) -> Refusal {
        loop {
            if let Err(reason) = self.next(1).await {
                return reason;
            }
        }
    }
}
