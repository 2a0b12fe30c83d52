//! Starts and stops the replica of this node. Only this task touches the files while no replica runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use sinew_connection::clock;
use sinew_observe::{Check, Health, Scope};
use sinew_store::{Directory, Label, Vote};
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info, warn};

use super::calls::{Call, call};
use super::readiness::{CatchUp, Progress};
use super::room::{FullDisk, new_copy_helps};
use super::{copy, create, locate, place};
use crate::consensus::applied::flush_bytes;
use crate::consensus::core::Stop;
use crate::consensus::files;
use crate::consensus::members::{Members, Placement};
use crate::error::{LogError, Result};
use crate::host;
use crate::machine::Application;
use crate::network::LogId;
use crate::shared::{Command, Phase, Shared, blocking, store_directory};
use crate::status::{Recovery, RecoveryMode};

const REVIEW: Duration = Duration::from_millis(500);
/// The pause after a failure that may be temporary, such as a full disk.
const RETRY: Duration = Duration::from_secs(3);
/// How long a replica looks for the others, to learn whether it has been removed or superseded.
const SEARCH: Duration = Duration::from_secs(2);

/// The generation of a new log. A copy of a log supersedes the copies with a lower generation.
///
/// Operators inspect a backup by recovering it on a standalone node. That recovery picks a generation below this
/// constant, so that the backup can never supersede the live log.
pub(crate) const FIRST_GENERATION: u64 = 1 << 32;

struct Run {
    task: JoinHandle<std::result::Result<(), Stop>>,
    stop: CancellationToken,
    _placing: AbortOnDropHandle<()>,
}

pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    application: Arc<dyn Application>,
    health: Health,
    /// The health check. It is registered when this node first gets a replica.
    check: Option<Check>,
    catch_up: CatchUp,
    /// When the replica last started or was catching up. Its wait for a leader counts from here.
    busy_at: Instant,
    path: PathBuf,
    directory: Directory,
    run: Option<Run>,
    retry_at: Instant,
    full_disk: FullDisk,
    /// The log of which the directory holds nothing but an unfinished copy.
    first_copy: Option<LogId>,
}

