//! The parts of a node that know the other nodes: overlay, discovery, calls, mesh.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use sinew_core::Budget;
use sinew_link::{Address, Dialer, Identity};
use sinew_observe::{Metrics, wall_clock_ms};
use sinew_overlay::{Overlay, OverlayError, Started};
use sinew_peers::{AccessControl, Joining, Mesh, MeshConfig, MeshParts, NodeInfo, Signer};
use sinew_pubsub::PubSub;
use sinew_services::calls::Calls;
use sinew_services::find::Discovery;
use sinew_wire::{Features, PeerId};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::remembered::Remembered;
use crate::{MESH_PORT, Settings, advertise, component_config};

/// How often a drain checks for open calls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a drain waits for the remembered members to be written.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// The components that work across the realm. A standalone node has no overlay or mesh, and discovers only its own
/// clients' services.
#[derive(Debug, Clone)]
pub(crate) struct Realm {
    pub(crate) discovery: Discovery,
    pub(crate) calls: Calls,
    pub(crate) others: Option<Others>,
}

/// The components that a standalone node lacks.
#[derive(Debug, Clone)]
pub(crate) struct Others {
    pub(crate) overlay: Overlay,
    pub(crate) mesh: Mesh,
    pub(crate) access: AccessControl,
    /// How many other nodes this one remembers, or 1 if it only has bootstrap addresses.
    pub(crate) expected: usize,
    pub(crate) remembers_members: bool,
    /// The task that remembers members in the data directory.
    remembering: Option<Arc<AbortOnDropHandle<()>>>,
    remembered: Option<Arc<Mutex<Remembered>>>,
}

impl Others {
    /// What keeps this node from the realm that has invited it.
    pub(crate) fn joining(&self) -> Joining {
        if self.mesh.peer_count() == 0 { self.access.joining() } else { Joining::default() }
    }
}

impl Realm {
    /// Starts the overlay on its listeners, then discovery, then calls, then the mesh on top of them.
    pub(crate) async fn start(
        config: &Settings,
        identity: &Identity,
        clients: &[Address],
        pubsub: &PubSub,
        access: &AccessControl,
        (budget, metrics): (&Arc<Budget>, &Metrics),
    ) -> Result<Self, OverlayError> {
        let peer = identity.peer_id();
        let call = |discovery: &Discovery| {
            let (config, discovery) = (component_config::calls(config), discovery.clone());
            Calls::start(config, peer, discovery, Arc::clone(budget), metrics.clone())
        };
        let discovery = component_config::discovery(config);
        if config.mesh_listeners().is_empty() {
            let (discovery, _changes) = Discovery::start(discovery, peer, None, None, metrics.clone());
            return Ok(Self { calls: call(&discovery), discovery, others: None });
        }
        let remembered = match &config.data_dir {
            Some(dir) => Some(Remembered::load(dir, &config.realm).await),
            None => None,
        };
        let members = remembered.as_ref().map(Remembered::members).unwrap_or_default();
        let remembers_members = !members.is_empty();
        let expected = members.len().max((!config.mesh.bootstrap.is_empty()).into());
        let mesh_config = MeshConfig {
            access: access.clone(),
            has_seeds: !config.mesh.bootstrap.is_empty(),
            remembered: remembered.as_ref().map(Remembered::former).unwrap_or_default(),
            ..component_config::mesh(config)
        };
        let Started { overlay, events, asks } = start_overlay(config, identity, access, members).await?;
        let (discovery, changes) =
            Discovery::start(discovery, peer, Some(overlay.clone()), Some(asks), metrics.clone());
        let calls = call(&discovery);
        let addresses = overlay.listen_addresses();
        let (configured, listeners) = (config.mesh.advertise.clone(), clients.to_vec());
        let client_addresses = move |overlay: &[String]| advertise::addresses(&configured, &listeners, overlay);
        let info = NodeInfo {
            peer,
            // The start time orders a node's incarnations.
            epoch: wall_clock_ms(),
            data: client_addresses(&addresses),
            mesh: addresses,
            region: config.mesh.region.clone(),
            features: Features::OURS.0,
        };
        let mesh = Mesh::start(MeshParts {
            config: mesh_config,
            info,
            client_addresses: Box::new(client_addresses),
            signer: Box::new(Key(identity.clone())),
            overlay: overlay.clone(),
            events,
            pubsub: pubsub.clone(),
            discovery: discovery.clone(),
            changes,
            calls: calls.clone(),
            dialer: Dialer::new(identity.clone(), component_config::link(config)),
            metrics: metrics.clone(),
        });
        let remembered = remembered.map(|file| Arc::new(Mutex::new(file)));
        let following = remembered.clone().map(|file| tokio::spawn(Remembered::follow(file, mesh.clone())));
        let remembering = following.map(|task| Arc::new(AbortOnDropHandle::new(task)));
        Ok(Self {
            discovery,
            calls,
            others: Some(Others {
                overlay,
                mesh,
                access: access.clone(),
                expected,
                remembers_members,
                remembering,
                remembered,
            }),
        })
    }

    /// Refuses new calls and waits up to `timeout` for open ones to finish.
    pub(crate) async fn finish_calls(&self, timeout: Duration) {
        self.calls.drain();
        let finished = async {
            while self.calls.open() > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _timed_out = tokio::time::timeout(timeout, finished).await;
    }

    /// Waits up to `timeout` until the other nodes have all that is queued for them.
    pub(crate) async fn flush(&self, timeout: Duration) {
        if let Some(Others { mesh, .. }) = &self.others {
            mesh.flush(timeout).await;
        }
    }

    /// Announces the node's departure, flushes the queues to other nodes and closes all links.
    pub(crate) async fn leave(&self, timeout: Duration) {
        if let Some(Others { overlay, mesh, remembering, remembered, .. }) = &self.others {
            // The counts of what lost members have missed end here, so the next run must know whom to tell.
            if let Some(file) = remembered.as_ref().filter(|_| !mesh.lost_peers().is_empty()) {
                let update = async { file.lock().await.update(mesh).await };
                let _disk_hangs = tokio::time::timeout(LAST_WRITE_TIMEOUT, update).await;
            }

            if let Some(task) = remembering {
                task.abort();
            }
            mesh.drain(timeout).await;
            overlay.clone().shutdown().await;
        }
    }
}

/// An embedded node without a configured mesh port falls back to a free port if the default is taken.
async fn start_overlay(
    config: &Settings,
    identity: &Identity,
    access: &AccessControl,
    remembered: Vec<(PeerId, Vec<String>)>,
) -> Result<Started, OverlayError> {
    let mut overlay = component_config::overlay(config);
    overlay.remembered = remembered;
    overlay.filter = Some(access.peer_filter());
    let usual = (Ipv4Addr::LOCALHOST, MESH_PORT);
    let is_free = || UdpSocket::bind(usual).is_ok() && TcpListener::bind(usual).is_ok();
    if config.mesh.listen.is_none() && config.is_in_memory() && !is_free() {
        for address in &mut overlay.listen {
            *address = address.replace(&format!("/{MESH_PORT}"), "/0");
        }
    }
    Overlay::start(identity, overlay).await
}

/// Signs membership records with the node's identity.
struct Key(Identity);

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message)
    }
}
