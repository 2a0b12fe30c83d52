//! The parts of a node that know the other nodes: overlay, discovery, calls, mesh.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use sinew_access::Invite;
use sinew_admission::AccessControl;
use sinew_core::Budget;
use sinew_join::{JoinConfig, Joining};
use sinew_link::{Address, Identity, SharedPort};
use sinew_observe::{Metrics, wall_clock_ms};
use sinew_overlay::{Overlay, OverlayError, Started};
use sinew_peers::{Closing, Knowledge, Mesh, MeshConfig, MeshParts, NodeInfo, Signer};
use sinew_pubsub::PubSub;
use sinew_services::calls::Calls;
use sinew_services::find::{Discovery, DiscoveryConfig};
use sinew_wire::{Features, PeerId};
use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::link_sockets::LinkSockets;
use crate::meeting::Meeting;
use crate::remembered::Remembered;
use crate::upkeep::Upkeep;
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
    #[cfg_attr(not(feature = "protocols"), allow(dead_code))]
    pub(crate) expected: usize,
    pub(crate) remembers_members: bool,
    pub(crate) meeting: Option<Arc<Meeting>>,
    /// The tasks that remember members in the data directory, meet the other programs on this host, and remove the
    /// sockets of killed ones.
    tasks: Arc<Vec<AbortOnDropHandle<()>>>,
    remembered: Option<Arc<Mutex<Remembered>>>,
}

impl Others {
    /// What keeps this node from the realm that has invited it.
    pub(crate) fn joining(&self) -> Joining {
        if self.mesh.peer_count() == 0 { self.access.invitation.joining() } else { Joining::default() }
    }
}

impl Realm {
    /// Starts the overlay on its listeners, then discovery, then calls, then the mesh on top of them.
    pub(crate) async fn start(
        config: &Settings,
        identity: &Identity,
        (clients, shared_ports): (&[Address], Vec<SharedPort>),
        pubsub: &PubSub,
        (access, invite): (&AccessControl, Option<&Invite>),
        (budget, metrics, upkeep): (&Arc<Budget>, &Metrics, &Upkeep),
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
        let former = remembered.as_ref().map(Remembered::former).unwrap_or_default();
        let (Started { overlay, events, asks, links }, meeting) =
            start_overlay(config, identity, access, members, shared_ports).await?;

        if let Some(meeting) = meeting.as_ref().map(Arc::downgrade) {
            upkeep.add(move || meeting.upgrade().iter().for_each(|meeting| meeting.restore_note()));
        }

        let has_seeds = !config.mesh.bootstrap.is_empty();
        let is_guest = meeting.as_ref().is_some_and(|meeting| meeting.holder_host().is_some());
        let expected = former.len().max((has_seeds || is_guest).into());

        // The start time orders a node's incarnations.
        let epoch = wall_clock_ms();
        let (sockets, local_listener) = LinkSockets::open(config, identity, epoch, upkeep).unzip();
        let mesh_config = MeshConfig {
            access: access.clone(),
            join: JoinConfig {
                seeds: config.mesh.bootstrap.clone(),
                invite: invite.map(Into::into),
                has_data_dir: config.data_dir.is_some(),
                uses_mdns: component_config::overlay(config).mdns,
                remembered: former,
                local_nodes: meeting.clone().map(|meeting| meeting as _),
            },
            local_sockets: sockets.clone().map(|sockets| Arc::new(sockets) as _),
            ..component_config::mesh(config)
        };
        let knowledge = watch::Sender::new(Knowledge::new(peer));
        let discovery = DiscoveryConfig { knowledge: Some(knowledge.subscribe()), ..discovery };
        let (discovery, changes) =
            Discovery::start(discovery, peer, Some(overlay.clone()), Some(asks), metrics.clone());
        let calls = call(&discovery);
        let addresses = overlay.listen_addresses();
        let (configured, listeners) = (config.mesh.advertise.clone(), clients.to_vec());
        let client_addresses = move |overlay: &[String]| advertise::addresses(&configured, &listeners, overlay);
        let info = NodeInfo {
            peer,
            epoch,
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
            knowledge,
            discovery: discovery.clone(),
            changes,
            calls: calls.clone(),
            links,
            metrics: metrics.clone(),
        });
        if let Some(listener) = local_listener {
            mesh.serve_nodes(listener);
        }

