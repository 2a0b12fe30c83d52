use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures::FutureExt;
use hashbrown::HashMap;
use parking_lot::RwLock;
use sinew_connection::{Channel, Greeting};
use sinew_join::Arrival;
use sinew_link::Link;
use sinew_membership::knowledge::{Knowledge, Probes, Subscriptions};
use sinew_membership::{NodeInfo, Tag, Tags, Trait};
use sinew_observe::{Counter, Metrics, Pulse};
use sinew_overlay::{Overlay, Path};
use sinew_pubsub::{LostNode, PubSub};
use sinew_services::calls::Calls;
use sinew_services::find::Discovery;
use sinew_topic::Pattern;
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clocks::Clocks;
use crate::pool::Closed;
use crate::pool::handle::Pool;
use crate::realm::config::MeshConfig;
use crate::realm::counters::MeshCounters;
use crate::realm::info::LinkInfo;
use crate::realm::member::Member;
use crate::realm::members::Members;

type ChannelHandler = Arc<dyn Fn(Channel) + Send + Sync>;

/// Sessions that may ask the mesh to settle at once.
const SETTLE_TURNS: usize = 32;

/// The handlers of incoming channels, by name.
#[derive(Default)]
pub(crate) struct ChannelHandlers(pub(crate) RwLock<HashMap<&'static str, ChannelHandler>>);

impl ChannelHandlers {
    pub(crate) fn get(&self, name: &str) -> Option<ChannelHandler> {
        self.0.read().get(name).cloned()
    }
}

impl fmt::Debug for ChannelHandlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.read().keys()).finish()
    }
}

/// What the tasks of the mesh share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: MeshConfig,
    /// This node.
    pub(crate) peer: PeerId,
    pub(crate) started: Instant,
    /// See [`Context::epoch`].
    epoch: AtomicU64,
    pub(crate) members: Members,
    /// The membership task and the join add the facts. Everybody else only reads it.
    pub(crate) knowledge: watch::Sender<Knowledge>,
    pub(crate) arrival: Arrival,
    /// Signals when the knowledge has drawn a new conclusion about the lost members.
    pub(crate) conclusions: watch::Sender<()>,
    /// The tags for this node's record.
    pub(crate) tags: watch::Sender<Tags>,
    pub(crate) channels: ChannelHandlers,
    pub(crate) clocks: Clocks,
    pub(crate) pool: Pool,
    pub(crate) overlay: Overlay,
    pub(crate) calls: Calls,
    /// Answers the questions that arrive on links.
    pub(crate) discovery: Discovery,
    pub(crate) metrics: Metrics,
    /// Indexed by [`Closed`].
    pub(crate) closed: [Counter; Closed::ALL.len()],
    pub(crate) counters: MeshCounters,
    /// A recent copy of the membership's counters.
    pub(crate) membership: ArcSwap<sinew_membership::Counters>,
    /// One permit per link that waits for the record of its node.
    pub(crate) strangers: Semaphore,
    pub(crate) tasks: TaskTracker,
    /// Cancelled to stop all tasks of the mesh.
    pub(crate) stop: CancellationToken,
    /// Heartbeat of the membership task.
    pub(crate) driver_pulse: Pulse,
    /// Heartbeat of the pool task.
    pub(crate) pool_pulse: Pulse,
    /// See [`crate::Mesh::settle_in_turn`].
    pub(crate) settle_turns: Semaphore,
}

impl Context {
    pub(crate) fn new(
        config: MeshConfig,
        info: &NodeInfo,
        pool: Pool,
        overlay: Overlay,
        (calls, discovery, knowledge): (Calls, Discovery, watch::Sender<Knowledge>),
        metrics: Metrics,
    ) -> Self {
        let mut first_tags = config.access.first_tags.clone();
        first_tags.set(Tag::Name, Some(config.name.clone()).filter(|name| !name.is_empty()));
        first_tags.set_flag(Tag::Joining, config.join.uses_mdns || config.join.local_nodes.is_some());

        let now = Instant::now();
        knowledge.send_modify(|knowledge| {
            knowledge.start(config.membership.forget_down, config.is_embedded);
            config.join.remembered.iter().for_each(|former| knowledge.remember(former.peer, &former.memory, now));
            knowledge.review(Probes::default(), now);
            first_tags.set_trait(Trait::CutOff, knowledge.lacks_half());
        });
        first_tags.set_trait(Trait::SavedKey, config.has_saved_key);
        first_tags.set_trait(Trait::OwnClients, !config.expects_clients);

        Self {
            peer: info.peer,
            started: now,
            epoch: AtomicU64::new(info.epoch),
            members: Members::default(),
            knowledge,
            arrival: Arrival::default(),
            conclusions: watch::Sender::new(()),
            tags: watch::Sender::new(first_tags),
            channels: ChannelHandlers::default(),
            clocks: Clocks::new(metrics.known_clocks.clone()),
            pool,
            overlay,
            calls,
            discovery,
            closed: Closed::ALL.map(|reason| metrics.pool_closed(reason.as_str())),
            metrics,
            counters: MeshCounters::default(),
            membership: ArcSwap::default(),
            strangers: Semaphore::new(config.max_strangers),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            driver_pulse: Pulse::new(),
            settle_turns: Semaphore::new(SETTLE_TURNS),
            pool_pulse: Pulse::new(),
            config,
        }
    }

