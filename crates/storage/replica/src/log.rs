//! The handle of the log.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_membership::view::RealmView;
use sinew_observe::{Health, Readings};
use sinew_wire::PeerId;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::DropGuard;
use tokio_util::task::TaskTracker;

use crate::backup::Parts;
use crate::channel::Channel;
use crate::consensus::core::JOINT_STOP_MS;
use crate::error::{LogError, Result};
use crate::health::StoreHealth;
use crate::hold::Hold;
use crate::machine::{Application, Location, extent};
use crate::manage::{accept, announce, create, leave, locate, operator, rollout, supervisor};
use crate::network::{Network, Purpose};
use crate::news::News;
use crate::outage::Outage;
use crate::proposals::{Lane, Proposal, Turn};
use crate::shared::{Command, LogConfig, Phase, Shared, View};
use crate::status::{Retirement, Status};

/// Capacity of the supervisor's queue. Operators' requests wait when it is full, and invitations are repeated.
const COMMANDS: usize = 4;
/// Further channels from other nodes are closed at once.
const MAX_CHANNELS: usize = 4_096;
/// How long a node waits for its replica to start. While the log has no leader, it waits long enough for a slow disk.
const START_WAIT: Duration = Duration::from_secs(5);
const LONGEST_START_WAIT: Duration = Duration::from_secs(60);

/// The realm's log, from any node. Without a local replica it has no timer, thread or file.
#[derive(Debug, Clone)]
pub struct Log {
    shared: Arc<Shared>,
    startup: Arc<Startup>,
}

#[derive(Debug)]
struct Startup {
    commands: Mutex<Option<mpsc::Receiver<Command>>>,
    /// Weak, because the application holds the log.
    application: OnceLock<Weak<dyn Application>>,
    supervisor: TaskTracker,
}

impl Log {
    /// A standalone node has no `network`.
    pub fn new(config: LogConfig, network: Option<Arc<dyn Network>>) -> Self {
        let (commands, receiver) = mpsc::channel(COMMANDS);
        let startup = Startup {
            commands: Mutex::new(Some(receiver)),
            application: OnceLock::new(),
            supervisor: TaskTracker::new(),
        };
        Self { shared: Arc::new(Shared::new(config, network, commands)), startup: Arc::new(startup) }
    }

    /// Starts the local replica in the background, if there is one. Dropping the guard stops the log.
    #[must_use]
    pub fn start(&self, application: Arc<dyn Application>, health: Health) -> DropGuard {
        if let Some(commands) = self.startup.commands.lock().take() {
            self.startup.application.get_or_init(|| Arc::downgrade(&application));
            let announcing = announce::run(Arc::clone(&self.shared), Arc::clone(&application), health.clone());
            let supervisor = supervisor::Supervisor::new(Arc::clone(&self.shared), application, health.clone());
            rollout::start(&self.shared, &health);
            tokio::spawn(self.shared.stop.clone().run_until_cancelled_owned(announce::keep_saved(&self.shared)));
            tokio::spawn(self.shared.stop.clone().run_until_cancelled_owned(announcing));
            self.startup.supervisor.spawn(supervisor.run(commands));
        }
        self.shared.stop.clone().drop_guard()
    }

