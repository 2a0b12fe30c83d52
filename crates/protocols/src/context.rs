use sinew_observe::{Counter, Metrics};
use sinew_peers::{Gateway, GatewayConfig};
use sinew_pubsub::PubSub;
use sinew_services::calls::Calls;
use sinew_services::find::Discovery;
use sinew_wire::{Limit, Refusal};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Sessions that may ask the mesh to settle at once, so that a wave of reconnects does not flood it.
const MAX_SETTLES: usize = 32;

/// What the listeners and sessions of a node share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) gateway: Gateway,
    pub(crate) limits: GatewayConfig,
    pub(crate) pubsub: PubSub,
    pub(crate) calls: Calls,
    pub(crate) discovery: Discovery,
    pub(crate) metrics: Metrics,
    pub(crate) refused_messages: Counter,
    pub(crate) settles: Semaphore,
    /// A drain waits for these tasks.
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the drain starts.
    pub(crate) draining: CancellationToken,
    /// Cancelled when the drain times out.
    pub(crate) abort: CancellationToken,
}

impl Context {
    pub(crate) fn new(gateway: &Gateway) -> Self {
        let services = gateway.services();
        Self {
            gateway: gateway.clone(),
            limits: gateway.config().clone(),
            pubsub: services.pubsub,
            calls: services.calls,
            discovery: services.discovery,
            refused_messages: Counter::default(),
            metrics: gateway.metrics().clone(),
            settles: Semaphore::new(MAX_SETTLES),
            tasks: gateway.tasks(),
            draining: gateway.draining(),
            abort: gateway.abort(),
        }
    }

    /// Counts that a limit was reached, and returns the refusal.
    pub(crate) fn over_limit(&self, limit: Limit, allowed: usize) -> Refusal {
        self.metrics.limit_refused(limit).inc();
        Refusal::Limit { limit, allowed: allowed as u64 }
    }

    /// Runs a step of a handshake, until the handshake timeout or a drain.
    pub(crate) async fn handshake_step<T>(&self, step: impl Future<Output = T>) -> Result<T, Refusal> {
        let limit = self.limits.handshake_timeout;
        match self.draining.run_until_cancelled(tokio::time::timeout(limit, step)).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(_)) => Err(self.over_limit(Limit::HandshakeTime, limit.as_millis() as usize)),
            None => Err(Refusal::Draining),
        }
    }
}
