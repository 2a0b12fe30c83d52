//! The node's health checks and the task that runs them.
//!
//! | file | check |
//! |---|---|
//! | `tasks` | every long-running task makes progress, every listener accepts |
//! | `queues` | no queue stays nearly full |
//! | `disk` | the data directory is writable |
//! | `clock` | the wall clock is set and does not jump |
//! | `alone` | a node with bootstrap addresses has a peer, and none refuses it as a clone |
//! | `links` | links open to the nodes with pending traffic |

mod alone;
mod clock;
mod disk;
mod links;
mod queues;
mod tasks;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use sinew_observe::{Check, Health, Heartbeat, Readings, Scope, StatusChange};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::{info, warn};

use self::alone::PeerCheck;
use self::clock::Clock;
use self::links::LinkCheck;
use self::queues::QueueChecks;
pub(crate) use self::tasks::Tasks;
use crate::handles::Handles;

/// Interval of the runtime heartbeat and the periodic checks.
const BEAT: Duration = Duration::from_millis(500);

/// Silence after which a task counts as stuck.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// Handle of the health check tasks. Dropping it aborts them.
#[derive(Debug)]
pub(crate) struct HealthMonitor {
    tasks: JoinSet<()>,
    is_logging: Arc<AtomicBool>,
}

impl HealthMonitor {
    /// Starts checking the queues registered so far, the clock, the peers and the data directory. Every check has run
    /// once when this returns.
    pub(crate) async fn start(
        handles: &Handles,
        readings: &Readings,
        draining: Arc<AtomicBool>,
        data_dir: Option<PathBuf>,
    ) -> Self {
        let (Handles { health, queues, metrics, .. }, others) = (handles, handles.realm.others.as_ref());
        let clock = Clock::default();
        let jumps = clock.jumps.clone();
        readings.counter("clock_jumps", "Jumps of the wall clock by more than 5 s", move || jumps.get());
        let mut checks = PeriodicChecks {
            beat: health.heartbeat("runtime", Scope::Live, MAX_SILENCE),
            queues: QueueChecks::new(health, queues),
            clock,
            clock_check: health.check("clock", Scope::Ready),
            peers: others.map(|others| PeerCheck::new(health, others.clone())),
            links: others.map(|others| LinkCheck::new(health, others.mesh.clone(), metrics.clone())),
            health: health.clone(),
            is_logging: Arc::default(),
            draining,
        };
        checks.evaluate();
        let mut monitor = Self { tasks: JoinSet::new(), is_logging: Arc::clone(&checks.is_logging) };
        monitor.tasks.spawn(checks.run());
        if let Some(dir) = data_dir {
            let (first, probed) = oneshot::channel();
            monitor.tasks.spawn(disk::watch(dir, health.clone(), first));
            let _ = probed.await;
        }
        monitor
    }

    /// Logs the checks that fail now, and each change from now on.
    pub(crate) fn start_logging(&self) {
        self.is_logging.store(true, Ordering::Relaxed);
    }
}

/// The periodic checks. Their heartbeat also shows that the runtime is making progress.
struct PeriodicChecks {
    beat: Heartbeat,
    queues: QueueChecks,
    clock: Clock,
    clock_check: Check,
    peers: Option<PeerCheck>,
    links: Option<LinkCheck>,
    health: Health,
    is_logging: Arc<AtomicBool>,
    draining: Arc<AtomicBool>,
}

impl PeriodicChecks {
    async fn run(mut self) {
        let mut ticks = sinew_observe::ticks(BEAT);
        loop {
            ticks.tick().await;
            self.evaluate();
            // Checks are expected to fail during the start and a drain, so don't log them.
            if self.is_logging.load(Ordering::Relaxed) && !self.draining.load(Ordering::Relaxed) {
                // These checks fail briefly at every cluster start, and log a lasting failure themselves.
                let log_themselves = [alone::CHECK, sinew_replica::ROLLOUT_CHECK];
                self.health
                    .changes()
                    .iter()
                    .filter(|change| !log_themselves.contains(&&*change.check))
                    .for_each(log_change);
            }
        }
    }

    fn evaluate(&mut self) {
        self.beat.beat();
        let now = Instant::now();
        self.queues.evaluate(now);
        self.clock_check.report(self.clock.evaluate(now, SystemTime::now()));
        if let Some(peers) = &mut self.peers {
            peers.evaluate(now);
        }
        if let Some(links) = &mut self.links {
            links.evaluate(now);
        }
    }
}

/// Logs a change of a check's status.
fn log_change(change: &StatusChange) {
    match &change.reason {
        Some(reason) => warn!(check = %change.check, %reason, "a health check fails"),
        None => info!(check = %change.check, "a health check passes again"),
    }
}
