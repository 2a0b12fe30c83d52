pub(crate) mod closing;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sinew_client::{Client, ConnectError};
use sinew_link::{Address, ListenAddress, Listener};
use sinew_observe::{Admin, AdminConfig, Check, Jam, Scope};
use sinew_peers::{AccessService, PeerInfo};
use sinew_wire::PeerId;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::info;

use crate::access::AccessSetup;
use crate::admin_guard::{AdminGuard, PassRemover};
use crate::admin_socket::AdminSocket;
use crate::components::{Components, Monitoring};
use crate::data_dir::{Storage, StorageError, check_identity};
use crate::fixed_ports::fixed_udp_ports;
use crate::former_realms::Owner;
use crate::handles::Handles;
use crate::health::{HealthMonitor, Tasks};
use crate::lifetime::Lifetime;
use crate::live::{Live, LiveProbe};
use crate::optimisation::warn_if_unoptimised;
#[cfg(feature = "otlp")]
use crate::otlp::Otlp;
use crate::protocols::ProtocolServer;
use crate::retained::RetainedValues;
use crate::unsent::Unsent;
use crate::uplinks::Leaves;
use crate::{Settings, StartError, component_config, format_size, former_realms, former_store, memory, snapshots};

/// A running node.
///
/// Stop it with [`Node::close`] or [`Node::shutdown`]. Dropping it, on any thread, disconnects its clients without
/// draining, and ends its tasks.
#[derive(Debug)]
pub struct Node {
    /// Tells the clients of [`Node::client`] that they need not reconnect.
    ended: CancellationToken,
    _ends_clients: DropGuard,
    _lifetime: Lifetime,
    peer: PeerId,
    handles: Arc<Handles>,
    protocol_server: ProtocolServer,
    leaves: Arc<Leaves>,
    drain_timeout: Duration,
    fixed_udp_ports: Vec<SocketAddr>,
    serving: Check,
    admin: Option<Admin>,
    admin_socket: Option<AdminSocket>,
    tasks: Tasks,
    live: Live,
    retained: RetainedValues,
    #[cfg(feature = "otlp")]
    traces: Option<Otlp>,
    _access: AccessService,
    _log: DropGuard,
    _monitor: HealthMonitor,
    _pass: Option<PassRemover>,
    _storage: Storage,
}

impl Node {
    /// Starts the components in this order: identity, metrics, memory budget, listeners, pub/sub, realm (overlay,
    /// discovery, calls, mesh), gateway, admin server. On return, clients can connect and peer discovery is running.
    ///
    /// Cancelling the future stops everything it has started.
    pub async fn start_with(settings: Settings) -> Result<Self, StartError> {
        Self::starting(settings).await
    }

    /// Boxed so that this very large future is compiled here, and not again in every crate that awaits it.
    fn starting(config: Settings) -> Pin<Box<dyn Future<Output = Result<Self, StartError>> + Send>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(config: Settings) -> Result<Self, StartError> {
        let config = config.with_meeting_defaults();
        config.validate()?;
        warn_if_unoptimised();
        log_memory(&config);
        if let Some(dir) = config.data_dir_without_socket() {
            info!(data_dir = %dir.display(), "the path is too long for a Unix socket, so the node has only its ports");
        }
        let (storage, (access, config)) = open_storage(config).await?;
        let peer = storage.identity.peer_id();
        let mut monitoring = Monitoring::new(&config, peer);
        let mut lifetime = Lifetime::new(&monitoring.health);
        let serving = monitoring.health.check("serving", Scope::Ready);
        let admin_listener = bind_admin(config.admin).await?;
        let admin_address = admin_listener.as_ref().map(|(address, _)| *address);
        let pass = match admin_address {
            Some(address) => Some(guard_admin(address, &config, &storage, &access).await),
            None => None,
        };
        let Components { handles, protocol_server, leaves, routes, retained, access, log_guard } =
            Components::start(&config, &storage.identity, access, admin_address, &mut monitoring, &mut lifetime)
                .await?;

        if let Some(listener) = bind_for_backups(&config, &storage).await {
            lifetime.upkeep.add_listener(&listener);
            let _ends_with_the_gateway = handles.gateway.serve(listener, leaves.on_leaf());
        }

        let Monitoring { registry, health, readings, mut tasks, .. } = monitoring;
        let live = Live::start(&handles, &readings, &mut tasks);
        #[cfg(feature = "otlp")]
        let traces =
            config.trace.otlp.as_ref().map(|url| Otlp::start(url, &handles, &readings, &mut tasks)).transpose()?;
        let monitor = HealthMonitor::start(&handles, &readings, tasks.ending(), config.data_dir.clone()).await;
        let (admin, socket_sources) = match admin_listener {
            Some((address, listener)) => {
                let token = storage.admin_token.clone();
                let guard = pass.as_ref().map(|pass| Arc::clone(&pass.0) as _);
                let admin =
                    AdminConfig { token, trust_loopback: config.trust_loopback, guard, ..AdminConfig::default() };
                let serve = Admin::serve(listener, registry, health.clone(), snapshots::views(&handles, routes), admin);
                (Some(serve.map_err(|source| StartError::Admin { address, source })?), None)
            }
            None if AdminSocket::is_wanted(&config) => (None, Some((registry, snapshots::views(&handles, routes)))),
            None => (None, None),
        };
        let catching_up = async {
            // A node that waits for a member to send or confirm its access list is not ready, but nothing is wrong with it.
            access.catch_up().await;
            monitor.start_logging();
        };
        tokio::join!(catching_up, handles.streams.open(health));
        leaves.declared().await;
        serving.pass();

        // Only now, so that `sinew check` does not take a script that is starting for a node that is not ready.
        let admin_socket = match socket_sources {
            Some((registry, views)) => {
                AdminSocket::serve(registry, handles.health.clone(), views, &lifetime.upkeep).await
            }
            None => None,
        };

        info!(name = handles.name, node = %peer, realm = config.realm, open = config.open, "serving");
        let fixed_udp_ports = fixed_udp_ports(&config, &handles.realm);
        let ended = CancellationToken::new();
        Ok(Self {
            _ends_clients: ended.clone().drop_guard(),
            ended,
            _lifetime: lifetime,
            peer,
            handles,
            protocol_server,
            leaves,
            drain_timeout: config.drain_timeout,
            fixed_udp_ports,
            serving,
            admin,
            admin_socket,
            tasks,
            live,
            retained,
            #[cfg(feature = "otlp")]
            traces,
            _access: access,
            _log: log_guard,
            _monitor: monitor,
            _pass: pass,
            _storage: storage,
        })
    }

