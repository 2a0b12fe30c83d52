//! What the handle, the tasks and the threads of the log share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use sinew_access::SharedAccess;
use sinew_membership::view::RealmView;
use sinew_observe::{Counter, Histogram};
use sinew_store::{Record, Space, Store, Tables, Vote};
use sinew_stream::Calendar;
use sinew_wire::PeerId;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::arrival::Arrival;
use crate::cache::Cache;
use crate::channel::Channel;
use crate::consensus::members::Members;
use crate::consensus::message::Envelope;
use crate::consensus::overview::Overview;
use crate::error::{LogError, Result};
use crate::host;
use crate::network::{LogId, Network, NodeLocation, Peer, PeerPath, Purpose, Tag};
use crate::notice::{Claim, Notice, Standing};
use crate::outage::Outage;
use crate::proposals::Proposals;
use crate::retired::Retired;
use crate::seen::Seen;
use crate::status::{Recovery, RecoveryMode, Status};
use crate::verdict::{Tags, Verdict, judge};

/// How long a request waits for a leader or for another node.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the log's files are in a node's data directory.
pub fn store_directory(data_dir: &Path) -> PathBuf {
    data_dir.join("store").join("0")
}

/// The node that a log runs on.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Its identity.
    pub node: PeerId,
    /// Its name.
    pub name: String,
    /// Its realm.
    pub realm: String,
    /// Its region. Replicas are spread over regions first.
    pub region: String,
    /// Its host name. Replicas are spread over hosts next.
    pub host: String,
    /// Without a data directory, it cannot have a replica.
    pub data_dir: Option<PathBuf>,
    /// Where it saves the realm's streams if it has no data directory.
    pub user_catalog: Option<PathBuf>,
    /// The memory for the end of the log. The replica's other caches and buffers are in proportion to it.
    pub cache_bytes: usize,
    /// Whether the data directory ends with a reboot or with its container.
    pub is_ephemeral: bool,
    /// When it takes a replica.
    pub offer: Offer,
    /// A replica that is down for this long is replaced, and a member that is up for this long counts as staying.
    pub heal_after: Duration,
    /// The operator's word on whether the realm has a store.
    pub expected: Option<bool>,
    /// Whether the realm's store is to come from a backup, and must not be created.
    pub expects_backup: bool,
    /// The node's access list, whose version a backup records.
    pub access: SharedAccess,
    /// Whether it has been a member of the realm before this start.
    pub remembers_members: bool,
}

/// When a node takes a replica of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Offer {
    /// Whenever the store needs one.
    Auto,
    /// If somebody asks for replicas, or no better node can create the store.
    #[default]
    OnRequest,
    /// Not at all. It keeps a replica that it has.
    Never,
}

/// The role of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// Whether a replica is running here.
    pub replica: bool,
    /// Whether the local replica is still catching up, or its disk is full or hangs. Reads then go to the leader.
    pub paused: bool,
    /// The leader, if the local replica knows one.
    pub leader: Option<PeerId>,
    /// Whether this node is the leader, has applied everything from earlier terms, and has switched an old log.
    pub leading: bool,
    /// The Raft term.
    pub term: u64,
    /// The number of replicas that vote.
    pub voters: u8,
    /// Whether this node drains, and the voters that go on are no majority.
    pub stopping: bool,
    /// Whether another draining node could not store its last messages without the local replica.
    pub needed: bool,
}

/// An input of the replica's task.
#[derive(Debug)]
pub(crate) enum Event {
    Message(PeerId, Box<Envelope>),
    /// A node has opened a link, in this run of its replica.
    Connected(PeerId, u64),
    Written,
    Flushed,
    /// Asks to seal the active file.
    Seal,
    Fetched(Vec<Record>),
    /// Replaces the members, if they are still the first value.
    Change(Box<(Members, Members)>),
    Failed(LogError),
}

/// An input of the supervisor.
#[derive(Debug)]
pub(crate) enum Command {
    Create { log: u64, format: u8, automatic: bool, reply: oneshot::Sender<Result<()>> },
    Join { source: PeerId, id: LogId },
    Leave,
    Recover { mode: RecoveryMode, reply: oneshot::Sender<Result<Recovery>> },
}

