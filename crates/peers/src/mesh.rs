use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::Greeting;
use sinew_link::Dialer;
use sinew_membership::{Membership, NodeInfo, Refused, Signer};
use sinew_observe::{Metrics, Pulse, Readings};
use sinew_overlay::{Event, Overlay};
use sinew_pubsub::PubSub;
use sinew_services::calls::Calls;
use sinew_services::find::{Discovery, LocalChanges};
use sinew_wire::Hello;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::node::accept;
use crate::pool::handle::Pool;
use crate::realm::config::{LEAVE_TIME, MeshConfig};
use crate::realm::context::Context;
use crate::realm::counters::{counted, held};
use crate::realm::driver::{ClientAddresses, Command, Driver};
use crate::realm::info::{Blocked, LostPeer, PeerInfo, PoolInfo, Settled};
use crate::realm::name;

/// Capacity of the membership task's command queue. Senders wait when it is full.
const COMMANDS: usize = 1_024;

/// How often a drain checks whether everything is flushed.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// The parts of this node that the mesh needs.
pub struct MeshParts {
    /// Limits and timeouts.
    pub config: MeshConfig,
    /// The node's own record. The mesh keeps its addresses up to date.
    pub info: NodeInfo,
    /// Called again whenever the host gains or loses an address.
    pub client_addresses: ClientAddresses,
    /// Signs the node's records.
    pub signer: Box<dyn Signer + Send>,
    /// The overlay.
    pub overlay: Overlay,
    /// The overlay's events.
    pub events: mpsc::Receiver<Event>,
    /// Provides the subscriptions to publish and the messages to forward.
    pub pubsub: PubSub,
    /// Receives the services of other members.
    pub discovery: Discovery,
    /// Changes of this node's services, to publish.
    pub changes: LocalChanges,
    /// Sends and receives calls over the links.
    pub calls: Calls,
    /// Dials the other nodes' listeners.
    pub dialer: Dialer,
    /// Where links are counted.
    pub metrics: Metrics,
}

impl fmt::Debug for MeshParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshParts").field("config", &self.config).field("info", &self.info).finish_non_exhaustive()
    }
}

/// The members of the realm and the links to them. Clones share one mesh.
#[derive(Debug, Clone)]
pub struct Mesh {
    context: Arc<Context>,
    commands: mpsc::Sender<Command>,
}

impl Mesh {
    /// Starts the tasks of the mesh, which run until [`Mesh::drain`] or [`Mesh::stop`]. Needs a tokio runtime.
    pub fn start(parts: MeshParts) -> Self {
        let MeshParts { config, mut info, signer, overlay, events, calls, dialer, metrics, .. } = parts;
        info.data = name::append(info.data, &config.name);
        let (pool, requests) = Pool::new();
        let (commands, receiver) = mpsc::channel(COMMANDS);
        let context = Arc::new(Context::new(config, &info, pool, overlay, dialer, calls, metrics));
        let (membership_config, seed) = (context.config.membership.clone(), context.config.seed);
        let membership = Membership::new(membership_config, info, signer, seed, Instant::now());
        let services = (parts.pubsub, parts.discovery, parts.changes);
        let driver = Driver::new(Arc::clone(&context), membership, services, parts.client_addresses);
        context.tasks.spawn(driver.run(events, receiver));
        context.tasks.spawn(crate::pool::task::run(Arc::clone(&context), requests));
        Self { context, commands }
    }

    /// The heartbeat of the membership task.
    pub fn membership_pulse(&self) -> Pulse {
        self.context.driver_pulse.clone()
    }

    /// The heartbeat of the pool task.
    pub fn pool_pulse(&self) -> Pulse {
        self.context.pool_pulse.clone()
    }

    /// Spawns the task that serves a link on which a node has sent its hello. The link counts against the pool's limit
    /// and not against `max_clients`, and it outlives the gateway's drain.
    pub fn accept(&self, greeting: Greeting, hello: Hello) -> JoinHandle<()> {
        self.context.tasks.spawn(accept::serve(Arc::clone(&self.context), greeting, hello))
    }

    /// Waits until all members that are up now know of every subscription made before, at most for `deadline`.
    ///
    /// Cancel safe.
    pub async fn settle(&self, deadline: Duration) -> Settled {
        let (answer, settled) = oneshot::channel();
        let asking = async {
            self.commands.send(Command::Settle { answer }).await.ok()?;
            settled.await.ok()
        };
        let unknown = || {
            let nodes = u32::try_from(self.context.members.len()).unwrap_or(u32::MAX);
            Settled { nodes, missing: nodes }
        };
        tokio::time::timeout(deadline, asking).await.ok().flatten().unwrap_or_else(unknown)
    }

