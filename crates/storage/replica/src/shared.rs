//! What the handle, the tasks and the threads of the log share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use sinew_observe::{Counter, Histogram};
use sinew_store::{Record, Store, Tables, Vote};
use sinew_wire::PeerId;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cache::Cache;
use crate::channel::Channel;
use crate::consensus::members::Members;
use crate::consensus::message::Envelope;
use crate::consensus::overview::Overview;
use crate::error::{LogError, Result};
use crate::network::{LogId, Network, Peer, Purpose};
use crate::proposals::Proposals;
use crate::status::{Recovery, RecoveryMode, Status};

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
    /// The memory for the end of the log. The replica's other caches and buffers are in proportion to it.
    pub cache_bytes: usize,
}

/// The role of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// Whether a replica is running here.
    pub replica: bool,
    /// Whether the local replica gets no batches, because its disk is full. Reads then go to the leader.
    pub paused: bool,
    /// The leader, if the local replica knows one.
    pub leader: Option<PeerId>,
    /// Whether this node is the leader, and has applied everything from earlier terms.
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
    Create { format: u8, reply: oneshot::Sender<Result<()>> },
    Join { source: PeerId, id: LogId },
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
    tokio::task::spawn_blocking(work).await.map_err(LogError::unavailable)?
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
    pub(crate) failures: Counter,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: LogConfig,
    pub(crate) network: Option<Arc<dyn Network>>,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) local: Mutex<Local>,
    pub(crate) view: watch::Sender<View>,
    pub(crate) overview: Mutex<Overview>,
    pub(crate) proposals: Mutex<Proposals>,
    /// Signals that `proposals` has shrunk.
    pub(crate) room: Notify,
    /// Wakes the replica's task for a proposal or a read.
    pub(crate) wake: Notify,
    pub(crate) cache: RwLock<Cache>,
    pub(crate) read_tickets: AtomicU64,
    pub(crate) readable: watch::Sender<u64>,
    /// Held while this node checks that it may create the log.
    pub(crate) creating: tokio::sync::Mutex<()>,
    /// The last replicas seen. They still count after all of them have left the realm.
    last_seen: Mutex<Vec<(Peer, LogId)>>,
    /// Whether this node had one of several replicas when it last ran.
    pub(crate) had_replica: bool,
    pub(crate) draining: AtomicBool,
    /// The draining node has nothing more to store.
    pub(crate) finished: AtomicBool,
    /// The messages that were deleted by number up to this batch have left the files.
    pub(crate) erased_through: AtomicU64,
    pub(crate) stop: CancellationToken,
    pub(crate) counters: Counters,
}

impl Shared {
    pub(crate) fn new(config: LogConfig, network: Option<Arc<dyn Network>>, commands: mpsc::Sender<Command>) -> Self {
        let data_dir = config.data_dir.as_ref().filter(|_| network.is_some());
        let last_seen = data_dir.map(|path| crate::seen::load(path, &config.realm)).unwrap_or_default();
        Self {
            config,
            network,
            commands,
            local: Mutex::default(),
            view: watch::Sender::default(),
            overview: Mutex::default(),
            proposals: Mutex::default(),
            room: Notify::new(),
            wake: Notify::new(),
            cache: RwLock::default(),
            read_tickets: AtomicU64::new(0),
            readable: watch::Sender::default(),
            creating: tokio::sync::Mutex::default(),
            had_replica: last_seen.own,
            last_seen: Mutex::new(last_seen.replicas),
            draining: AtomicBool::new(false),
            finished: AtomicBool::new(false),
            erased_through: AtomicU64::new(0),
            stop: CancellationToken::new(),
            counters: Counters::default(),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.local.lock().phase.clone()
    }

    pub(crate) fn has_replica(&self) -> bool {
        !matches!(self.local.lock().phase, Phase::Absent)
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
        self.local.lock().vote.map(LogId::of).filter(|id| id.log != 0)
    }

    pub(crate) fn has_backup(&self) -> bool {
        self.local.lock().vote.is_some_and(|vote| vote.condition == sinew_store::Condition::Backup)
    }

    pub(crate) fn set_vote(&self, vote: Option<Vote>) {
        self.local.lock().vote = vote;
        if let Some(network) = &self.network {
            network.set_tag(self.log_id().map(LogId::tag));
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

    pub(crate) fn is_joining(&self) -> bool {
        self.network.as_ref().is_some_and(|network| network.is_joining())
    }

    /// The other nodes that have a replica of any log.
    pub(crate) fn other_replicas(&self) -> Vec<(Peer, LogId)> {
        let tagged = self.network.iter().flat_map(|network| network.tagged());
        let tagged: Vec<_> = tagged.filter_map(|(peer, tag)| Some((peer, LogId::from_tag(&tag)?))).collect();
        let mut last_seen = self.last_seen.lock();
        if tagged.is_empty() {
            last_seen.iter_mut().for_each(|(peer, _)| peer.up = false);
        } else {
            *last_seen = tagged;
        }
        last_seen.clone()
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
        if confirmed && self.view.borrow().replica { Ok(()) } else { Err(LogError::no_leader()) }
    }

    /// A fault of this node that does not pass by itself.
    pub(crate) fn fault(&self) -> Option<String> {
        let name = &self.config.name;
        match self.phase() {
            Phase::Stopped(LogError::Damaged(cause)) => Some(format!(
                "the replica on {name} is stopped: {cause}. The leader will repair it; if there is none, run `sinew store recover`"
            )),
            Phase::Stopped(cause) => Some(format!("the replica on {name} is stopped: {cause}")),
            Phase::Running(_) => self.second_log().or_else(|| self.overview.lock().isolation()),
            _ => self.second_log(),
        }
    }

    fn second_log(&self) -> Option<String> {
        let own = self.log_id()?.log;
        let (peer, other) = self.other_replicas().into_iter().find(|(peer, id)| peer.up && id.log != own)?;
        Some(format!(
            "the realm has two logs: {own:016x} on {} and {:016x} on {}; stop the nodes of one and move their `store` directories away",
            self.config.name, other.log, peer.name
        ))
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
                Status {
                    bytes: running.store.bytes(),
                    index_bytes: running.tables.sizes().stored_bytes,
                    ..overview.status()
                }
            }
        };
        let log = self.log_id().map(|id| format!("{:016x}", id.log)).unwrap_or_default();
        Some(Status { log, problem: self.fault().or(status.problem), ..status })
    }
}