    /// Spawns a task that ends when the mesh stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let stop = self.stop.clone();
        self.tasks.spawn(async move { _ = stop.run_until_cancelled(task).await })
    }

    /// What this node knows of its realm. Do not hold it across a call of discovery.
    pub(crate) fn knowledge(&self) -> watch::Ref<'_, Knowledge> {
        self.knowledge.borrow()
    }

    /// Adds a fact to the knowledge, and wakes the lookups and views that depend on it.
    pub(crate) fn learn(&self, add: impl FnOnce(&mut Knowledge)) {
        self.knowledge.send_modify(add);
    }

    /// Lets the reports of publishers count the subscribers on missing nodes.
    pub(crate) fn tell_lost_nodes(&self, pubsub: &PubSub, now: Instant) {
        let parse = |known: &Subscriptions| {
            known.iter().filter_map(|(pattern, group)| Some((Pattern::parse(pattern).ok()?, group.clone()))).collect()
        };
        let lost = |(node, known): (_, Option<_>)| LostNode { node, subscriptions: known.map(parse) };

        // Under the lock, so that an older list cannot replace a newer one.
        let knowledge = self.knowledge();
        pubsub.set_lost_nodes(knowledge.lost_subscribers(now).map(lost).collect());
    }

    /// Adds a fact that changes no result by itself.
    pub(crate) fn note(&self, add: impl FnOnce(&mut Knowledge)) {
        self.knowledge.send_if_modified(|knowledge| {
            add(knowledge);
            false
        });
    }

    /// Sets or removes a trait in this node's record.
    pub(crate) fn set_trait(&self, which: Trait, is_set: bool) {
        self.tags.send_if_modified(|tags| tags.set_trait(which, is_set));
    }

    /// The epoch in this node's record. The membership raises it if the clock went back and other nodes know a later
    /// one.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_epoch(&self, epoch: u64) {
        self.epoch.store(epoch, Ordering::Release);
    }

    /// Call it before a dial, because a member admits only the nodes that it knows. A connected member knows this node.
    pub(crate) async fn make_known_to(&self, peer: &PeerId) {
        if !self.arrival.is_known() && self.overlay.path(peer).is_none() {
            self.arrival.make_known().await;
        }
    }

    /// The round trip that the timeouts of a link allow for in any case. A thin path fills up from one moment to the next.
    pub(crate) fn least_round_trip(&self, peer: PeerId) -> Duration {
        if self.overlay.is_path_thin(peer) { Duration::from_secs(2) } else { Duration::ZERO }
    }

    /// Begins the exchange of hellos on a new link.
    pub(crate) fn greeting(&self, link: Link) -> Greeting {
        let timeout = patience(self.config.handshake_timeout, self.least_round_trip(link.peer()));
        Greeting::new(link, timeout)
    }

    /// The Unix socket of a member on this host.
    pub(crate) fn socket_of(&self, member: &Member) -> Option<PathBuf> {
        self.config.local_sockets.as_ref()?.find(member.peer, member.epoch)
    }

    /// For a member on this host, whether its process has ended. A stopped process still has its socket.
    pub(crate) fn has_closed_socket(&self, member: &Member) -> bool {
        // A node that starts removes the sockets of dead ones. But a logout removes all, with that of this node.
        let Some(socket) = self.socket_of(member) else {
            let sockets = self.config.local_sockets.as_ref();
            return sockets.is_some_and(|sockets| sockets.find(self.peer, self.epoch()).is_some());
        };

        // The refusal comes at once.
        let attempt = UnixStream::connect(socket).now_or_never();
        attempt.is_some_and(|attempt| attempt.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused))
    }

    pub(crate) fn link_info(&self, greeting: &Greeting, dialled: bool) -> LinkInfo {
        let path = Path::new(greeting.transport, &greeting.remote);
        LinkInfo { path, remote: greeting.remote.clone(), dialled, since: Instant::now() }
    }
}