#[derive(Debug, Clone)]
pub(crate) struct Running {
    pub(crate) store: Arc<Store>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) events: mpsc::Sender<Event>,
}

impl Running {
    /// Runs a read on a blocking thread. Damage that it finds stops the replica.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> sinew_store::Result<T> + Send + 'static,
    ) -> Result<T> {
        let store = Arc::clone(&self.store);
        let result = blocking(move || Ok(read(&store)?)).await;
        if let Err(damage @ LogError::Damaged(_)) = &result {
            let _already_stopped = self.events.send(Event::Failed(damage.clone())).await;
        }
        result
    }
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    host::blocking(work).await.map_err(LogError::unavailable)?
}

#[derive(Debug, Clone, Default)]
pub(crate) enum Phase {
    #[default]
    Absent,
    Starting,
    Copying,
    Running(Running),
    Stopped(LogError),
}

/// The replica on this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Local {
    pub(crate) phase: Phase,
    /// As it was when the replica started.
    pub(crate) vote: Option<Vote>,
}

/// What the replica's task and the rest of the node tell each other about the time.
#[derive(Debug, Default)]
pub(crate) struct Time {
    /// The log's time and calendar, a moment ago.
    pub(crate) now: u64,
    pub(crate) calendar: Arc<Calendar>,
    /// When that was.
    pub(crate) read_at: Option<Instant>,
    /// The hub's clock, and when it was told.
    pub(crate) hub: Option<(u64, Instant)>,
    /// An operator has just confirmed the date.
    pub(crate) is_confirmed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) fsync: Histogram,
    pub(crate) elections: Counter,
    pub(crate) batches: Counter,
    pub(crate) checkpoints: Counter,
    pub(crate) rewritten_bytes: Counter,
    pub(crate) copied_bytes: Counter,
    pub(crate) unsent: Counter,
    pub(crate) refused: Counter,
    pub(crate) channels_refused: Counter,
    pub(crate) replacements: Counter,
    pub(crate) failures: Counter,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: LogConfig,
    pub(crate) network: Option<Arc<dyn Network>>,
    /// Without a network it never changes, and its sender is gone.
    realm: watch::Receiver<Arc<RealmView>>,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) local: watch::Sender<Local>,
    pub(crate) view: watch::Sender<View>,
    pub(crate) outage: watch::Sender<Option<Outage>>,
    pub(crate) overview: Mutex<Overview>,
    pub(crate) time: Mutex<Time>,
    pub(crate) proposals: Mutex<Proposals>,
    /// Signals that `proposals` has shrunk.
    pub(crate) room: Notify,
    /// Wakes the replica's task for a proposal or a read.
    pub(crate) wake: Notify,
    pub(crate) cache: RwLock<Cache>,
    pub(crate) read_tickets: AtomicU64,
    pub(crate) readable: watch::Sender<u64>,
    /// A committed batch that is at least as new as what the readable tickets have waited for.
    pub(crate) readable_index: AtomicU64,
    /// Each backup that is read from this replica holds a clone.
    pub(crate) backups: Arc<()>,
    /// Held while this node checks that it may create the log.
    pub(crate) creating: tokio::sync::Mutex<()>,
    /// When this process created the log.
    pub(crate) created: Mutex<Option<Instant>>,
    /// What this node remembers of the realm's store.
    pub(crate) seen: watch::Sender<Seen>,
    /// The claim of the local replica. Lock it before `seen` and `notice`.
    claim: Mutex<Option<Claim>>,
    notice: Mutex<Option<Notice>>,
    /// Whether this node had one of several replicas when it last ran.
    pub(crate) had_replica: bool,
    pub(crate) arrival: Mutex<Arrival>,
    pub(crate) retired: Retired,
    /// The count of copied bytes when the latest copy began.
    pub(crate) copied_before: AtomicU64,
    pub(crate) draining: AtomicBool,
    /// The draining node has nothing more to store.
    pub(crate) finished: AtomicBool,
    /// The messages that were deleted by number up to this batch have left the files.
    pub(crate) erased_through: AtomicU64,
    /// The size of the last state file that this node has written.
    pub(crate) state_bytes: AtomicU64,
    /// Damage in the log files that the replica has found since it last started.
    pub(crate) damage: Mutex<Option<String>>,
    pub(crate) stop: CancellationToken,
    pub(crate) counters: Counters,
}

