use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sinew_core::Budget;
use sinew_link::{Address, BindError, Listener};
use sinew_observe::{
    Admin, AdminConfig, Allowance, Check, Health, Jam, Metrics, Queues, Readings, Registry, Scope, UsageMeter, Viewers,
    register_node_info, wall_clock_ms,
};
use sinew_overlay::{Overlay, OverlayError};
use sinew_peers::PeerInfo;
use sinew_peers::{Gateway, Services};
use sinew_pubsub::PubSub;
use sinew_services::find::Discovery;
use sinew_wire::PeerId;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::health::{Tasks, Watch};
use crate::live::{self, Live, LiveProbe};
#[cfg(feature = "otlp")]
use crate::otlp::{About, Otlp};
use crate::patience::{Patience, Step};
use crate::realm::Realm;
use crate::storage::{Storage, StorageError};
use crate::views::{self, Sources};
use crate::{Config, Invalid, compose, format_size, memory, processors};

/// Time reserved at the end of a drain for goodbyes to other nodes.
const GOODBYES: Duration = Duration::from_secs(1);

/// Time allowed for exporting the last spans, even after the drain timeout.
#[cfg(feature = "otlp")]
const LAST_SPANS: Duration = Duration::from_millis(500);

/// Why a node did not start. A failed start leaves no task running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] Invalid),
    /// The data directory or the identity can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A client listener can't be opened.
    #[error("can't listen for clients: {0}")]
    Listen(BindError),
    /// A mesh listener can't be opened.
    #[error("can't listen for other nodes: {0}")]
    Mesh(OverlayError),
    /// The trace exporter can't be created.
    #[error("can't export traces to {url}: {problem}")]
    Trace {
        /// The collector's URL.
        url: String,
        /// Why.
        problem: String,
    },
    /// The admin server can't be opened.
    #[error("can't listen on {address} for the admin server: {}", why(.source))]
    Admin {
        /// The configured address.
        address: SocketAddr,
        /// Why.
        r#source: io::Error,
    },
}

impl From<BindError> for StartError {
    fn from(error: BindError) -> Self {
        Self::Listen(error)
    }
}

impl From<OverlayError> for StartError {
    fn from(error: OverlayError) -> Self {
        Self::Mesh(error)
    }
}

