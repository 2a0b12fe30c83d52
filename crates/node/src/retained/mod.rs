//! Saves the persistent retained values, and keeps them equal on all nodes.

mod backup;
mod file;
mod format;
mod history;
mod neighbours;
mod recent;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_observe::{Counter, Readings};
use sinew_peers::{Mesh, Tag};
use sinew_pubsub::{PubSub, RetainedStats};
use tokio::task::{JoinSet, spawn_blocking};
use tracing::warn;

pub use self::backup::RetainedBackup;
use self::file::RetainedFile;
use self::neighbours::Neighbours;
use self::recent::RecentValues;
use crate::Settings;
use crate::data_dir::StorageError;

/// The shortest and the longest pause between two saves.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause grows with what was appended, to keep the average near this many bytes a second. Many brokers run on SD cards.
const WRITE_RATE: u64 = 16 << 10;
/// How often expired values are removed and refusals are logged.
const SWEEP: Duration = Duration::from_secs(10);
/// How often a drain looks whether another node has taken over its updates.
const HAND_OVER_POLL: Duration = Duration::from_millis(5);

/// Dropping it stops its tasks.
#[derive(Debug)]
pub(crate) struct RetainedValues {
    pubsub: PubSub,
    /// `None` without a data directory.
    saver: Option<Arc<Saver>>,
    /// Whether the values of SDK clients are persistent.
    includes_sdk: bool,
    tasks: JoinSet<()>,
}

impl RetainedValues {
    /// Loads the saved values. Call it before clients or other nodes can connect.
    pub(crate) async fn load(config: &Settings, pubsub: &PubSub) -> Result<Self, StorageError> {
        let includes_sdk = config.persists_retained();
        if includes_sdk {
            pubsub.persist_sdk_values();
        }
        let mut values = Self { pubsub: pubsub.clone(), saver: None, includes_sdk, tasks: JoinSet::new() };
        if let Some(data_dir) = config.data_dir.clone() {
            let path = data_dir.join(file::NAME);
            let pubsub = pubsub.clone();
            let opened = spawn_blocking(move || open(&data_dir, &pubsub)).await;
            let (file, recent) = opened.map_err(|failed| StorageError::Retained { path, source: failed.into() })??;
            values.saver = Some(Arc::new(Saver {
                file: Mutex::new(file),
                recent: Mutex::new(recent),
                failures: Counter::default(),
            }));
        }
        Ok(values)
    }

    pub(crate) fn start(&mut self, mesh: Option<&Mesh>, readings: &Readings) {
        self.export(readings);
        self.tasks.spawn(sweep(self.pubsub.clone()));
        if let Some(saver) = &self.saver {
            self.pubsub.write_retained_first();
            self.tasks.spawn(Arc::clone(saver).write_recent(self.pubsub.clone()));
            self.tasks.spawn(Arc::clone(saver).run(self.pubsub.clone()));
        }
        if let Some(mesh) = mesh {
            self.tasks.spawn(Neighbours::new(mesh.clone(), self.pubsub.clone()).run());
            self.tasks.spawn(self.pubsub.clone().spread_retained());
        }
    }

    /// Queues the last copies of a drain, and waits up to `limit` until a member that stays has the recent updates.
    pub(crate) async fn hand_over(&self, mesh: Option<&Mesh>, limit: Duration) {
        self.pubsub.hand_over_retained(clock::now());

        // A realm that has just become small may still have nodes that wait, and these must not wait for each other.
        if let Some(mesh) = mesh.filter(|mesh| mesh.is_large() || self.pubsub.retained_to_hand_over() > 0) {
            mesh.set_flag(Tag::RetainedClosing, true);
        }

        let confirmed = async {
            while self.pubsub.retained_to_hand_over() > 0 {
                tokio::time::sleep(HAND_OVER_POLL).await;
            }
        };
        let _goes_on_with_the_links = tokio::time::timeout(limit, confirmed).await;
    }

    /// Saves the last changes, at the end of a drain. Returns whether the values of SDK clients are on disk.
    pub(crate) async fn save(&self) -> bool {
        let Some(saver) = &self.saver else { return false };
        Arc::clone(saver).save().await.is_some() && self.includes_sdk
    }

    /// Whether a flush of an SDK client waits until its values are in the data directory.
    pub(crate) const fn saves_sdk_values(&self) -> bool {
        self.saver.is_some() && self.includes_sdk
    }