impl Shared {
    pub(crate) fn new(config: LogConfig, network: Option<Arc<dyn Network>>, commands: mpsc::Sender<Command>) -> Self {
        let data_dir = config.data_dir.as_ref().filter(|_| network.is_some());
        let last_seen = data_dir.map(|path| crate::seen::load(path, &config.realm)).unwrap_or_default();
        let arrival = Arrival::new(data_dir.is_some() && last_seen.replicas.is_empty());
        let retired = Retired::load(config.data_dir.as_deref(), &config.realm);
        Self {
            config,
            realm: network.as_ref().map_or_else(|| watch::channel(RealmView::standalone().into()).1, |it| it.view()),
            network,
            commands,
            local: watch::Sender::default(),
            view: watch::Sender::default(),
            outage: watch::Sender::default(),
            overview: Mutex::default(),
            time: Mutex::default(),
            proposals: Mutex::default(),
            room: Notify::new(),
            wake: Notify::new(),
            cache: RwLock::default(),
            read_tickets: AtomicU64::new(0),
            readable: watch::Sender::default(),
            readable_index: AtomicU64::new(0),
            backups: Arc::default(),
            creating: tokio::sync::Mutex::default(),
            had_replica: last_seen.own,
            created: Mutex::default(),
            seen: watch::Sender::new(last_seen),
            claim: Mutex::default(),
            notice: Mutex::default(),
            arrival: Mutex::new(arrival),
            retired,
            copied_before: AtomicU64::new(0),
            draining: AtomicBool::new(false),
            finished: AtomicBool::new(false),
            erased_through: AtomicU64::new(0),
            state_bytes: AtomicU64::new(0),
            damage: Mutex::default(),
            stop: CancellationToken::new(),
            counters: Counters::default(),
        }
    }

    /// The capacity of the disk with the data directory.
    pub(crate) fn space(&self) -> Option<Space> {
        host::space(self.config.data_dir.as_ref()?).ok()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.local.borrow().phase.clone()
    }

    pub(crate) fn has_replica(&self) -> bool {
        !matches!(self.local.borrow().phase, Phase::Absent)
    }

    pub(crate) fn running(&self) -> Result<Running> {
        if let Phase::Running(running) = self.phase() { Ok(running) } else { Err(LogError::not_running()) }
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.view.borrow().leading
    }

    pub(crate) fn members(&self) -> Members {
        self.overview.lock().members.clone()
    }

    /// `None` also if the files are too damaged to tell.
    pub(crate) fn log_id(&self) -> Option<LogId> {
        self.local.borrow().vote.map(LogId::of).filter(|id| id.log != 0)
    }

    pub(crate) fn has_backup(&self) -> bool {
        self.local.borrow().vote.is_some_and(|vote| vote.condition == sinew_store::Condition::Backup)
    }

    pub(crate) fn set_vote(&self, vote: Option<Vote>) {
        self.local.send_modify(|local| local.vote = vote);
        // In this order: no node may see the replica without its claim.
        if vote.is_some() {
            self.renew_claim();
        }
        if let Some(network) = &self.network {
            network.set_tag(Tag::Replica, self.log_id().map(LogId::tag));
        }
    }

