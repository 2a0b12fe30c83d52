use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sinew_core::Budget;
use sinew_link::{Address, Listener};
use sinew_observe::{
    Admin, AdminConfig, Allowance, Check, Health, Jam, Metrics, Queues, Readings, Registry, Scope, UsageMeter, Viewers,
    register_node_info, wall_clock_ms,
};
use sinew_peers::{AccessService, Gateway, PeerInfo, Services};
use sinew_protocols::ListenAddress;
use sinew_pubsub::PubSub;
use sinew_wire::PeerId;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

use crate::access::AccessSetup;
use crate::drain::{DrainBudget, Step};
use crate::handles::Handles;
use crate::health::{HealthMonitor, Tasks};
use crate::live::{Live, LiveProbe};
#[cfg(feature = "otlp")]
use crate::otlp::Otlp;
use crate::protocols::ProtocolListeners;
use crate::realm::Realm;
use crate::retained::RetainedValues;
use crate::storage::Storage;
use crate::{Config, Settings, StartError, compose, format_size, memory, processors, store, views};

/// Time reserved at the end of a drain for goodbyes to other nodes.
const GOODBYES: Duration = Duration::from_secs(1);

/// Time allowed for exporting the last spans, even after the drain timeout.
#[cfg(feature = "otlp")]
const LAST_SPANS: Duration = Duration::from_millis(500);

/// A running node.
///
/// Stop it with [`Node::shutdown`]. Dropping it disconnects its clients without draining.
#[derive(Debug)]
pub struct Node {
    peer: PeerId,
    handles: Arc<Handles>,
    protocol_addresses: Vec<ListenAddress>,
    drain_timeout: Duration,
    serving: Check,
    admin: Option<Admin>,
    tasks: Tasks,
    live: Live,
    retained: RetainedValues,
    #[cfg(feature = "otlp")]
    traces: Option<Otlp>,
    _access: AccessService,
    _log: DropGuard,
    _monitor: HealthMonitor,
    _storage: Storage,
}

/// How a drain ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drained {
    /// Clients disconnected at the drain timeout with messages still queued.
    pub cut: usize,
}