/// A running node.
///
/// Stop it with [`Node::shutdown`]. Dropping it disconnects its clients without draining.
#[derive(Debug)]
pub struct Node {
    peer: PeerId,
    name: String,
    addresses: Vec<Address>,
    drain_timeout: Duration,
    gateway: Gateway,
    realm: Realm,
    health: Health,
    serving: Check,
    admin: Option<Admin>,
    tasks: Tasks,
    live: Live,
    #[cfg(feature = "otlp")]
    traces: Option<Otlp>,
    _watch: Watch,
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
        Self::starting(config).await
    }

    /// Boxed so that this very large future is compiled here, and not again in every crate that awaits it.
    fn starting(config: Config) -> Pin<Box<dyn Future<Output = Result<Self, StartError>> + Send>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(config: Config) -> Result<Self, StartError> {
        config.validate()?;
        tell_memory(&config);
        let storage = open_storage(config.clone()).await?;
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
        let listeners = bind_clients(&config, &storage).await?;
        let addresses: Vec<Address> = listeners.iter().map(Listener::address).collect();

        let forward = compose::forward(&config);
        let pubsub = PubSub::start_with(compose::pubsub(&config), forward, Arc::clone(&budget), metrics.clone());
        let realm = Realm::start(&config, &storage.identity, &addresses, &pubsub, (&budget, &metrics)).await?;
        let services = Services {
            pubsub: pubsub.clone(),
            discovery: realm.discovery.clone(),
            calls: realm.calls.clone(),
            mesh: realm.others.as_ref().map(|others| others.mesh.clone()),
        };
        let admin_address = admin_listener.as_ref().map(|(address, _)| *address);
        let gateway = Gateway::new(compose::gateway(&config, peer, admin_address), services, metrics.clone());
        let queues = Queues::new(&mut registry);
        show(&queues, &pubsub, &budget);
        let mut tasks = Tasks::default();
        tasks.add(&health, "delivery workers", pubsub.pulses().to_vec());
        tasks.add_realm(&health, &realm);
        let readings = Readings::new(&mut registry);
        let usage = UsageMeter::start(Allowance { processors: processors::available(), memory: memory::available() });
        usage.export(&mut registry);
        export(&readings, &realm.discovery);
        realm.calls.export(&readings);
        if let Some(others) = &realm.others {
            show_overlay(&queues, &others.overlay);
            others.mesh.export(&readings);
            let mesh = others.mesh.clone();
            let help = "Other nodes for which there is work and to which no link comes up";
            readings.gauge("peers_blocked", help, move || mesh.blocked().len() as u64);
            let max = config.mesh.pool_max as u64;
            readings.gauge("pool_max", "Links to other nodes there may be at once", move || max);
        }
        for listener in listeners {
            tasks.serve(&health, &gateway, listener);
        }
        let viewers = Viewers::default();
        let facts = live::Facts {
            node: peer,
            name: name.clone(),
            realm_name: config.realm.clone(),
            region: config.mesh.region.clone(),
            epoch: wall_clock_ms(),
            started: Instant::now(),
            metrics: metrics.clone(),
            usage,
            health: health.clone(),
            queues: queues.clone(),
            pubsub: pubsub.clone(),
            gateway: gateway.clone(),
            realm: realm.clone(),
            intake: live::Intake::default(),
        };
        live::export(&facts, &viewers, &queues, &readings);
        let live = Live::start(facts, &viewers, &health, &mut tasks);
        #[cfg(feature = "otlp")]
        let traces = export_traces(&config, peer, &metrics, (&health, &mut tasks), (&queues, &readings))?;
        let others = realm.others.as_ref().map(|others| (others, &metrics));
        let watch = Watch::start(&health, (&queues, &readings), others, tasks.ending(), config.data_dir.clone()).await;

        let sources = Sources {
            node: peer,
            realm: config.realm.clone(),
            name: name.clone(),
            open: config.open,
            addresses: addresses.clone(),
            started: Instant::now(),
            budget,
            metrics,
            pubsub,
            gateway: gateway.clone(),
            plane: realm.clone(),
            viewers,
        };
        let admin = match admin_listener {
            Some((address, listener)) => {
                let admin = AdminConfig { token: storage.admin_token.clone(), ..AdminConfig::default() };
                let serve = Admin::serve(listener, registry, health.clone(), views::views(sources), admin);
                Some(serve.map_err(|source| StartError::Admin { address, source })?)
            }
            None => None,
        };
        serving.pass();
        info!(name, node = %peer, realm = config.realm, open = config.open, "serving");
        let drain_timeout = config.drain_timeout;
        Ok(Self {
            peer,
            name,
            addresses,
            drain_timeout,
            gateway,
            realm,
            health,
            serving,
            admin,
            tasks,
            live,
            #[cfg(feature = "otlp")]
            traces,
            _watch: watch,
            _storage: storage,
        })
    }

    /// The node's identity.
    pub const fn peer_id(&self) -> PeerId {
        self.peer
    }

    /// The node's name: [`Config::name`], or else the host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where clients connect, with the real ports.
    pub fn client_addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// The mesh multiaddresses, with the node's id and the bound ports. Empty for a standalone node.
    pub fn mesh_addresses(&self) -> Vec<String> {
        self.realm.others.as_ref().map(|others| others.overlay.listen_addresses()).unwrap_or_default()
    }

    /// The other nodes of the realm that are up.
    pub fn peers(&self) -> Vec<PeerInfo> {
        self.realm.others.as_ref().map(|others| others.mesh.peers()).unwrap_or_default()
    }

    /// Where the admin server listens, with the real port; `None` when there is none.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(Admin::address)
    }

    /// Clients connected now.
    pub fn client_count(&self) -> usize {
        self.gateway.client_count()
    }

    /// Returns a liveness probe like `/livez`, for a watchdog. It passes during and after a drain, which is no reason
    /// for a restart.
    pub fn liveness(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let (health, tasks) = (self.health.clone(), self.tasks.ending());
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
        let patience = Patience::new(self.drain_timeout, Instant::now());
        let left = |step| patience.left(step, Instant::now());
        self.serving.fail("draining");
        self.tasks.end();
        self.live.leave().await;
        info!(name = self.name, clients = self.client_count(), "draining");
        self.realm.finish_calls(left(Step::Calls)).await;
        let cut = self.gateway.drain(left(Step::Clients)).await;
        // Links close after the clients, whose last messages may still be on their way to other nodes.
        let links = left(Step::Links);
        if timeout(links.max(GOODBYES), self.realm.leave(links.saturating_sub(GOODBYES))).await.is_err() {
            warn!("some nodes had not taken everything in time");
        }
        // Traces go last, to include the deliveries made during the drain.
        #[cfg(feature = "otlp")]
        if let Some(traces) = &self.traces {
            let _late = timeout(left(Step::Links).max(LAST_SPANS), traces.finish()).await;
        }
        if cut > 0 {
            warn!(cut, "some clients had not taken everything in time");
        }
        Drained { cut }
    }

    /// Runs [`Node::drain`], then stops the admin server and all remaining tasks.
    pub async fn shutdown(mut self) -> Drained {
        let drained = self.drain().await;
        if let Some(admin) = self.admin.take() {
            admin.shutdown().await;
        }
        info!(name = self.name, "stopped");
        drained
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // After a shutdown there is nothing left to drain, and without a runtime nothing runs.
        if let Ok(runtime) = Handle::try_current() {
            let (gateway, realm) = (self.gateway.clone(), self.realm.clone());
            runtime.spawn(async move {
                gateway.drain(Duration::ZERO).await;
                realm.leave(Duration::ZERO).await;
            });
        }
    }
}