    pub(crate) fn set_view(&self, view: View) {
        self.proposals.lock().set_term(view.leading.then_some(view.term));
        self.view.send_replace(view);
        self.room.notify_waiters();
    }

    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.network.iter().flat_map(|network| network.peers()).collect()
    }

    /// Whether the node is up in the mesh, whatever its replica does.
    pub(crate) fn is_member_up(&self, node: PeerId) -> bool {
        node == self.config.node || self.paths().iter().any(|path| path.node == node)
    }

    pub(crate) fn is_newcomer(&self) -> bool {
        self.arrival.lock().is_within(self.config.heal_after)
    }

    /// Only this node knows what the backup requires, so until then no other node gets a replica.
    pub(crate) fn awaits_access_list(&self) -> bool {
        self.config.access.load().is_older_than_backup()
    }

    pub(crate) fn realm(&self) -> Arc<RealmView> {
        Arc::clone(&self.realm.borrow())
    }

    pub(crate) fn watch_realm(&self) -> watch::Receiver<Arc<RealmView>> {
        self.realm.clone()
    }

    pub(crate) fn paths(&self) -> Vec<PeerPath> {
        self.network.iter().flat_map(|network| network.paths()).collect()
    }

    pub(crate) fn locations(&self) -> Vec<NodeLocation> {
        self.network.iter().flat_map(|network| network.locations()).collect()
    }

    pub(crate) fn tags(&self) -> Tags {
        let Some(network) = &self.network else { return Tags::default() };
        let replicas = network.tagged(Tag::Replica).into_iter();
        let notices = network.tagged(Tag::Notice).into_iter().filter(|(peer, _)| peer.up);
        Tags {
            replicas: replicas.filter_map(|(peer, tag)| Some((peer, LogId::from_tag(&tag)?))).collect(),
            notices: notices.filter_map(|(peer, tag)| Some((peer, Notice::from_tag(&tag)?))).collect(),
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.verdict_for(*self.claim.lock())
    }

    fn verdict_for(&self, own: Option<Claim>) -> Verdict {
        let tags = self.tags();
        let has_replica = self.has_replica();
        let mut verdict = Verdict::default();
        self.seen.send_if_modified(|seen| {
            let before = seen.clone();
            verdict = judge(seen, own, &tags);
            seen.own = has_replica && !verdict.replicas.is_empty();
            *seen != before
        });
        verdict
    }

    /// See [`Verdict::replicas`].
    pub(crate) fn other_replicas(&self) -> Vec<(Peer, LogId)> {
        self.verdict().replicas
    }

    /// Notes that this log is no guest, for as long as this node's inviters stay the same.
    pub(crate) fn accept(&self, log: u64) {
        let accepted = self.network.as_ref().map(|_| (log, self.realm().addresses().configured.clone()));
        self.seen.send_modify(|seen| seen.accepted = accepted);
    }

    pub(crate) fn is_accepted(&self, log: u64) -> bool {
        let inviters = self.realm().addresses().configured.clone();
        inviters.is_empty() || self.seen.borrow().accepted == Some((log, inviters))
    }

    /// Announces the claim of the local replica, and lets it take writes only while it wins.
    pub(crate) fn renew_claim(&self) {
        let mut claim = self.claim.lock();
        *claim = self.log_id().map(|LogId { log, .. }| {
            let standing = if self.is_accepted(log) { Standing::Host } else { Standing::Guest };
            // A replica that is still loading must not lose for that reason.
            let remembered = self.seen.borrow().winner.filter(|winner| winner.log == log);
            let voters = match self.view.borrow().voters {
                0 => remembered.map_or(1, |winner| winner.voters),
                voters => voters,
            };
            Claim { log, standing, voters }
        });

        let refusal = self.defeat(&self.verdict_for(*claim));
        let before = std::mem::replace(&mut self.proposals.lock().refusal, refusal.clone());
        if let (None, Some(cause)) = (before, &refusal) {
            tracing::error!(%cause, "this node's replica refuses writes");
        }

        let lost = self.seen.borrow().lost;
        self.edit_notice(|notice| match *claim {
            Some(claim) => {
                let rest = notice.unwrap_or_else(|| Notice::new(claim));
                Some(Notice { claim, lost, yields: refusal.is_some(), last_on: None, ..rest })
            }
            None => notice.filter(|notice| notice.last_on.is_some()),
        });
    }

    /// Why the local replica's log takes no writes, if it has lost against another one.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.proposals.lock().refusal.clone()
    }

    fn defeat(&self, verdict: &Verdict) -> Option<String> {
        let winner = verdict.beaten_by.as_ref()?;
        let directory = store_directory(self.config.data_dir.as_ref()?);
        // Nodes on one host have the same name by default.
        let namesake = if *winner == self.config.name { "another node that is also named " } else { "" };
        let mut text = format!(
            "the realm has two logs, and the one on {} gives way to the one on {namesake}{winner}. Stop its nodes, \
             move {} away on each, start them, and bring the data over with `sinew stream import DIRECTORY`",
            self.config.name,
            directory.display()
        );
        if verdict.last_on.is_some() {
            text += ". If the other log is gone for good, pass `--without all` to `sinew stream create` instead";
        }
        Some(text)
    }

    pub(crate) fn notice(&self) -> Option<Notice> {
        self.notice.lock().clone()
    }

    pub(crate) fn edit_notice(&self, edit: impl FnOnce(Option<Notice>) -> Option<Notice>) {
        let mut notice = self.notice.lock();
        let edited = edit(notice.clone());
        if let Some(network) = self.network.as_ref().filter(|_| edited != *notice) {
            network.set_tag(Tag::Notice, edited.as_ref().map(Notice::tag));
        }
        *notice = edited;
    }

    pub(crate) async fn open(&self, node: PeerId, purpose: Purpose) -> Result<Channel> {
        let unreachable = |cause: &str| LogError::Unavailable(format!("cannot reach node {}: {cause}", node.short()));
        let network = self.network.as_ref().ok_or_else(|| unreachable("this node is standalone"))?;
        let link = timeout(REQUEST_TIMEOUT, network.open(node)).await.map_err(|_| unreachable("timed out"))?;
        let channel = Channel::over(link.map_err(|cause| unreachable(&cause))?, None);
        channel.send_json(&purpose).await?;
        Ok(channel)
    }

    pub(crate) async fn command<T>(&self, command: impl FnOnce(oneshot::Sender<Result<T>>) -> Command) -> Result<T> {
        let (reply, result) = oneshot::channel();
        let _reported_below = self.commands.send(command(reply)).await;
        result.await.map_err(|_| LogError::unavailable("the node is shutting down"))?
    }

    pub(crate) async fn read_index(&self) -> Result<()> {
        let ticket = self.read_tickets.fetch_add(1, Ordering::SeqCst) + 1;
        let mut readable = self.readable.subscribe();
        self.wake.notify_one();
        let confirmed = timeout(REQUEST_TIMEOUT, readable.wait_for(|readable| *readable >= ticket)).await.is_ok();
        // While a replica restarts, the application's state is older than it was.
        match *self.view.borrow() {
            View { replica: true, .. } if confirmed => Ok(()),
            View { leader: Some(leader), .. } if leader != self.config.node => {
                Err(LogError::Unavailable(format!("the replica on {} lags behind its leader", self.config.name)))
            }
            _ => Err(LogError::no_leader()),
        }
    }

    /// A fault of this node that does not pass by itself.
    pub(crate) fn fault(&self) -> Option<String> {
        let name = &self.config.name;
        match self.phase() {
            Phase::Stopped(LogError::Damaged(cause)) => Some(format!(
                "the replica on {name} is stopped: {cause}. A leader can repair it only while a majority of the replicas \
                 is intact and up. If too many are damaged or lost for good, run `sinew store recover`, on an intact one \
                 if there is any"
            )),
            Phase::Stopped(cause) => Some(format!("the replica on {name} is stopped: {cause}")),
            Phase::Running(_) => self.refusal().or_else(|| self.overview.lock().isolation(self.config.node)),
            _ => self.refusal(),
        }
    }

    pub(crate) fn status(&self) -> Option<Status> {
        let busy = |activity| Status {
            problem: Some(format!("the replica on {} is {activity}", self.config.name)),
            ..Status::default()
        };
        let status = match self.phase() {
            Phase::Absent => return None,
            Phase::Starting => busy("starting"),
            Phase::Copying => busy("copying files from the leader"),
            Phase::Stopped(_) => Status::default(),
            Phase::Running(running) => {
                let overview = self.overview.lock().clone();
                let unconfirmed_ms = self.time.lock().calendar.unconfirmed_ms();
                Status {
                    unconfirmed_ms,
                    bytes: running.store.bytes(),
                    index_bytes: running.tables.sizes().stored_bytes,
                    ..overview.status()
                }
            }
        };
        let log = self.log_id().map(|id| format!("{:016x}", id.log)).unwrap_or_default();
        let may_fail = status.may_fail.filter(|_| self.refusal().is_none());
        Some(Status { log, may_fail, problem: self.fault().or(status.problem), ..status })
    }
}