impl Node {
    /// Starts the components in this order: identity, metrics, memory budget, listeners, pub/sub, realm (overlay,
    /// discovery, calls, mesh), gateway, admin server. On return, clients can connect and peer discovery is running.
    ///
    /// Cancelling the future stops everything it has started.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::starting(config.into()).await
    }

    /// Like [`Node::start`], with the keys that [`Config`] has no field for.
    pub async fn start_with(settings: Settings) -> Result<Self, StartError> {
        Self::starting(settings).await
    }

    /// Boxed so that this very large future is compiled here, and not again in every crate that awaits it.
    fn starting(config: Settings) -> Pin<Box<dyn Future<Output = Result<Self, StartError>> + Send>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(config: Settings) -> Result<Self, StartError> {
        config.validate()?;
        log_memory(&config);
        let (storage, (access, config)) = open_storage(config).await?;
        let peer = storage.identity.peer_id();

        let mut registry = Registry::default();
        let name = config.node_name();
        register_node_info(&mut registry, &name, peer, &config.realm);
        let metrics = Metrics::new(&mut registry);
        metrics.open.set(i64::from(config.open));
        let health = Health::new();
        health.export(&mut registry);
        health.state_fact("open", config.open);
        let serving = health.check("serving", Scope::Ready);

        let budget = Arc::new(Budget::new(compose::bytes(config.limits.queue_memory)));
        let admin_listener = bind_admin(config.admin).await?;
        let listeners = Listener::bind_all(&config.listeners(), &storage.identity, &compose::link(&config)).await?;
        let addresses: Vec<Address> = listeners.iter().map(Listener::address).collect();
        let protocols = ProtocolListeners::bind(&config).await?;

        let forward = compose::forward(&config);
        let pubsub = PubSub::start_with(compose::pubsub(&config), forward, Arc::clone(&budget), metrics.clone());
        pubsub.set_node(peer);
        let mut retained = RetainedValues::load(&config, &pubsub).await?;
        let realm =
            Realm::start(&config, &storage.identity, &addresses, &pubsub, &access.control, (&budget, &metrics)).await?;
        let log = store::log(&config, peer, &realm);
        let streams = store::streams(&log, &pubsub, &budget, &realm);
        let services = Services {
            pubsub: pubsub.clone(),
            discovery: realm.discovery.clone(),
            calls: realm.calls.clone(),
            streams: Some(streams.clone()),
            mesh: realm.others.as_ref().map(|others| others.mesh.clone()),
        };
        let admin_address = admin_listener.as_ref().map(|(address, _)| *address);
        let gateway =
            Gateway::new(compose::gateway(&config, peer, admin_address, &access.control), services, metrics.clone());
        let queues = Queues::new(&mut registry);
        let mut tasks = Tasks::default();
        tasks.add(&health, "delivery workers", pubsub.pulses().to_vec());
        tasks.add_realm(&health, &realm);
        let readings = Readings::new(&mut registry);
        retained.start(&config, realm.others.as_ref().map(|others| &others.mesh), &readings);
        let usage = UsageMeter::start(Allowance { processors: processors::available(), memory: memory::available() });
        usage.export(&mut registry);
        let access = access.start(&config, &storage.identity, &gateway, (&health, &readings)).await;
        let log_guard = store::start(&log, &streams, &realm, &health, &readings);
        for listener in listeners {
            tasks.serve(&health, &gateway, listener);
        }
        let handles = Arc::new(Handles {
            node: peer,
            name,
            realm_name: config.realm.clone(),
            region: config.mesh.region.clone(),
            open: config.open,
            addresses,
            epoch: wall_clock_ms(),
            started: Instant::now(),
            metrics,
            usage,
            health: health.clone(),
            queues,
            pubsub,
            log,
            access: access.status(),
            gateway,
            realm,
            budget,
            viewers: Viewers::default(),
        });
        crate::metrics::register(&handles, &readings, config.mesh.pool_max as u64);
        let protocol_addresses = protocols.serve(&handles, &readings, &mut tasks);
        let live = Live::start(&handles, &readings, &mut tasks);
        #[cfg(feature = "otlp")]
        let traces =
            config.trace.otlp.as_ref().map(|url| Otlp::start(url, &handles, &readings, &mut tasks)).transpose()?;
        let monitor = HealthMonitor::start(&handles, &readings, tasks.ending(), config.data_dir.clone()).await;
        let admin = match admin_listener {
            Some((address, listener)) => {
                let admin = AdminConfig { token: storage.admin_token.clone(), ..AdminConfig::default() };
                let serve = Admin::serve(listener, registry, health, views::views(&handles), admin);
                Some(serve.map_err(|source| StartError::Admin { address, source })?)
            }
            None => None,
        };
        access.catch_up().await;
        handles.log.started(store::START_WAIT).await;
        serving.pass();
        info!(name = handles.name, node = %peer, realm = config.realm, open = config.open, "serving");
        Ok(Self {
            peer,
            handles,
            protocol_addresses,
            drain_timeout: config.drain_timeout,
            serving,
            admin,
            tasks,
            live,
            retained,
            #[cfg(feature = "otlp")]
            traces,
            _access: access,
            _log: log_guard,
            _monitor: monitor,
            _storage: storage,
        })
    }

    /// The node's identity.
    pub const fn peer_id(&self) -> PeerId {
        self.peer
    }

    /// The node's name: [`Settings::name`], or else the host name.
    pub fn name(&self) -> &str {
        &self.handles.name
    }

    /// The realm that the node serves: that of its invite, or else [`Config::realm`].
    pub fn realm_name(&self) -> &str {
        &self.handles.realm_name
    }

    /// `none` unless the node has joined a realm with an access list, `waiting` until it has that list, and then `open`
    /// or `enforced`.
    pub fn access_state(&self) -> &'static str {
        self.handles.access.mode()
    }

    /// Where clients connect, with the real ports.
    pub fn client_addresses(&self) -> &[Address] {
        &self.handles.addresses
    }

    /// Where NATS, MQTT and HTTP clients connect, with the real ports.
    pub fn protocol_addresses(&self) -> &[ListenAddress] {
        &self.protocol_addresses
    }

    /// The mesh multiaddresses, with the node's id and the bound ports. Empty for a standalone node.
    pub fn mesh_addresses(&self) -> Vec<String> {
        self.handles.realm.others.as_ref().map(|others| others.overlay.listen_addresses()).unwrap_or_default()
    }

    /// The other nodes of the realm that are up.
    pub fn peers(&self) -> Vec<PeerInfo> {
        self.handles.realm.others.as_ref().map(|others| others.mesh.peers()).unwrap_or_default()
    }

    /// Where the admin server listens, with the real port; `None` when there is none.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(Admin::address)
    }

    /// Clients connected now.
    pub fn client_count(&self) -> usize {
        self.handles.gateway.client_count()
    }

    /// Returns a liveness probe like `/livez`, for a watchdog. It passes during and after a drain, which is no reason
    /// for a restart.
    pub fn liveness(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let (health, tasks) = (self.handles.health.clone(), self.tasks.ending());
        move || tasks.load(Ordering::Relaxed) || health.report(Scope::Live).ok
    }

    /// For measurements of the live view only.
    #[doc(hidden)]
    pub fn live_probe(&self) -> LiveProbe {
        self.live.probe()
    }

    /// For tests of the health checks only: the tasks that can be stopped by [`Node::jam`].
    #[doc(hidden)]
    pub fn tasks(&self) -> Vec<String> {
        self.tasks.names()
    }

    /// For health check tests only: stalls the tasks of this name until the returned guards are dropped. Returns no
    /// guards for an unknown name.
    #[doc(hidden)]
    pub fn jam(&self, task: &str) -> Vec<Jam> {
        self.tasks.jam(task)
    }

    /// Waits for a drain request to the admin server, such as from `sinew drain`. The caller usually responds with
    /// [`Node::shutdown`]. Requests are refused while this is not being awaited. Never returns for a node without an
    /// admin server. Cancel safe.
    pub async fn drain_requested(&self) {
        match &self.admin {
            Some(admin) => admin.drain_requested().await,
            None => std::future::pending().await,
        }
    }

    /// Fails the readiness check, finishes open calls while refusing new ones, stops accepting connections, delivers
    /// queued messages, says goodbye to clients and leaves the realm. Connections still open after
    /// [`Config::drain_timeout`] are closed. Health and metrics remain available.
    ///
    /// Cancel safe: the drain continues, but remaining connections are not closed at the timeout.
    pub async fn drain(&self) -> Drained {
        let budget = DrainBudget::new(self.drain_timeout, Instant::now());
        let left = |step| budget.left(step, Instant::now());
        self.serving.fail("draining");
        self.tasks.end();
        self.live.leave().await;
        info!(name = self.handles.name, clients = self.client_count(), "draining");
        self.handles.log.hand_over(left(Step::Calls).min(store::DRAIN_STEP)).await;
        self.handles.realm.finish_calls(left(Step::Calls)).await;
        let cut = self.handles.gateway.drain(left(Step::Clients)).await;
        let _late = timeout(store::DRAIN_STEP, self.handles.log.stop()).await;
        // Links close after the clients, whose last messages may still be on their way to other nodes.
        let links = left(Step::Links);
        if timeout(links.max(GOODBYES), self.handles.realm.leave(links.saturating_sub(GOODBYES))).await.is_err() {
            warn!("the drain timed out with messages still queued for other nodes");
        }
        self.retained.save().await;
        // Traces go last, to include the deliveries made during the drain.
        #[cfg(feature = "otlp")]
        if let Some(traces) = &self.traces {
            let _late = timeout(left(Step::Links).max(LAST_SPANS), traces.finish()).await;
        }
        if cut > 0 {
            warn!(cut, "the drain timed out with messages still queued for clients");
        }
        Drained { cut }
    }

    /// Runs [`Node::drain`], then stops the admin server and all remaining tasks.
    pub async fn shutdown(mut self) -> Drained {
        let drained = self.drain().await;
        if let Some(admin) = self.admin.take() {
            admin.shutdown().await;
        }
        info!(name = self.handles.name, "stopped");
        drained
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // After a shutdown there is nothing left to drain, and without a runtime nothing runs.
        if let Ok(runtime) = Handle::try_current() {
            let (gateway, realm) = (self.handles.gateway.clone(), self.handles.realm.clone());
            runtime.spawn(async move {
                gateway.drain(Duration::ZERO).await;
                realm.leave(Duration::ZERO).await;
            });
        }
    }
}

/// Logs that defaults were scaled down, since the node then drops messages sooner.
fn log_memory(config: &Config) {
    if let Some(available) = memory::scarce() {
        let queue_memory = format_size(config.limits.queue_memory);
        info!(memory_mib = available >> 20, queue_memory, "the defaults of queues and caches are sized for the memory");
    }
}

async fn open_storage(config: Settings) -> Result<(Storage, (AccessSetup, Settings)), StartError> {
    let open = move || {
        let storage = Storage::open(&config)?;
        AccessSetup::read(&config, &storage.identity).map(|access| (storage, access))
    };
    match tokio::task::spawn_blocking(open).await {
        Ok(opened) => opened,
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}

async fn bind_admin(admin: Option<SocketAddr>) -> Result<Option<(SocketAddr, TcpListener)>, StartError> {
    let Some(address) = admin else { return Ok(None) };
    let failed = |source| StartError::Admin { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    Ok(Some((listener.local_addr().map_err(failed)?, listener)))
}
