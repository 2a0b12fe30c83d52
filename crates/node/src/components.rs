//! Starts the components that serve clients, and connects them to each other.

use std::net::SocketAddr;
use std::sync::Arc;

use sinew_connection::clock;
use sinew_core::Budget;
use sinew_link::{Address, BindError, Identity, Listener};
use sinew_observe::{
    Allowance, Health, Metrics, Queues, Readings, Registry, Route, UsageMeter, Viewers, register_node_info,
    wall_clock_ms,
};
use sinew_peers::{AccessService, Gateway, Services};
use sinew_pubsub::PubSub;
use sinew_replica::serve::Streams;
use sinew_survey::Survey;
use sinew_wire::PeerId;
use tokio_util::sync::DropGuard;
use tracing::{debug, warn};

use crate::access::AccessSetup;
use crate::handles::Handles;
use crate::health::Tasks;
use crate::lifetime::Lifetime;
use crate::protocols::{ProtocolListeners, ProtocolServer};
use crate::realm::Realm;
use crate::retained::RetainedValues;
use crate::uplinks::Leaves;
use crate::{Settings, StartError, component_config, memory, processors, replicated_log, uplinks};

/// Where the components register their metrics, health checks and tasks.
pub(crate) struct Monitoring {
    pub(crate) registry: Registry,
    pub(crate) health: Health,
    pub(crate) readings: Readings,
    pub(crate) tasks: Tasks,
    metrics: Metrics,
    queues: Queues,
}

impl Monitoring {
    pub(crate) fn new(config: &Settings, peer: PeerId) -> Self {
        let mut registry = Registry::default();
        register_node_info(&mut registry, &config.node_name(), peer, &config.realm);
        let metrics = Metrics::new(&mut registry);
        metrics.open.set(i64::from(config.open));
        let health = Health::new();
        health.export(&mut registry);
        health.state_facts(|facts| facts.open = Some(config.open));
        let (queues, readings) = (Queues::new(&mut registry), Readings::new(&mut registry));
        Self { registry, health, readings, tasks: Tasks::default(), metrics, queues }
    }
}

/// The running components.
pub(crate) struct Components {
    pub(crate) handles: Arc<Handles>,
    pub(crate) protocol_server: ProtocolServer,
    pub(crate) leaves: Arc<Leaves>,
    /// For the admin server.
    pub(crate) routes: Vec<Route>,
    pub(crate) retained: RetainedValues,
    pub(crate) access: AccessService,
    pub(crate) log_guard: DropGuard,
}