impl Supervisor {
    pub(crate) fn new(shared: Arc<Shared>, application: Arc<dyn Application>, health: Health) -> Self {
        let path = shared.config.data_dir.as_deref().map(store_directory).unwrap_or_default();
        if host::may_exist(&path) {
            shared.local.send_modify(|local| local.phase = Phase::Starting);
        }
        let mut directory = host::directory(&path, shared.space());
        directory.cache_bytes = shared.config.cache_bytes;
        let catch_up =
            CatchUp { pending: shared.had_replica || (shared.has_replica() && !shared.other_replicas().is_empty()) };
        // A check fails until its first report.
        let (check, now) = (catch_up.pending.then(|| health.check("store", Scope::Ready)), clock::now());
        Self {
            shared,
            application,
            health,
            check,
            catch_up,
            busy_at: now,
            path,
            directory,
            run: None,
            retry_at: now,
            full_disk: FullDisk::default(),
            first_copy: None,
        }
    }

    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        if self.shared.config.data_dir.is_none() {
            drop(commands);
            return self.shared.stop.cancelled().await;
        } else if self.shared.has_replica() {
            self.start().await;
        }
        let mut reviews = tokio::time::interval(REVIEW);
        reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.report_health();
            tokio::select! {
                biased;
                () = self.shared.stop.cancelled() => return self.stop().await,
                Some(ended) = OptionFuture::from(self.run.as_mut().map(|run| &mut run.task)) => {
                    self.run = None;
                    match ended {
                        Ok(Ok(())) => {}
                        Ok(Err(Stop::Behind { source, index })) => self.copy(source, self.shared.log_id(), index).await,
                        Ok(Err(Stop::Failed(error))) => self.fail(error).await,
                        Err(panic) => self.fail(LogError::unavailable(panic)).await,
                    }
                }
                Some(command) = commands.recv() => self.execute(command).await,
                _ = reviews.tick(), if self.needs_reviews() => self.review().await,
            }
        }
    }

    fn needs_reviews(&self) -> bool {
        self.shared.has_replica() || self.catch_up.pending || self.first_copy.is_some()
    }

    async fn execute(&mut self, command: Command) {
        match command {
            Command::Recover { mode, reply } => drop(reply.send(self.recover(mode).await)),
            Command::Create { log, format, automatic, reply } => {
                drop(reply.send(self.create(log, format, automatic).await))
            }
            // The leader has confirmed the removal. A review decides about files that may be worth keeping.
            Command::Leave if self.run.is_some() && !self.is_superseded() => self.give_up(false).await,
            Command::Leave => {}
            Command::Join { source, id } => {
                let is_free = matches!(self.shared.phase(), Phase::Absent | Phase::Stopped(LogError::Damaged(_)));
                if is_free && self.shared.log_id().is_none_or(|own| own == id) {
                    if !self.shared.has_replica() {
                        self.first_copy = Some(id);
                    }
                    self.copy(source, Some(id), 0).await;
                }
            }
        }
    }

    fn set_phase(&self, phase: Phase) {
        self.shared.local.send_modify(|local| local.phase = phase);
    }

    fn fresh_vote(&self, id: LogId) -> Vote {
        Vote::new(Label::new(&self.shared.config.realm, id.log), id.generation, host::random_in(1..u64::MAX))
    }

    fn placement(&self) -> Placement {
        Placement::new(self.shared.config.node, self.shared.config.name.clone())
    }

    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory, &dyn Application) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (directory, application, path) = (self.directory.clone(), Arc::clone(&self.application), self.path.clone());
        blocking(move || {
            host::create_directory(&path).map_err(|error| io_error(&path, &error))?;
            work(&directory, &*application)
        })
        .await
    }

    async fn start(&mut self) {
        self.set_phase(Phase::Starting);
        if let Err(error) = self.try_start().await {
            self.fail(error).await;
        }
    }

    async fn try_start(&mut self) -> Result<()> {
        let Some(vote) = self.with_files(|directory, _| Ok(sinew_store::inspect(directory)?)).await? else {
            self.shared.set_vote(None);
            self.set_phase(Phase::Absent);
            return self.application.restore(None, Arc::default(), &mut || {});
        };
        files::check_realm(vote.label, &self.shared.config.realm)?;
        self.shared.set_vote(Some(vote));
        self.with_files(|directory, _| Ok(directory.adjust_ballast()?)).await?;
        let opened = self
            .with_files(|directory, application| files::load(directory, application, flush_bytes(directory)))
            .await?;
        let applied = &opened.0.applied;
        if applied.members.node_of(vote.replica).is_some_and(|node| node != self.shared.config.node) {
            return Err(LogError::Damaged("its files were copied from a node with another identity".to_owned()));
        }
        self.wait_for_read_replicas(&applied.members, vote.replica).await;
        if self.is_superseded() {
            return self.retire(true).await;
        }
        info!(directory = %self.path.display(), batch = applied.index, "the replica has started");
        let (shared, stop) = (Arc::clone(&self.shared), CancellationToken::new());
        let placing = AbortOnDropHandle::new(tokio::spawn(place::run(Arc::clone(&shared))));
        let task = tokio::spawn(crate::run::run(shared, Arc::clone(&self.application), opened, stop.clone()));
        self.busy_at = clock::now();
        self.first_copy = None;
        self.run = Some(Run { task, stop, _placing: placing });
        Ok(())
    }

    /// Delays the start of a sole voter, which would become leader at once. While it was down, an operator may have
    /// forced a recovery on a read replica, and that replica's log then supersedes this one.
    async fn wait_for_read_replicas(&self, members: &Members, own: u64) {
        let (is_sole_voter, started) = (members.voters.iter().eq([&own]), clock::now());
        while is_sole_voter
            && members.replicas.len() > 1
            && clock::since(started) < SEARCH
            && !self.shared.other_replicas().iter().any(|(peer, _)| peer.up)
        {
            sleep(place::POLL).await;
        }
    }

    async fn stop(&mut self) {
        if let Some(run) = self.run.take() {
            run.stop.cancel();
            if let Ok(Err(Stop::Failed(error))) = run.task.await {
                self.fail(error).await;
            }
        }
    }

    async fn fail(&mut self, mut cause: LogError) {
        // Mark the files first, so that a damaged replica never rejoins under its old id.
        if matches!(cause, LogError::Damaged(_))
            && let Err(error) = self.with_files(|directory, _| files::mark_damaged(directory)).await
        {
            cause = LogError::Refused(format!("{cause}, and {error}"));
        }
        error!(directory = %self.path.display(), %cause, "the replica has stopped");
        self.shared.counters.failures.inc();
        self.retry_at = clock::now() + RETRY;
        self.set_phase(Phase::Stopped(cause));
    }

    async fn create(&mut self, log: u64, format: u8, automatic: bool) -> Result<()> {
        if self.shared.has_replica() {
            return Ok(());
        }
        self.set_phase(Phase::Starting);
        let vote = self.fresh_vote(LogId { log, generation: FIRST_GENERATION });
        let members = Members { format, automatic, ..Members::single(vote.replica, self.placement()) };
        let created = self.with_files(move |directory, _| files::create(directory, vote, members)).await;
        self.start().await;
        created
    }

    async fn copy(&mut self, source: PeerId, id: Option<LogId>, at_least: u64) {
        info!(source = %source.short(), "copying the log's files");
        self.set_phase(Phase::Copying);
        let copy = async {
            let fresh = self.fresh_vote(id.ok_or(LogError::NoLog)?);
            self.with_files(|_, _| Ok(())).await?;
            copy::fetch(&self.shared, &self.directory, source, fresh, at_least).await
        };
        match copy.await {
            Ok(()) => self.start().await,
            Err(_) if self.first_copy.is_some() && self.is_removed().await => self.give_up(false).await,
            Err(LogError::DiskFull) if new_copy_helps(&self.shared, &self.directory).await => self.make_room().await,
            Err(LogError::DiskFull) => self.fail(LogError::unavailable("the disk is too full to copy the log")).await,
            Err(error) => self.fail(LogError::Unavailable(format!("copying the log failed: {error}"))).await,
        }
    }

    async fn recover(&mut self, mode: RecoveryMode) -> Result<Recovery> {
        let unreadable = || LogError::Refused(self.shared.fault().unwrap_or_else(|| LogError::NoLog.to_string()));
        let own = self.shared.log_id().ok_or_else(unreadable)?;
        let is_restore = self.shared.has_backup();
        let generations = self.shared.other_replicas().into_iter().map(|(_, id)| id.generation);
        // On a node with a mesh, the new generation is at least the wall clock time. So if two such nodes recover
        // independently, the later recovery gets the higher generation.
        let next = generations
            .fold(own.generation.max(FIRST_GENERATION), u64::max)
            .saturating_add(1)
            .max(host::wall_clock_ms());
        let generation = if self.shared.network.is_some() { next } else { host::random_in(1..FIRST_GENERATION) };
        let (fresh, placement) = (self.fresh_vote(LogId { generation, ..own }), self.placement());
        self.stop().await;
        self.set_phase(Phase::Starting);
        let work = move |directory: &Directory, application: &dyn Application| {
            files::recover(directory, application, fresh, placement, host::wall_clock_ms(), mode)
        };
        let recovery = self.with_files(work).await;
        self.start().await;

        let recovery = Recovery { node: self.shared.config.name.clone(), ..recovery? };
        if let Recovery { done: true, last_batch, lost, index, .. } = &recovery {
            warn!(last_batch, ?lost, ?index, "forced recovery: this node now has the only replica");

            // The backup may be of another log than the realm's last one, whose nodes it would await for ever.
            if is_restore && self.shared.verdict().beaten_by.is_some() {
                create::forget(&self.shared, &["all".to_owned()]);
            }
        }
        Ok(recovery)
    }

    async fn review(&mut self) {
        if self.shared.has_backup() {
            return;
        } else if self.run.is_some() && self.directory.is_erased() {
            error!(directory = %self.path.display(), "the files of the running replica were deleted");
            self.stop().await;
            return self.start().await;
        }
        let superseded = self.is_superseded();
        if superseded || self.is_removed().await {
            self.give_up(superseded || (self.run.is_none() && self.first_copy.is_none())).await;
        } else if !matches!(self.shared.phase(), Phase::Stopped(LogError::Refused(_)))
            && self.full_disk.needs_new_copy(&self.shared, &self.directory).await
        {
            self.make_room().await;
        } else if matches!(self.shared.phase(), Phase::Stopped(LogError::Unavailable(_)))
            && clock::now() >= self.retry_at
        {
            self.start().await;
        }
    }

    /// The leader then invites this node like one that has lost its files.
    async fn make_room(&mut self) {
        warn!("the replica has no room to catch up, but the log fits on its disk again; copying it anew");
        self.give_up(false).await;
    }

    async fn give_up(&mut self, keep_files: bool) {
        if let Err(error) = self.retire(keep_files).await {
            self.fail(error).await;
        }
    }

    fn is_superseded(&self) -> bool {
        self.shared
            .log_id()
            .is_some_and(|own| self.shared.other_replicas().iter().any(|(peer, id)| peer.up && id.supersedes(own)))
    }

    async fn is_removed(&self) -> bool {
        timeout(SEARCH, self.is_member()).await == Ok(Some(false))
    }

    /// The leader sends nothing to a removed replica, so a replica without a leader has to ask.
    async fn is_member(&self) -> Option<bool> {
        let id = self.shared.log_id().or(self.first_copy).filter(|_| self.shared.view.borrow().leader.is_none())?;
        let leader = locate::ask_replicas(&self.shared, |info| info.leading).await?;
        call(&self.shared, leader, &Call::IsMember(id)).await.ok()
    }

    /// Gives up the replica. Its files are kept under another name if they may hold the only copy of something.
    async fn retire(&mut self, keep_files: bool) -> Result<()> {
        self.stop().await;
        self.first_copy = None;
        let (path, aside) = (self.path.clone(), self.path.with_extension(format!("old-{}", host::wall_clock_ms())));
        if keep_files {
            warn!(files = %aside.display(), "the log continues without this replica; delete its files when you no longer need them");
        } else {
            info!("this node's replica was removed; deleting its files");
        }
        blocking(move || host::move_aside(&path, &aside, keep_files).map_err(|error| io_error(&path, &error))).await?;
        self.shared.set_vote(None);
        self.set_phase(Phase::Absent);
        self.application.restore(None, Arc::default(), &mut || {})
    }

    fn progress(&mut self) -> Progress {
        let is_current = self.shared.overview.lock().is_current;
        match (self.shared.phase(), is_current) {
            (Phase::Running(_), Some(true)) => Progress::Done,
            // A leader invites a node that has lost its files.
            (Phase::Absent, _) | (Phase::Running(_), None) => Progress::Leaderless(clock::since(self.busy_at)),
            _ => {
                self.busy_at = clock::now();
                Progress::Behind
            }
        }
    }

    /// A missing majority does not fail the check: the node still serves topics and calls, and must stay reachable.
    fn report_health(&mut self) {
        if self.shared.has_replica() || self.check.is_some() {
            let progress = self.progress();
            let check = self.check.get_or_insert_with(|| self.health.check("store", Scope::Ready));
            check.report(self.shared.fault().map_or_else(|| self.catch_up.check(progress), Err));
        }
    }
}

fn io_error(path: &Path, error: &io::Error) -> LogError {
    LogError::Unavailable(format!("cannot access {}: {error}", path.display()))
}
