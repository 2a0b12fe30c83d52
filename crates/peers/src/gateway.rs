use std::sync::Arc;
use std::time::Duration;

use sinew_link::Listener;
use sinew_observe::{Metrics, Pulse};

use crate::accept;
use crate::client::config::GatewayConfig;
use crate::client::context::{Context, Services};
use crate::client::table::ClientInfo;

/// Accepts links, serves clients and drains them. Clones share one gateway.
#[derive(Debug, Clone)]
pub struct Gateway(Arc<Context>);

impl Gateway {
    /// Creates a gateway without listeners. Add them with [`Gateway::serve`].
    pub fn new(config: GatewayConfig, services: Services, metrics: Metrics) -> Self {
        Self(Context::new(config, services, metrics))
    }

    /// Accepts peers on a listener until the gateway drains. Needs a tokio runtime.
    ///
    /// Returns the accept task and its heartbeat, for health checks. The task ends before a drain only if it panics.
    pub fn serve(&self, listener: Listener) -> (tokio::task::JoinHandle<()>, Pulse) {
        let pulse = Pulse::new();
        (self.0.tasks.spawn(accept::accept(listener, Arc::clone(&self.0), pulse.beats())), pulse)
    }

    /// Clients connected now.
    pub fn client_count(&self) -> usize {
        self.0.clients.count()
    }

    /// The connected clients, by session number.
    pub fn clients(&self) -> Vec<ClientInfo> {
        self.0.clients.list()
    }

    /// Stops accepting, and lets every session deliver its queued messages and send a goodbye. Returns how many
    /// sessions were cut off after `limit`.
    ///
    /// If the future is dropped, the sessions keep draining and none is cut off.
    pub async fn drain(&self, limit: Duration) -> usize {
        self.0.draining.cancel();
        self.0.monitor.wake_all();
        self.0.tasks.close();
        if tokio::time::timeout(limit, self.0.tasks.wait()).await.is_ok() {
            return 0;
        }
        let cut = self.client_count();
        self.0.abort.cancel();
        self.0.monitor.wake_all();
        self.0.tasks.wait().await;
        cut
    }
}
