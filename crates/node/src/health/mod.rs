//! The node's health checks and the task that runs them.
//!
//! | file | check |
//! |---|---|
//! | `tasks` | every long-running task makes progress, every listener accepts |
//! | `queues` | no queue stays nearly full |
//! | `disk` | the data directory is writable |
//! | `clock` | the wall clock is set and does not jump |
//! | `alone` | a node with bootstrap addresses has a peer |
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

use sinew_observe::{Check, Health, Heartbeat, Metrics, Queues, Readings, Scope, Turn};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use self::alone::Company;
use self::clock::Clock;
use self::links::Links;
use self::queues::Levels;
pub(crate) use self::tasks::Tasks;
use crate::realm::Others;

/// Interval of the runtime heartbeat and the periodic checks.
const BEAT: Duration = Duration::from_millis(500);

/// Silence after which a task counts as stuck.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// Handle of the health check tasks. Dropping it aborts them.
#[derive(Debug)]
pub(crate) struct Watch {
    heart: JoinHandle<()>,
    disk: Option<JoinHandle<()>>,
}

impl Watch {
    /// Starts checking the queues registered so far, the clock, the peers and the data directory. Every check has run
    /// once when this returns.
    pub(crate) async fn start(
        health: &Health,
        (queues, readings): (&Queues, &Readings),
        others: Option<(&Others, &Metrics)>,
        draining: Arc<AtomicBool>,
        data_dir: Option<PathBuf>,
    ) -> Self {
        let clock = Clock::default();
        let jumps = clock.jumps();
        readings.counter("clock_jumps", "Jumps of the wall clock by more than 5 s", move || jumps.count());
        let mut heart = Heart {
            beat: health.heartbeat("runtime", Scope::Live, MAX_SILENCE),
            levels: Levels::new(health, queues),
            clock,
            clock_check: health.check("clock", Scope::Ready),
            company: others.map(|(others, _)| Company::new(health, others.overlay.clone())),
            links: others.map(|(others, metrics)| Links::new(health, others.mesh.clone(), metrics.clone())),
            health: health.clone(),
            draining,
        };
        heart.look();
        let heart = tokio::spawn(heart.run());
        let Some(dir) = data_dir else { return Self { heart, disk: None } };
        let (first, looked) = oneshot::channel();
        let disk = tokio::spawn(disk::watch(dir, health.check("data directory", Scope::Ready), first));
        let watch = Self { heart, disk: Some(disk) };
        let _looked = looked.await;
        watch
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.heart.abort();
        if let Some(disk) = &self.disk {
            disk.abort();
        }
    }
}

/// The periodic checks. Their heartbeat also shows that the runtime is making progress.
struct Heart {
    beat: Heartbeat,
    levels: Levels,
    clock: Clock,
    clock_check: Check,
    company: Option<Company>,
    links: Option<Links>,
    health: Health,
    draining: Arc<AtomicBool>,
}

impl Heart {
    async fn run(mut self) {
        let mut ticks = tokio::time::interval(BEAT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.look();
            // Checks are expected to fail during a drain, so don't log them.
            if !self.draining.load(Ordering::Relaxed) {
                // This check fails briefly at every cluster start, and logs a lasting failure itself.
                self.health.turns().iter().filter(|turn| turn.check != alone::CHECK).for_each(tell);
            }
        }
    }

    fn look(&mut self) {
        self.beat.beat();
        let now = Instant::now();
        self.levels.look(now);
        match self.clock.look(now, SystemTime::now()) {
            Ok(()) => self.clock_check.pass(),
            Err(problem) => self.clock_check.fail(problem),
        }
        if let Some(company) = &mut self.company {
            company.look(now);
        }
        if let Some(links) = &mut self.links {
            links.look(now);
        }
    }
}

/// Logs a change of a check's status.
fn tell(turn: &Turn) {
    match &turn.reason {
        Some(reason) => warn!(check = %turn.check, %reason, "a check of the node's health fails"),
        None => info!(check = %turn.check, "a check of the node's health passes again"),
    }
}
