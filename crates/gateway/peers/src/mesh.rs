pub(crate) mod closing;
mod missing;
mod neighbours;
pub(crate) mod places;
mod settle;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::{Channel, Greeting};
use sinew_join::Join;
use sinew_link::Listener;
use sinew_membership::knowledge::Knowledge;
use sinew_membership::view::RealmView;
use sinew_membership::{Membership, MembershipConfig, NodeInfo, Record, Refused, Signer, Tag, Trait, tags};
use sinew_observe::{Metrics, Pulse, Readings};
use sinew_overlay::{Event, Overlay, Unreached};
use sinew_pubsub::PubSub;
use sinew_services::calls::Calls;
use sinew_services::find::{Discovery, LocalChanges};
use sinew_wire::{Hello, PeerId};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::node::channel::{self, ChannelError};
use crate::node::{accept, members_only};
use crate::pool::handle::Pool;
use crate::realm::config::MeshConfig;
use crate::realm::context::Context;
use crate::realm::counters::{MeshCounters, counted, held};
use crate::realm::driver::{ClientAddresses, Command, Driver, request};
use crate::realm::host::start_join;
use crate::realm::info::{Blocked, LostPeer, PeerInfo, PoolInfo, Settled, Tagged};

/// Capacity of the membership task's command queue. Senders wait when it is full.
const COMMANDS: usize = 1_024;

/// For how long the overlay must have failed to reach a member. By then it has found a detour, or the member is down.
const NO_PATH: Duration = Duration::from_secs(10);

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
    /// What this node knows of its realm. The mesh keeps it up to date, and discovery has a receiver.
    pub knowledge: watch::Sender<Knowledge>,
    /// Receives the services of other members.
    pub discovery: Discovery,
    /// Changes of this node's services, to publish.
    pub changes: LocalChanges,
    /// Sends and receives calls over the links.
    pub calls: Calls,
    /// The links that arrive on the overlay's sockets.
    pub links: Listener,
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
    join: Join,
    pubsub: PubSub,
}

impl Mesh {
    /// Starts the tasks of the mesh, which run until [`Mesh::drain`] or [`Mesh::stop`]. Needs a tokio runtime.
    pub fn start(parts: MeshParts) -> Self {
        let MeshParts { config, mut info, signer, overlay, events, calls, metrics, .. } = parts;
        let (pool, requests) = Pool::new();
        let (commands, receiver) = mpsc::channel(COMMANDS);
        let shared = (calls, parts.discovery, parts.knowledge);
        let context = Arc::new(Context::new(config, &info, pool, overlay, shared, metrics));
        info.data = context.tags.borrow().after(info.data);

        // An embedded node has a client from its start.
        let can_wait = !context.config.is_embedded;
        let membership_config = MembershipConfig { can_wait, ..context.config.membership.clone() };
        let mut membership = Membership::new(membership_config, info, signer, context.config.seed, Instant::now());
        membership.set_filter(context.config.access.nodes.clone());
        membership.remember_former(context.config.join.remembered.iter().map(|former| former.peer));
        crate::realm::listings::connect(&context);
        let pubsub = parts.pubsub.clone();
        let join = start_join(&context, pubsub.clone(), commands.clone());
        let services = (parts.pubsub, parts.changes);
        let driver =
            Driver::new(Arc::clone(&context), membership, services, parts.client_addresses, join.on_first_member());
        context.tasks.spawn(driver.run(events, receiver));
        context.tasks.spawn(crate::pool::task::run(Arc::clone(&context), requests));

        let shared = Arc::clone(&context);
        context.spawn(async move { shared.members.signal_watchers().await });

        let mesh = Self { context, commands, join, pubsub };
        mesh.serve_nodes(parts.links);
        mesh.answer_requests_to_forget();
        mesh
    }

    /// Waits until this node has the subscriptions and services of the nodes that it expects: those of its seeds, its
    /// invite, its local network and its last run. It searches for `limit`, or a little longer if it is just
    /// meeting its first node, and then only [catches up](Self::catch_up). Cancel safe.
    pub async fn joined(&self, limit: Duration) {
        self.join.joined(limit).await;
    }

    /// Call it before a client is served. While many nodes join, the news of a node without clients travels slowly. This
    /// ends that, and waits for a short time until the members know this node. Cancel safe.
    pub async fn make_known(&self) {
        self.context.arrival.make_known().await;
    }

    /// Like [`Self::settle`], for the start of a node. It is left to [`Self::make_known`] if the node's news can wait.
    pub async fn settle_join(&self, limit: Duration) {
        let asking = request(&self.commands, |answer| Command::SettleJoin { limit, answer });
        let _late = tokio::time::timeout(limit, asking).await;
    }