    /// The handler for links that other nodes open with [`Network::open`]. Call it after [`Log::start`].
    pub fn acceptor(&self) -> impl Fn(sinew_connection::Channel) + Send + Sync + use<> {
        let (shared, application) = (Arc::downgrade(&self.shared), self.startup.application.get().cloned());
        let slots = Arc::new(Semaphore::new(MAX_CHANNELS));
        move |link| {
            let application = application.as_ref().and_then(Weak::upgrade);
            let Some((shared, application)) = shared.upgrade().zip(application) else { return };
            let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
                shared.counters.channels_refused.inc();
                return;
            };
            let (stop, channel) = (shared.stop.clone(), Channel::over(link, Some(slot)));
            tokio::spawn(stop.run_until_cancelled_owned(accept::serve(shared, application, channel)));
        }
    }

    /// Waits until a local replica runs, and leads if it is the only one.
    pub(crate) async fn started(&self) {
        let (shared, begun) = (&self.shared, clock::now());
        let (mut applied, mut advanced) = (0, begun);
        while clock::since(begun) < LONGEST_START_WAIT {
            match shared.phase() {
                Phase::Starting => {
                    if clock::since(begun) >= START_WAIT && locate::leader(shared).await.is_ok() {
                        return;
                    }
                    advanced = clock::now();
                }
                Phase::Running(_) if shared.members().replicas.len() == 1 && !shared.is_leading() => {
                    let latest = self.status().map_or(0, |status| status.applied);
                    if std::mem::replace(&mut applied, latest) != latest {
                        advanced = clock::now();
                    } else if clock::since(advanced) >= START_WAIT {
                        // It may never lead, as with a full disk, and then the operator must get in.
                        return;
                    }
                }
                _ => return,
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Whether another node has a replica, or had one when this node or a member last saw it.
    pub(crate) fn is_elsewhere(&self) -> bool {
        let verdict = self.shared.verdict();
        !verdict.replicas.is_empty() || verdict.last_on.is_some()
    }

    /// Whether there is any sign of the log: files here, even those of a backup, or [`Log::is_elsewhere`].
    pub(crate) fn exists(&self) -> bool {
        self.shared.log_id().is_some() || matches!(self.shared.phase(), Phase::Starting) || self.is_elsewhere()
    }

    pub(crate) fn has_backup(&self) -> bool {
        self.shared.has_backup()
    }

    /// The name of a node that waits for a backup to be restored. It may be this node.
    pub(crate) fn restore_awaited_by(&self) -> Option<String> {
        Hold::restore(&self.shared).map(|hold| hold.node)
    }

    pub(crate) fn network(&self) -> Option<&dyn Network> {
        self.shared.network.as_deref()
    }

    pub(crate) fn realm(&self) -> Arc<RealmView> {
        self.shared.realm()
    }

    pub(crate) fn news(&self) -> News {
        News::of(&self.shared)
    }

    /// The members that can be asked for the stored topics. Those that have or remember the log come first.
    pub(crate) fn informants(&self) -> Vec<PeerId> {
        let replicas = self.shared.other_replicas();
        let is_replica = |node| replicas.iter().any(|(peer, _)| peer.node == node);
        let tags = self.shared.tags();

        let mut peers = self.shared.peers();
        peers.retain(|peer| peer.up);
        // A replica of another log knows other streams.
        peers.retain(|peer| is_replica(peer.node) || tags.replicas.iter().all(|(other, _)| other.node != peer.node));
        peers.sort_by_cached_key(|peer| (!is_replica(peer.node), tags.notice_of(peer).is_none()));
        peers.into_iter().map(|peer| peer.node).collect()
    }

    /// Waits until [`Log::is_elsewhere`]. Cancel safe.
    pub(crate) async fn found_elsewhere(&self) {
        let Some(network) = &self.shared.network else { return std::future::pending().await };
        let mut changes = network.changes();
        while !self.is_elsewhere() {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Waits until another log becomes the realm's. Cancel safe.
    pub(crate) async fn superseded(&self) {
        let mut seen = self.shared.seen.subscribe();
        let before = seen.borrow().winner.map(|claim| claim.log);
        let _never_closed = seen.wait_for(|seen| seen.winner.map(|claim| claim.log) != before).await;
    }

    /// The nodes that have a replica or might take one, including those that are down.
    pub(crate) fn known_nodes(&self) -> usize {
        let voters = self.shared.seen.borrow().winner.map_or(0, |claim| claim.voters);
        let counts = StoreHealth::of(&self.shared).unwrap_or_default().counts;
        let replicas = voters.max(counts.copies.saturating_add(counts.missing));
        usize::from(replicas).max(self.shared.peers().len() + 1)
    }

    pub(crate) fn config(&self) -> &LogConfig {
        &self.shared.config
    }

    pub(crate) fn why_unavailable(&self) -> LogError {
        locate::why_unavailable(&self.shared)
    }

    /// The log's time a moment ago, if this node leads.
    pub(crate) fn time(&self) -> u64 {
        self.shared.time.lock().now
    }

    /// The date that the leader would give a message now, by one of the calendar's methods.
    pub(crate) fn date(&self, date_of: fn(&sinew_stream::Calendar, u64) -> u64) -> u64 {
        let time = self.shared.time.lock();
        date_of(&time.calendar, time.now + time.read_at.map_or(0, |at| clock::since(at).as_millis() as u64))
    }

    /// The hub's wall clock if this node has heard it, and otherwise its own.
    pub(crate) fn hub_date(&self) -> u64 {
        let hub = self.shared.time.lock().hub;
        hub.map_or_else(crate::host::wall_clock_ms, |(date, at)| {
            date.saturating_add(clock::since(at).as_millis() as u64)
        })
    }

    pub(crate) fn note_hub_clock(&self, date: u64) {
        self.shared.time.lock().hub = Some((date, clock::now()));
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        crate::metrics::export(&self.shared, readings);
    }

    /// Tells the other replicas of the drain. Passes the leadership on if the log keeps its majority, and waits up to
    /// `limit` for that.
    pub async fn hand_over(&self, limit: Duration) {
        self.shared.draining.store(true, Ordering::Relaxed);
        self.shared.wake.notify_one();
        let mut view = self.view();
        if view.borrow().voters > 1 {
            let passed = async { drop(view.wait_for(|view| !view.leading || view.stopping).await) };
            let heard = tokio::time::sleep(Duration::from_millis(JOINT_STOP_MS));
            let _timed_out = timeout(limit, async { tokio::join!(passed, heard) }).await;

            // Replicas that drain together are meant to stop the store.
            let View { stopping, needed, .. } = *view.borrow();
            if stopping && !needed {
                tracing::warn!("the store has no majority without this node, and stops until enough replicas are back");
            }
        }
    }

    /// Fails, with the reason, if the store would have no working majority without this node. Cancel safe.
    pub async fn may_stop(&self) -> Result<()> {
        leave::may_stop(&self.shared).await
    }

    /// Moves this node's replica to a free node, or else shrinks the log. Repeat it until it is [`Retirement::Done`], also
    /// after errors other than [`LogError::Refused`]. Unless it is refused, the node takes no replica from then on,
    /// also after a restart, until an operator adds it again. Cancel safe.
    pub async fn retire(&self) -> Result<Retirement> {
        leave::retire(&self.shared).await
    }

    /// Call it when the clients are gone. If the replicas stop together, it waits up to `limit` until the clients of the
    /// others are gone too. The leader stores the messages of all, so the others wait until it stops. Cancel safe.
    pub async fn wait_for_others(&self, limit: Duration) {
        let mut view = self.view();
        let _timed_out = timeout(limit, async {
            loop {
                let View { leading, needed, .. } = *view.borrow_and_update();
                self.shared.finished.store(!leading, Ordering::Relaxed);
                self.shared.wake.notify_one();
                if !needed || view.changed().await.is_err() {
                    return;
                }
            }
        })
        .await;
    }

    /// Whether [`Log::hand_over`] was called.
    pub(crate) fn is_draining(&self) -> bool {
        self.shared.draining.load(Ordering::Relaxed)
    }

    /// Whether the local replica is the only one, and its node does not drain.
    pub(crate) fn stays_alone(&self) -> bool {
        !self.is_draining() && self.shared.overview.lock().members.replicas.len() == 1
    }

    /// Stops the replica, and waits until its files are closed. Cancel safe.
    pub async fn stop(&self) {
        self.shared.stop.cancel();
        self.startup.supervisor.close();
        self.startup.supervisor.wait().await;
    }

    /// This node.
    pub fn node(&self) -> PeerId {
        self.shared.config.node
    }

    /// This node's role, and its changes.
    pub fn view(&self) -> watch::Receiver<View> {
        self.shared.view.subscribe()
    }

    pub(crate) fn outage(&self) -> watch::Receiver<Option<Outage>> {
        self.shared.outage.subscribe()
    }

    /// The log as the local replica sees it, if there is one.
    pub fn status(&self) -> Option<Status> {
        self.shared.status()
    }

    /// Queues an item for the leader's batches. The items of one lane are applied in this order. If the view's `term` or
    /// `leading` changes first, the outcome is unknown.
    pub fn propose(&self, item: &[u8], kind: Proposal, turn: Turn) -> Result<()> {
        let pushed = self.shared.proposals.lock().push(item, kind, turn);
        match pushed {
            Ok(true) => self.shared.wake.notify_one(),
            Ok(false) => {}
            Err(_) => _ = self.shared.counters.refused.inc(),
        }
        pushed.map(drop)
    }

    /// Waits until a proposal in this lane would not fail with [`LogError::Busy`]. Cancel safe.
    pub async fn room(&self, lane: Lane) {
        loop {
            let shrunk = self.shared.room.notified();
            if self.shared.proposals.lock().has_room(lane) {
                return;
            }
            shrunk.await;
        }
    }

    /// Waits up to 3 s until the local state includes all that was committed before the call. Cancel safe.
    pub async fn read_index(&self) -> Result<()> {
        self.shared.read_index().await
    }

    /// The bytes at a location, if they are in memory.
    pub fn cached(&self, at: Location) -> Option<Bytes> {
        self.shared.cache.read().get(at)
    }

    /// The bytes at each location, from memory or from the disk. Cancel safe.
    pub async fn read(&self, at: Vec<Location>) -> Result<Vec<Bytes>> {
        if let Some(cached) = at.iter().map(|at| self.cached(*at)).collect() {
            return Ok(cached);
        }
        let extents: Vec<_> = at.into_iter().map(extent).collect();
        self.shared.running()?.read(move |store| store.read(&extents)).await
    }

    /// The leader, which may be this node. Waits up to 3 s for one. Cancel safe.
    pub async fn leader(&self) -> Result<PeerId> {
        locate::leader(&self.shared).await
    }

    /// A node with a running replica: this one, else the leader, else any. Cancel safe.
    pub async fn any_replica(&self) -> Result<PeerId> {
        locate::any_replica(&self.shared).await
    }

    /// Opens a channel to the [`Application`] of another node.
    pub async fn connect(&self, node: PeerId) -> Result<Channel> {
        self.shared.open(node, Purpose::Application).await
    }

    /// Creates the log unless a member has one, and raises the number of replicas to `replicas`. All members but those
    /// in `without` must answer before a log is created. With 1, a single replica stays single, and 0 leaves the number
    /// to the log. Returns the names of the replicas' nodes.
    pub async fn ensure(&self, replicas: u8, without: &[String]) -> Result<Vec<String>> {
        create::ensure(&self.shared, without, replicas == 1).await?;
        operator::want(&self.shared, replicas).await
    }

    pub(crate) async fn backup(&self) -> Result<Parts> {
        Parts::open(&self.shared).await
    }

    /// Executes a `StoreRequest`. The request and the reply are JSON.
    pub async fn manage(&self, request: &[u8]) -> Result<Vec<u8>> {
        let unknown = |error| LogError::Refused(format!("the node does not know this request: {error}"));
        operator::execute(&self.shared, serde_json::from_slice(request).map_err(unknown)?).await
    }
}