    /// The other nodes that are up, by their ids.
    pub fn peers(&self) -> Vec<PeerInfo> {
        let overlay = self.context.overlay.peers();
        let overlay: HashMap<_, _> = overlay.iter().map(|peer| (peer.peer, peer)).collect();
        let mut peers: Vec<PeerInfo> = self
            .context
            .members
            .list()
            .iter()
            .map(|member| {
                let record = member.record.load();
                let stats = member.remote.stats();
                let overlay = overlay.get(&member.peer);
                let (name, info) = name::split(&record.info);
                PeerInfo {
                    name,
                    info,
                    version: record.version,
                    since: member.since,
                    suspect: member.suspect.load(Ordering::Relaxed),
                    link: member.link.lock().clone(),
                    overlay: overlay.map(|peer| peer.direct),
                    rtt: member.activity.rtt().or_else(|| overlay.and_then(|peer| peer.rtt)),
                    interest: stats.patterns,
                    sent_messages: stats.forwarded,
                    received_messages: member.traffic.received_messages.load(Ordering::Relaxed),
                    sent_bytes: member.traffic.sent_bytes.load(Ordering::Relaxed),
                    received_bytes: member.traffic.received_bytes.load(Ordering::Relaxed),
                    queued: stats.queued_messages,
                    in_flight: stats.in_flight_frames,
                    dropped: stats.dropped,
                }
            })
            .collect();
        peers.sort_unstable_by_key(|peer| peer.info.peer);
        peers
    }

    /// The members that have failed without a goodbye, sorted by id. Up to half a second old.
    pub fn lost_peers(&self) -> Vec<LostPeer> {
        let failed = self.context.failed.load();
        // It may have come back since.
        let lost = failed.iter().filter(|(record, _)| self.context.members.get(&record.info.peer).is_none());
        let lost = lost.map(|(record, since)| (name::split(&record.info), *since));
        let mut lost: Vec<_> = lost.map(|((name, info), since)| LostPeer { name, info, since }).collect();
        lost.sort_unstable_by_key(|peer| peer.info.peer);
        lost
    }

    /// The members that have work waiting but cannot be dialled, sorted by id. Cheap to call.
    pub fn blocked(&self) -> Vec<Blocked> {
        let mut blocked: Vec<_> = self.context.members.list().iter().filter_map(|member| member.blocked()).collect();
        blocked.sort_unstable_by_key(|blocked| blocked.peer);
        blocked
    }

    /// How many other nodes are up.
    pub fn peer_count(&self) -> usize {
        self.context.members.len()
    }

    /// The pool's counters.
    pub async fn pool(&self) -> PoolInfo {
        self.context.pool.info().await
    }

    /// Registers the metrics of overlay, membership and mesh.
    pub fn export(&self, readings: &Readings) {
        let overlay = self.context.overlay.clone();
        readings.counters("overlay", "Events of the overlay", move || overlay.status().counters.each().collect());
        let overlay = self.context.overlay.clone();
        readings.gauges("overlay_now", "Current state of the overlay", move || {
            let status = overlay.status();
            vec![
                ("peers", status.peers as u64),
                ("connections", status.connections as u64),
                ("table", status.table as u64),
                ("provided", status.provided as u64),
                ("records", status.records as u64),
                ("relays", status.relays.len() as u64),
                ("reservations", status.reservations as u64),
                ("links", status.links as u64),
            ]
        });
        let context = Arc::clone(&self.context);
        readings.counters("membership", "Events of the membership", move || counted(&context.membership.load()));
        let context = Arc::clone(&self.context);
        readings.counters("membership_refused", "Membership messages refused, by reason", move || {
            let refused = context.membership.load().refused;
            Refused::NAMES.into_iter().zip(refused).collect()
        });
        let context = Arc::clone(&self.context);
        readings.gauges("membership_now", "Current table sizes of the membership", move || {
            held(&context.membership.load())
        });
        let context = Arc::clone(&self.context);
        readings.counters("mesh", "Events of the links between nodes", move || context.counters.each());
    }

    /// Shuts down in order. Waits up to `limit` until other nodes have acknowledged everything queued for them, leaves
    /// the membership, and then closes the links with a goodbye.
    ///
    /// Call it after the node's own clients are gone. Cancel safe: a dropped drain can be started again.
    pub async fn drain(&self, limit: Duration) {
        let flushed = async {
            while self.context.members.list().iter().any(|member| member.is_busy()) {
                tokio::time::sleep(DRAIN_POLL).await;
            }
        };
        let _timed_out = tokio::time::timeout(limit, flushed).await;
        let (done, left) = oneshot::channel();
        if self.commands.send(Command::Leave { done }).await.is_ok() && left.await.is_ok() {
            // The announcements are only queued so far.
            tokio::time::sleep(LEAVE_TIME).await;
        }
        self.context.pool.drain().await;
        self.stop().await;
    }

    /// Stops at once, without a goodbye. The other members detect it as a failure.
    pub async fn stop(&self) {
        self.context.stop.cancel();
        self.context.tasks.close();
        self.context.tasks.wait().await;
    }
}