    /// Waits while this node is in contact with its realm, but has not met it yet. Cancel safe.
    pub(crate) async fn finish_joining(&self) {
        self.join.finish().await;
    }

    /// Whether this node is in contact with its realm, but has not met it yet.
    pub fn is_joining(&self) -> bool {
        self.join.is_under_way()
    }

    /// How this node stands with its realm. Release a borrowed value at once.
    pub fn view(&self) -> watch::Receiver<Arc<RealmView>> {
        self.join.view()
    }

    /// Whether the other node is up.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        self.context.members.get(peer).is_some()
    }

    /// Waits while this node is joining, and the state of the nodes that it has found keeps arriving. Cancel safe.
    pub async fn catch_up(&self) {
        self.join.catch_up().await;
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

    /// Accepts the links of other nodes, and nothing else, on a listener such as that of
    /// [`Listener::bind_for_nodes`], until the mesh stops. They are admitted like those of [`Mesh::accept`].
    pub fn serve_nodes(&self, listener: Listener) {
        self.context.tasks.spawn(members_only::listen(Arc::clone(&self.context), listener));
    }

    /// Opens a channel to a member, on a link of its own. The channel fails when the member goes down or is expelled.
    pub async fn open_channel(&self, peer: PeerId, name: &str) -> Result<Channel, ChannelError> {
        channel::open(&self.context, peer, name).await
    }

    /// Sets the handler for the channels called `name` that members open. It must not block, and bounds their number.
    pub fn on_channel(&self, name: &'static str, handler: impl Fn(Channel) + Send + Sync + 'static) {
        self.context.channels.0.write().insert(name, Arc::new(handler));
    }

    /// Sets or removes a tag in this node's record. A value that is too long for the tag is left out, with a warning.
    pub fn set_tag(&self, tag: Tag, value: Option<String>) {
        self.context.tags.send_modify(|tags| _ = tags.set(tag, value));
    }

    /// Sets or removes a tag that has no value.
    pub fn set_flag(&self, flag: Tag, is_set: bool) {
        self.context.tags.send_modify(|tags| _ = tags.set_flag(flag, is_set));
    }

    /// The live and failed members that have this tag, sorted by id.
    pub fn tagged(&self, tag: Tag) -> Vec<Tagged> {
        let live: Vec<_> = self.context.members.with_tag(tag).iter().map(|member| member.record.load_full()).collect();
        let failed: Vec<_> = self.context.knowledge().failures().map(|(record, _)| Arc::clone(record)).collect();
        let records = live.iter().map(|record| (record, true)).chain(failed.iter().map(|record| (record, false)));
        let tagged = records.filter_map(|(record, up)| {
            let (value, name) = (tag.of(&record.info)?.to_owned(), Tag::Name.of(&record.info).map(str::to_owned));
            Some(Tagged { peer: record.peer(), name, value, up })
        });
        let mut tagged: Vec<_> = tagged.collect();
        // The sort is stable, so a member that has just returned keeps its live entry.
        tagged.sort_by_key(|member| member.peer);
        tagged.dedup_by_key(|member| member.peer);
        tagged
    }

    /// The live and failed members that say that their key ends with their process, sorted by id.
    pub fn with_unsaved_key(&self) -> Vec<PeerId> {
        let unsaved = self.tagged(Tag::Traits).into_iter().filter(|node| !Trait::SavedKey.is_among(&node.value));
        unsaved.map(|node| node.peer).collect()
    }

    /// The live members that have this tag, sorted.
    pub(crate) fn live_with(&self, tag: Tag) -> Vec<PeerId> {
        let mut live: Vec<_> = self.context.members.read_tagged(tag, |tagged| tagged.iter().copied().collect());
        live.sort_unstable();
        live
    }

    /// Whether a live member has this tag.
    pub(crate) fn has_live_with(&self, tag: Tag) -> bool {
        self.context.members.read_tagged(tag, |tagged| !tagged.is_empty())
    }

    /// At most `limit` live members. Those of `preferred` come first.
    pub fn some_members(&self, preferred: &[PeerId], limit: usize) -> Vec<NodeInfo> {
        let mut members: Vec<_> = preferred.iter().filter_map(|peer| self.context.members.get(peer)).collect();
        members.extend(self.context.members.some(limit).into_iter().filter(|other| !preferred.contains(&other.peer)));

        members.iter().take(limit).map(|member| tags::split(&member.record.load().info).1).collect()
    }

    /// Whether the realm is so large that this node stays in contact only with a few neighbours.
    pub fn is_large(&self) -> bool {
        self.context.overlay.neighbours().is_some()
    }

    /// This node's neighbours in a large realm, if they all have this tag.
    pub(crate) fn neighbours_with(&self, tag: Tag) -> Option<Vec<PeerId>> {
        let neighbours = self.context.overlay.neighbours()?;
        let mut members = neighbours.iter().filter_map(|peer| self.context.members.get(peer));
        members.all(|member| tag.is_in(&member.record.load().info)).then(|| neighbours.to_vec())
    }

    /// Signals whenever a member comes up, goes down, or changes its addresses or tags. In a large realm, a burst of
    /// changes is signalled with pauses of 2 ms for each member.
    pub fn members_changed(&self) -> watch::Receiver<()> {
        self.context.members.watchers.subscribe()
    }

    /// How often a member has gone without a goodbye, or has come back. It rises before [`Self::members_changed`] signals.
    pub fn faults(&self) -> u64 {
        self.context.members.faults.load(Ordering::Relaxed)
    }

    pub(crate) fn counters(&self) -> &MeshCounters {
        &self.context.counters
    }

    /// The records of the live members.
    pub(crate) fn records(&self) -> Vec<Arc<Record>> {
        self.context.members.records()
    }

    pub(crate) fn overlay(&self) -> &Overlay {
        &self.context.overlay
    }

    /// Connects to a node that has just been admitted.
    pub(crate) async fn introduce(&self, peer: PeerId) {
        let _stopped = self.commands.send(Command::Introduce(peer)).await;
    }

    /// Removes the members and overlay connections that the access list no longer admits.
    pub(crate) async fn apply_filters(&self, expelled: Vec<PeerId>) {
        let _stopped = self.commands.send(Command::ApplyFilter { expelled }).await;
        self.context.overlay.apply_filter().await;
    }

    /// Waits until all members that are up now know of every subscription made before, at most for `deadline`.
    ///
    /// Cancel safe.
    pub async fn settle(&self, deadline: Duration) -> Settled {
        // The membership answers a little earlier, with the number of members that are really missing.
        let asking = request(&self.commands, |answer| Command::Settle { limit: deadline - deadline / 20, answer });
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
                let (name, info) = tags::split(&record.info);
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

    /// The members that have failed without a goodbye, sorted by id.
    pub fn lost_peers(&self) -> Vec<LostPeer> {
        let knowledge = self.context.knowledge();
        let lost = knowledge.failures().map(|(record, since)| (tags::split(&record.info), since));
        let mut lost: Vec<_> = lost.map(|((name, info), since)| LostPeer { name, info, since }).collect();
        drop(knowledge);

        // It may have come back since.
        lost.retain(|lost| !self.is_member(&lost.info.peer));
        lost
    }

    /// The members that have work waiting but cannot be dialled, sorted by id. Cheap to call.
    pub fn blocked(&self) -> Vec<Blocked> {
        let mut blocked: Vec<_> = self.context.members.list().iter().filter_map(|member| member.blocked()).collect();
        blocked.sort_unstable_by_key(|blocked| blocked.peer);
        blocked
    }

    /// The members that are blocked, and those that only others reach, sorted by id. This node may not know the
    /// subscriptions of the latter, so it can't tell whether there is work for them.
    pub fn unlinked(&self) -> Vec<Blocked> {
        let mut all = self.blocked();
        for Unreached { peer, since, last } in self.context.overlay.status().unreached {
            let Some(since) = self.context.members.get(&peer).map(|member| member.since.max(since)) else { continue };
            if last.saturating_duration_since(since) >= NO_PATH {
                all.push(Blocked { peer, since, reason: "no path to it, directly or through another node".to_owned() });
            }
        }
        all.sort_by_key(|blocked| blocked.peer);
        all.dedup_by_key(|blocked| blocked.peer);
        all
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
                ("dials_waiting", status.dials_waiting as u64),
                ("address_book", status.address_book as u64),
                ("table", status.table as u64),
                ("provided", status.provided as u64),
                ("records", status.records as u64),
                ("relays", status.relays.len() as u64),
                ("reservations", status.reservations as u64),
                ("carried", status.carried as u64),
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
            let mut held = held(&context.membership.load());
            let knowledge = context.knowledge();
            held.extend([("missing", knowledge.missing().count() as u64), ("cut_off", knowledge.is_cut_off().into())]);
            held
        });
        let context = Arc::clone(&self.context);
        readings.counters("mesh", "Events of the links between nodes", move || context.counters.each());
    }

    /// Stops at once, without a goodbye. The other members detect it as a failure.
    pub async fn stop(&self) {
        self.cancel();
        self.context.tasks.close();
        self.context.tasks.wait().await;
    }

    /// Like [`Mesh::stop`], but does not wait for the tasks, and needs no runtime.
    pub fn cancel(&self) {
        self.context.stop.cancel();
        // A handler may hold a clone of the mesh.
        self.context.channels.0.write().clear();
    }
}
