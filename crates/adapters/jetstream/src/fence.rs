//! Keeps a connection's writes and requests behind its earlier plain publishes, which go through the node's intake.

use std::fmt;
use std::future::pending;
use std::pin::Pin;

#[derive(Default)]
pub(crate) enum Fence {
    /// No plain publish is under way.
    #[default]
    Open,
    /// Some may not have reached the intake yet.
    Closed,
    /// It opens when they have left the intake.
    Opening(Pin<Box<dyn Future<Output = ()> + Send + Sync>>),
}

impl Fence {
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Open)
    }

    /// Waits until it changes to open. Cancel safe.
    pub(crate) async fn opened(&mut self) {
        let Self::Opening(stored) = self else { return pending().await };
        stored.await;
        *self = Self::Open;
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence").field("is_open", &self.is_open()).finish()
    }
}