    /// Connects a new client to this node, in the node's realm. It uses a `memory://` listener if the node has one, or
    /// else the Unix socket or a port, and it ignores the environment. Cancel safe.
    ///
    /// The client ends with the node. Once the node is closed or dropped, the client's operations fail as closed.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = sinew_node::Node::start_with(sinew_node::Settings::embedded("shop")).await?;
    /// let client = node.client().await?;
    /// client.publish("shop.opened", "now").await?;
    ///
    /// client.close().await?;
    /// node.close().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The node has no listener for clients, is draining or full, or needs a login on that listener.
    pub async fn client(&self) -> Result<Client, ConnectError> {
        let nearest = self.client_addresses().iter().min_by_key(|address| match address {
            Address::Memory(_) => 0,
            Address::Unix(_) => 1,
            Address::Quic { .. } | Address::Tls { .. } => 2,
        });

        let builder = Client::builder().ignore_environment().realm(self.realm_name());
        let (handles, saves_values) = (Arc::downgrade(&self.handles), self.retained.saves_sdk_values());
        let stranded = move || handles.upgrade().map_or(0, |handles| Unsent::of(&handles).stranded(saves_values));
        builder.embedded_node(nearest.cloned(), self.ended.clone(), stranded).connect().await
    }

    /// The node's identity.
    pub const fn peer_id(&self) -> PeerId {
        self.peer
    }

    /// The node's name: [`Settings::name`], or else the host name.
    pub fn name(&self) -> &str {
        &self.handles.name
    }

    /// The realm that the node serves: that of its invite, or else [`Settings::realm`].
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
        &self.handles.protocol_addresses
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

    /// Returns a liveness probe like `/livez`, for a watchdog. The probe still passes during and after a drain, so that
    /// the watchdog does not restart a draining node.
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
}

/// Logs that defaults were scaled down, since the node then drops messages sooner.
fn log_memory(config: &Settings) {
    if let Some(available) = memory::scarce() {
        let queue_memory = format_size(config.limits.queue_memory);
        info!(memory_mib = available >> 20, queue_memory, "little memory: reduced the default queue and cache sizes");
    }
}

async fn open_storage(config: Settings) -> Result<(Storage, (AccessSetup, Settings)), StartError> {
    let open = move || {
        let storage = Storage::open(&config)?;
        check_identity(&config, &storage.identity)?;
        let (access, config) = AccessSetup::read(&config, &storage.identity)?;

        if let Some(data_dir) = &config.data_dir {
            let secured = access.invite().map(|invite| Owner::secured(invite.realm()));
            let realm = secured.unwrap_or_else(|| Owner::open(&config.realm));

            // The store comes first, while the directory still names its former realm.
            let arranged = former_store::arrange(data_dir, &realm, access.is_invited())
                .and_then(|()| former_realms::arrange(data_dir, &realm));
            arranged.map_err(|source| StorageError::Directory { path: data_dir.clone(), source })?;
        }
        Ok((storage, (access, config)))
    };
    blocking(open).await
}

async fn guard_admin(admin: SocketAddr, config: &Settings, storage: &Storage, access: &AccessSetup) -> PassRemover {
    let (data_dir, has_token) = (config.data_dir.clone(), storage.admin_token.is_some());
    let access = access.control.shared().clone();
    blocking(move || PassRemover(Arc::new(AdminGuard::new(admin, data_dir.as_deref(), has_token, access)))).await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}

/// The node works without this socket, as on a file system that has none. A local backup then says that it may be stale.
async fn bind_for_backups(config: &Settings, storage: &Storage) -> Option<Listener> {
    let bound = Listener::bind(&config.backup_listener()?, &storage.identity, &component_config::link(config)).await;
    bound.inspect_err(|error| info!(%error, "no socket for local backups: give them a --server")).ok()
}

async fn bind_admin(admin: Option<SocketAddr>) -> Result<Option<(SocketAddr, TcpListener)>, StartError> {
    let Some(address) = admin else { return Ok(None) };
    let failed = |source| StartError::Admin { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    Ok(Some((listener.local_addr().map_err(failed)?, listener)))
}