/// Explains the common bind errors.
fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "it is in use by another process".to_owned(),
        io::ErrorKind::AddrNotAvailable => "it is not an address of this host".to_owned(),
        _ => error.to_string(),
    }
}

/// Logs that defaults were scaled down, since the node then drops messages sooner.
fn tell_memory(config: &Config) {
    if let Some(available) = memory::scarce() {
        let queue_memory = format_size(config.limits.queue_memory);
        info!(memory_mib = available >> 20, queue_memory, "the defaults of queues and caches are sized for the memory");
    }
}

async fn open_storage(config: Config) -> Result<Storage, StorageError> {
    match tokio::task::spawn_blocking(move || Storage::open(&config)).await {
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

async fn bind_clients(config: &Config, storage: &Storage) -> Result<Vec<Listener>, BindError> {
    Listener::bind_all(&config.listeners(), &storage.identity, &compose::link(config)).await
}

#[cfg(feature = "otlp")]
fn export_traces(
    config: &Config,
    node: PeerId,
    metrics: &Metrics,
    checked: (&Health, &mut Tasks),
    shown: (&Queues, &Readings),
) -> Result<Option<Otlp>, StartError> {
    let Some(url) = &config.trace.otlp else { return Ok(None) };
    let about = About { node, realm: config.realm.clone(), region: config.mesh.region.clone() };
    let started = Otlp::start(url, &about, &metrics.spans, checked, shown);
    started.map(Some).map_err(|error| StartError::Trace { url: url.clone(), problem: error.to_string() })
}

/// Registers the metrics of the pub/sub queues.
fn show(queues: &Queues, pubsub: &PubSub, budget: &Arc<Budget>) {
    let used = Arc::clone(budget);
    queues.add("memory_bytes", budget.limit() as u64, move || used.used() as u64);
    let backlog = pubsub.clone();
    queues.add("delivery_jobs", pubsub.delivery_backlog().1 as u64, move || backlog.delivery_backlog().0 as u64);
}

/// Registers the metrics of service discovery.
fn export(readings: &Readings, discovery: &Discovery) {
    let of = |discovery: &Discovery| discovery.clone();
    let (leases, expired, now, counted) = (of(discovery), of(discovery), of(discovery), of(discovery));
    readings.gauge("registry_services", "Services announced on this node", move || leases.stats().leases as u64);
    readings.counter("registry_expired", "Leases that nobody renewed", move || expired.stats().expired);
    readings.gauges("discovery_now", "What discovery holds", move || now.stats().gauges().to_vec());
    readings.counters("discovery", "What discovery counts", move || counted.stats().counters().to_vec());
}

/// Registers the metrics of the overlay's queues.
fn show_overlay(queues: &Queues, overlay: &Overlay) {
    let status = overlay.status();
    let (commands, messages) = (overlay.clone(), overlay.clone());
    queues.add("overlay_commands", status.commands_capacity as u64, move || commands.status().commands_queued as u64);
    queues.add("overlay_message_bytes", status.messages_capacity_bytes as u64, move || {
        messages.status().messages_queued_bytes as u64
    });
}
