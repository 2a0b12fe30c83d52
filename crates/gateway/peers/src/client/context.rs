use std::sync::Arc;
use std::time::Duration;

use sinew_observe::Metrics;
use sinew_pubsub::{PubSub, RunLimits};
use sinew_replica::serve::Streams;
use sinew_services::calls::Calls;
use sinew_services::find::Discovery;
use sinew_wire::Refusal;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::config::GatewayConfig;
use crate::client::directory::Directory;
use crate::client::monitor::Monitor;
use crate::client::table::{Client, ClientSlot, ClientTable};
use crate::client::tokens::TokenHolders;
use crate::clocks::Clocks;
use crate::mesh::Mesh;

/// How long a client waits at a full node that has found dead clients. Their pings have to time out first.
const DEAD_CLIENT_WAIT: Duration = Duration::from_millis(2_600);

/// How long it waits otherwise. A client that has just left needs a moment to free its slot.
const SLOT_WAIT: Duration = Duration::from_millis(100);

/// The parts of a node that serve its clients.
#[derive(Debug, Clone)]
pub struct Services {
    /// Messages.
    pub pubsub: PubSub,
    /// Service announcements and lookups.
    pub discovery: Discovery,
    /// Remote calls.
    pub calls: Calls,
    /// Durable streams. With `None`, their requests close the connection.
    pub streams: Option<Streams>,
    /// The other nodes of the realm. With `None`, links from nodes are refused.
    pub mesh: Option<Mesh>,
}

/// What accept loops and sessions share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: GatewayConfig,
    pub(crate) run_limits: RunLimits,
    pub(crate) pubsub: PubSub,
    pub(crate) discovery: Discovery,
    pub(crate) calls: Calls,
    pub(crate) streams: Option<Streams>,
    pub(crate) mesh: Option<Mesh>,
    pub(crate) metrics: Metrics,
    pub(crate) clients: Arc<ClientTable>,
    pub(crate) token_holders: TokenHolders,
    pub(crate) clocks: Clocks,
    pub(crate) monitor: Monitor,
    pub(crate) directory: Directory,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the drain starts: sessions deliver their queued messages and send a goodbye.
    pub(crate) draining: CancellationToken,
    /// Cancelled when the drain times out: sessions stop at once.
    pub(crate) abort: CancellationToken,
}

impl Context {
    pub(crate) async fn streams_opened(&self) {
        if let Some(streams) = &self.streams {
            streams.opened().await;
        }
    }

    pub(crate) fn new(config: GatewayConfig, services: Services, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            run_limits: RunLimits::for_message(config.message),
            pubsub: services.pubsub,
            discovery: services.discovery,
            calls: services.calls,
            streams: services.streams,
            mesh: services.mesh,
            clocks: Clocks::new(metrics.known_clocks.clone()),
            metrics,
            clients: ClientTable::new(config.max_clients),
            token_holders: TokenHolders::default(),
            monitor: Monitor::new(&config),
            directory: Directory::default(),
            tasks: TaskTracker::new(),
            draining: CancellationToken::new(),
            abort: CancellationToken::new(),
            config,
        })
    }

    /// Takes one of the `max_clients` slots. A full node first looks for clients that died unnoticed.
    pub(crate) async fn slot(&self, client: Arc<Client>) -> Option<ClientSlot> {
        if let Some(slot) = self.clients.take(&client) {
            return Some(slot);
        }
        let _waiting = self.clients.may_wait()?;
        let limit = if self.monitor.find_dead().await { DEAD_CLIENT_WAIT } else { SLOT_WAIT };
        self.clients.wait(&client, limit).await
    }

    /// Returns the refusal, after counting it if it names a limit.
    pub(crate) fn counted(&self, refusal: Refusal) -> Refusal {
        if let Refusal::Limit { limit, .. } = &refusal {
            self.metrics.limit_refused(*limit).inc();
        }
        refusal
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use sinew_core::Budget;
    use sinew_observe::Registry;
    use sinew_pubsub::PubSubConfig;
    use sinew_services::calls::CallsConfig;
    use sinew_services::find::DiscoveryConfig;
    use sinew_wire::PeerId;

    use super::*;

    /// A context for a node without a mesh.
    pub(crate) fn context() -> Arc<Context> {
        let (node, budget) = (PeerId::from_public_key([1; 32]), Arc::new(Budget::new(64 << 20)));
        let metrics = Metrics::new(&mut Registry::default());
        let pubsub = PubSub::start(PubSubConfig::default(), Arc::clone(&budget), metrics.clone());
        let (discovery, _changes) = Discovery::start(DiscoveryConfig::default(), node, None, None, metrics.clone());
        let calls = Calls::start(CallsConfig::default(), node, discovery.clone(), budget, metrics.clone());
        Context::new(
            GatewayConfig::new(node),
            Services { pubsub, discovery, calls, streams: None, mesh: None },
            metrics,
        )
    }
}