impl Components {
    /// Binds the listeners first, so that a port in use fails the start before other nodes see this one.
    pub(crate) async fn start(
        config: &Settings,
        identity: &Identity,
        access: AccessSetup,
        admin: Option<SocketAddr>,
        monitoring: &mut Monitoring,
        lifetime: &mut Lifetime,
    ) -> Result<Self, StartError> {
        let Monitoring { registry, health, readings, tasks, metrics, queues } = monitoring;
        let peer = identity.peer_id();
        let budget = Arc::new(Budget::new(component_config::bytes(config.limits.queue_memory)));
        let listeners = Listener::bind_all(&config.listeners(), identity, &component_config::link(config)).await?;
        let mut listeners: Vec<_> = listeners.into_iter().map(|listener| listener.behind(config.proxies())).collect();
        let addresses: Vec<Address> = listeners.iter().map(Listener::address).collect();
        let local_sockets = bind_local_sockets(&listeners, identity);
        let of_mesh: Vec<_> =
            config.mesh_listeners().iter().filter_map(|text| sinew_overlay::socket_of(text)).collect();
        let shared_ports = listeners.iter_mut().filter_map(|listener| listener.share(&of_mesh)).collect();
        let protocols = ProtocolListeners::bind(config, identity).await?;
        let console = protocols.console();

        let forward = component_config::forward(config);
        let pubsub =
            PubSub::start_with(component_config::pubsub(config), forward, Arc::clone(&budget), metrics.clone());
        pubsub.set_node(peer);
        let mut retained = RetainedValues::load(config, &pubsub).await?;
        let realm = Realm::start(
            config,
            identity,
            (&addresses, shared_ports),
            &pubsub,
            (&access.control, access.invite()),
            (&budget, metrics, &lifetime.upkeep),
        )
        .await?;
        lifetime.owned.realm = Some(realm.clone());
        let log = replicated_log::log(config, peer, &realm, access.control.shared(), access.invite());
        let streams = replicated_log::streams(&log, &pubsub, &budget, &realm);
        let services = services(&pubsub, &realm, &streams);
        let gateway =
            Gateway::new(component_config::gateway(config, peer, admin, &access.control), services, metrics.clone());
        lifetime.owned.gateway = Some(gateway.clone());

        tasks.add(health, "delivery workers", pubsub.pulses().to_vec());
        tasks.add_realm(health, &realm);
        retained.start(realm.others.as_ref().map(|others| &others.mesh), readings);
        let usage = UsageMeter::start(Allowance { processors: processors::available(), memory: memory::available() });
        usage.export(registry);
        let holder = realm.others.as_ref().and_then(|others| others.meeting.as_ref()?.holder_host());
        let access = access.start(config, identity, &gateway, &addresses, holder, (health, readings)).await;
        let protocols = protocols.open(config, &gateway, &realm, &budget).await?;
        let log_guard = replicated_log::start(&log, &streams, &realm, health, readings);
        replicated_log::check_leader(&streams, &pubsub, health);
        let leaves = uplinks::start(config, &gateway, &streams, &budget, &protocols)?;
        lifetime.owned.leaves = Some(Arc::clone(&leaves));
        leaves.export(readings);
        for listener in listeners {
            lifetime.upkeep.add_listener(&listener);
            tasks.add_listener(health, listener.address(), gateway.serve(listener, leaves.on_leaf()));
        }
        for listener in local_sockets {
            let _ends_with_the_gateway = gateway.serve(listener, leaves.on_leaf());
        }
        let handles = Arc::new(Handles {
            node: peer,
            name: config.node_name(),
            realm_name: config.realm.clone(),
            region: config.mesh.region.clone(),
            open: config.open,
            addresses,
            protocol_addresses: protocols.addresses(),
            console,
            epoch: wall_clock_ms(),
            started: clock::now(),
            metrics: metrics.clone(),
            usage,
            health: health.clone(),
            queues: queues.clone(),
            pubsub,
            log,
            streams,
            access: access.status(),
            gateway,
            realm,
            budget,
            viewers: Viewers::default(),
            is_retiring: false.into(),
        });
        crate::metrics::register(&handles, readings, config.mesh.pool_max as u64);

        // A node without an HTTP listener answers the consoles of the others.
        let survey = Survey::start(&handles.gateway, peer, handles.name.clone());
        survey.export(readings);
        let (protocol_server, mut routes) =
            protocols.serve(&handles, survey.clone(), leaves.on_leaf(), readings, tasks);
        routes.extend(survey.load_routes());
        routes.push(uplinks::route(&leaves));
        Ok(Self { handles, protocol_server, leaves, routes, retained, access, log_guard })
    }
}

/// The node works without these sockets, because its clients then use the port.
fn bind_local_sockets(listeners: &[Listener], identity: &Identity) -> Vec<Listener> {
    let report = |error: &BindError| match error {
        BindError::InUse(_) => warn!(%error, "no local socket: clients on this host use the port, which is slower"),
        _ => debug!(%error, "no local socket"),
    };
    let bound = listeners.iter().flat_map(|listener| listener.bind_local(identity));
    bound.filter_map(|bound| bound.inspect_err(report).ok()).collect()
}

fn services(pubsub: &PubSub, realm: &Realm, streams: &Streams) -> Services {
    Services {
        pubsub: pubsub.clone(),
        discovery: realm.discovery.clone(),
        calls: realm.calls.clone(),
        streams: Some(streams.clone()),
        mesh: realm.others.as_ref().map(|others| others.mesh.clone()),
    }
}