    fn export(&self, readings: &Readings) {
        let read = |field: fn(RetainedStats) -> u64| {
            let pubsub = self.pubsub.clone();
            move || field(pubsub.retained_stats())
        };
        readings.gauge("retained_persistent_values", "Persistent retained values", read(|stats| stats.values as u64));
        readings.gauge(
            "retained_persistent_bytes",
            "Bytes of persistent retained values",
            read(|stats| stats.bytes as u64),
        );
        readings.counter(
            "retained_refused",
            "Persistent retained values refused at a limit",
            read(|stats| stats.refused),
        );
        readings.gauge(
            "retained_copies_pending",
            "Copies of retained values that this node has yet to send or to apply",
            read(|stats| stats.pending as u64),
        );
        let pubsub = self.pubsub.clone();
        let help = "1 while this node has been catching up on the retained values for 3 s or longer";
        readings.gauge("retained_catching_up", help, move || pubsub.is_catching_up_on_retained(clock::now()).into());

        let was_damaged = self.saver.as_ref().is_some_and(|saver| saver.file.lock().was_damaged);
        let help = "1 if the file of retained values was damaged at the start";
        readings.gauge("retained_file_damaged", help, move || was_damaged.into());

        let failures = self.saver.as_ref().map(|saver| saver.failures.clone()).unwrap_or_default();
        readings
            .counter("retained_save_failures", "Failed attempts to save the retained values", move || failures.get());
    }
}

fn open(data_dir: &Path, pubsub: &PubSub) -> Result<(RetainedFile, RecentValues), StorageError> {
    let path = data_dir.join(file::NAME);
    let mut file =
        RetainedFile::open(path.clone(), pubsub.clone()).map_err(|source| StorageError::Retained { path, source })?;

    // After a power cut these files may have any damage, because they are not synced.
    for path in recent::paths(data_dir) {
        let merged = backup::read(&path, |records| pubsub.merge_retained_backup(records, clock::now()).is_ok());
        merged.map_err(|source| StorageError::Retained { path, source })?;
    }
    let recent = RecentValues::new(data_dir, pubsub.clone(), file.save().is_ok());

    let path = backup::path_in(data_dir);
    backup::restore(&path, pubsub, &mut file).map_err(|source| StorageError::Retained { path, source })?;
    Ok((file, recent))
}

#[derive(Debug)]
struct Saver {
    file: Mutex<RetainedFile>,
    recent: Mutex<RecentValues>,
    failures: Counter,
}

impl Saver {
    async fn run(self: Arc<Self>, pubsub: PubSub) {
        let mut pause = MIN_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            // A node without persistent values needs no blocking thread.
            if pubsub.retained_stats().changes > 0 {
                pause = Arc::clone(&self).save().await.unwrap_or(SWEEP);
            }
        }
    }

    async fn write_recent(self: Arc<Self>, pubsub: PubSub) {
        loop {
            pubsub.retained_write_due().await;
            let saver = Arc::clone(&self);
            let _ended_with_the_runtime = spawn_blocking(move || saver.recent.lock().write()).await;
        }
    }

    /// Returns the pause before the next save, or `None` if this one has failed.
    async fn save(self: Arc<Self>) -> Option<Duration> {
        let saving = spawn_blocking(move || {
            let mut file = self.file.lock();
            self.recent.lock().begin_save();
            file.save().inspect(|_| self.recent.lock().end_save()).inspect_err(|error| {
                self.failures.inc();
                warn!(file = %file.path.display(), %error, "could not save the retained values");
            })
        });
        let bytes = saving.await.ok()?.ok()?;
        Some(Duration::from_secs(bytes / WRITE_RATE).clamp(MIN_PAUSE, MAX_PAUSE))
    }
}

async fn sweep(pubsub: PubSub) {
    let mut logged = 0;
    loop {
        tokio::time::sleep(SWEEP).await;
        if pubsub.retained_stats().record_bytes > 0 {
            let pubsub = pubsub.clone();
            let _ended_with_the_runtime = spawn_blocking(move || pubsub.sweep_retained(clock::now())).await;
        }
        let RetainedStats { values, bytes, refused, .. } = pubsub.retained_stats();
        if refused > logged {
            let advice = "raise limits.retained_values or limits.retained_bytes on all nodes";
            warn!(
                refused = refused - logged,
                values, bytes, "refused retained values because a limit is reached: {advice}"
            );
            logged = refused;
        }
    }
}