        let remembered =
            remembered.map(|file| Arc::new(Mutex::new(file.leaving_out(meeting.clone().map(|meeting| meeting as _)))));
        let remembering = remembered.clone().map(|file| tokio::spawn(Remembered::follow(file, mesh.clone())));
        let greeting = meeting.clone().map(|meeting| tokio::spawn(meeting.meet_others(overlay.clone(), mesh.clone())));
        let sweeping = sockets.map(|sockets| tokio::spawn(sockets.sweep()));
        let tasks =
            Arc::new([remembering, greeting, sweeping].into_iter().flatten().map(AbortOnDropHandle::new).collect());
        Ok(Self {
            discovery,
            calls,
            others: Some(Others {
                overlay,
                mesh,
                access: access.clone(),
                expected,
                remembers_members,
                meeting,
                tasks,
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

    /// Waits up to `timeout` until the other nodes know which announcers the drain has sent away.
    pub(crate) async fn report_departures(&self, timeout: Duration) {
        if let Some(Others { mesh, .. }) = self.others.as_ref().filter(|_| self.discovery.has_departures()) {
            mesh.settle(timeout).await;
        }
    }

    /// Call it when a drain begins, and pass the result to [`Realm::deliver`].
    pub(crate) fn begin_closing(&self) -> Option<Closing> {
        self.others.as_ref().map(|others| others.mesh.begin_closing())
    }

    /// See [`Mesh::deliver`].
    pub(crate) async fn deliver(&self, closing: Option<Closing>, usual: Duration, longest: Duration) -> (u64, u64) {
        match self.others.as_ref().zip(closing) {
            Some((others, closing)) => others.mesh.deliver(closing, usual, longest).await,
            None => (0, 0),
        }
    }

    /// Announces the node's departure and closes all links.
    pub(crate) async fn leave(&self) {
        let Some(Others { overlay, mesh, meeting, tasks, remembered, .. }) = &self.others else { return };

        // The counts of what lost members have missed end here, so the next run must know whom to tell.
        if let Some(file) = remembered {
            let update = async { file.lock().await.finish(mesh).await };
            let _disk_hangs = tokio::time::timeout(LAST_WRITE_TIMEOUT, update).await;
        }

        tasks.iter().for_each(AbortOnDropHandle::abort);
        meeting.iter().for_each(|meeting| meeting.leave());
        mesh.leave().await;
        overlay.clone().shutdown().await;
    }
}

/// An embedded node without a configured mesh port falls back to a free port if the default is taken.
async fn start_overlay(
    config: &Settings,
    identity: &Identity,
    access: &AccessControl,
    remembered: Vec<(PeerId, Vec<String>)>,
    shared_ports: Vec<SharedPort>,
) -> Result<(Started, Option<Arc<Meeting>>), OverlayError> {
    let mut overlay = component_config::overlay(config);
    overlay.remembered = remembered;
    overlay.shared_ports = shared_ports;
    overlay.filter = Some(access.peer_filter());
    if let Some(port) = Meeting::port_of(config) {
        let (started, meeting) = Meeting::enter(port, identity, overlay).await?;
        return Ok((started, Some(meeting)));
    }

    let usual = (Ipv4Addr::LOCALHOST, MESH_PORT);
    let is_free = || UdpSocket::bind(usual).is_ok() && TcpListener::bind(usual).is_ok();
    if config.mesh.listen.is_none() && config.is_in_memory() && !is_free() {
        for address in &mut overlay.listen {
            *address = address.replace(&format!("/{MESH_PORT}"), "/0");
        }
    }
    Ok((Overlay::start(identity, overlay).await?, None))
}

/// Signs membership records with the node's identity.
struct Key(Identity);

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message)
    }
}
